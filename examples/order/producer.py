"""Appends each line of the standard input once: python3 producer.py http://127.0.0.1:26657

An empty line, or 100 kB, ends a batch. TWOSTEP_TOKEN may hold the gateway's token.
A second run appends the lines again. So does a retry after its client has used 250,000 later keys.
"""

import base64
import codecs
import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid

# A refusal covers only one request. An earlier attempt may have appended the batch.
STOPPED = "the printed batches are appended, and the next one may be"


def append(gateway: str, operations: list[bytes]) -> None:
    lines = [json.dumps({"operation_base64": base64.b64encode(one).decode()}) for one in operations]
    # Each retry has the same key, so the cluster appends the batch once.
    headers = {"Idempotency-Key": uuid.uuid4().hex, "Authorization": f"Bearer {os.environ.get('TWOSTEP_TOKEN')}"}
    request = urllib.request.Request(f"{gateway}/order/batch", "\n".join(lines).encode(), headers)
    # The cluster forgets old keys, so the retries must end.
    until = time.monotonic() + 300
    while time.monotonic() < until:
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                print(json.dumps(json.load(answer)), flush=True)
                return
        except urllib.error.HTTPError as error:
            if error.code not in (408, 502, 503, 504):
                sys.exit(f"{STOPPED}; its last attempt got: {error.read().decode()}")
            print(f"trying again: {error}", file=sys.stderr)
        except (OSError, ValueError, http.client.HTTPException) as error:
            print(f"trying again: {error}", file=sys.stderr)
        time.sleep(1)
    sys.exit(f"{STOPPED}; no attempt succeeded for five minutes")


batch: list[bytes] = []
size = 0
for number, line in enumerate(sys.stdin.buffer):
    if number == 0 and line.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        sys.exit("the input is UTF-16; save it as UTF-8")
    operation = line.removeprefix(codecs.BOM_UTF8 if number == 0 else b"").removesuffix(b"\n").removesuffix(b"\r")
    if batch and (not operation or size + len(operation) > 100_000):
        append(sys.argv[1], batch)
        batch, size = [], 0
    if operation:
        batch.append(operation)
        size += 25 + len(operation)
if batch:
    append(sys.argv[1], batch)
