"""Appends each line of the standard input once, in order: python3 producer.py URL[,URL...] NAME

A second run fences the first one, and skips as many lines as NAME has. So give it the same input.
Without NAME a second run appends all again. So does a retry after its client has used 250,000 later keys.
An empty line, or 100 kB, ends a batch. TWOSTEP_TOKEN may hold the gateways' token.
"""

import base64
import codecs
import http.client
import itertools
import json
import os
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
import uuid
from typing import Any

# A refusal covers only one request. An earlier attempt may have appended the batch.
STOPPED = "the printed batches are appended, and the next one may be"
if len(sys.argv) < 2:
    sys.exit(__doc__)
gateways = sys.argv[1].split(",")
is_named = len(sys.argv) > 2


def post(path: str, body: bytes) -> Any:
    """Each retry has the same sequence or key, so the cluster appends a batch once."""
    headers = {"Authorization": f"Bearer {os.environ.get('TWOSTEP_TOKEN')}"}
    if not is_named:
        headers["Idempotency-Key"] = uuid.uuid4().hex
    until = time.monotonic() + 300
    while time.monotonic() < until:
        request = urllib.request.Request(gateways[0] + path, body, headers)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            if error.code not in (408, 502, 503, 504):  # A fenced producer gets 412.
                sys.exit(f"{STOPPED}; its last attempt got: {error.read().decode()}")
            print(f"trying again: {error}", file=sys.stderr)
        except (OSError, ValueError, http.client.HTTPException) as error:
            print(f"trying again: {error}", file=sys.stderr)
        gateways.append(gateways.pop(0))
        time.sleep(1)
    sys.exit(f"{STOPPED}; no attempt succeeded for five minutes")


first = sys.stdin.buffer.readline()
if first.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
    sys.exit("the input is UTF-16; save it as UTF-8")
route, appended = "/order/batch", 0
if is_named:
    producer = "/order/producers/" + urllib.parse.quote(os.fsencode(sys.argv[2]), safe="")
    opened = post(producer, b"")
    route = f"{producer}/batch?generation={opened['generation']}&sequence={{}}"
    appended = opened["next"]

batch, size, read = bytearray(), 0, 0
for line in itertools.chain([first.removeprefix(codecs.BOM_UTF8)], sys.stdin.buffer, [b""]):
    operation = line.removesuffix(b"\n").removesuffix(b"\r")
    if batch and (not operation or size + len(operation) > 100_000):
        print(json.dumps(post(route.format(appended), bytes(batch))), flush=True)
        batch, size, appended = bytearray(), 0, read
    if operation:
        read += 1
        if read > appended:
            batch += b'{"operation_base64":"%s"}\n' % base64.b64encode(operation)
            size += 25 + len(operation)
if read < appended:
    sys.exit(f"the name has {appended} lines, but the input has only {read}")
