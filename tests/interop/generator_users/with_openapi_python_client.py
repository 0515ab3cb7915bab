"""Uses the client of openapi-python-client, as generated_clients.py describes."""

import io
import json
import sys

from twostep_gateway_client import Client
from twostep_gateway_client.api.default import (
    append,
    append_batch,
    append_named,
    append_named_batch,
    open_producer,
    read_page,
    show_producer,
)
from twostep_gateway_client.models import Batch, BatchOperation
from twostep_gateway_client.types import UNSET, File


def tea() -> File:
    return File(io.BytesIO(b"\x00\xfftea"))


client = Client(sys.argv[1])
batch = Batch([BatchOperation("bWlsaw=="), BatchOperation("c3VnYXI=")])

for is_repeat in False, True:
    assert append.sync(client=client, idempotency_key="k", body=tea()).repeat == is_repeat
assert append_batch.sync(client=client, body=batch).count == 2
generation = open_producer.sync("till/1", client=client).generation
assert show_producer.sync("till/1", client=client).cursor is None
assert append_named.sync("till/1", client=client, generation=generation, sequence=0, body=tea()).next_ == 1
assert append_named_batch.sync("till/1", client=client, generation=generation, sequence=1, body=batch).next_ == 3

cursor = "oldest"
while (page := read_page.sync(client=client, from_=cursor, limit=4, details=1)).operations:
    cursor = page.cursor
    for one in page.operations:
        fields = one.cursor, one.decree, one.index, one.time_ns, one.operation_base64, one.ends_batch, one.producer, one.sequence
        print(json.dumps([None if field is UNSET else field for field in fields]))
