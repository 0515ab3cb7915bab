"""Uses the Python client of openapi-generator, as generated_clients.py describes."""

import json
import sys

from openapi_client import ApiClient, Batch, BatchOperation, Configuration, DefaultApi

api = DefaultApi(ApiClient(Configuration(host=sys.argv[1])))
tea = b"\x00\xfftea"
batch = Batch(operations=[BatchOperation(operation_base64=one) for one in ["bWlsaw==", "c3VnYXI="]])

for is_repeat in False, True:
    assert api.append(idempotency_key="k", body=tea).repeat == is_repeat
assert api.append_batch(batch).count == 2
generation = api.open_producer("till/1").generation
assert api.show_producer("till/1").cursor is None
assert api.append_named("till/1", generation, 0, body=tea).next == 1
assert api.append_named_batch("till/1", generation, 1, batch).next == 3

cursor = "oldest"
while (page := api.read_page(var_from=cursor, limit=4, details=1)).operations:
    cursor = page.cursor
    for one in page.operations:
        print(json.dumps([one.cursor, one.decree, one.index, one.time_ns, one.operation_base64, one.ends_batch, one.producer, one.sequence]))
