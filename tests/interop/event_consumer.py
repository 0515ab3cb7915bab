"""Prints operations as users of stock clients did: event_consumer.py LIBRARY HABIT URL

The habit says how the program tells an operation from another event.
"""

import json
import sys
from collections.abc import Callable, Iterator
from typing import Any

import httpx
import httpx_sse
import sseclient

IS_OPERATION: dict[str, Callable[[Any], bool]] = {
    "each": lambda _: True,
    "by-field": lambda event: "operation_base64" in json.loads(event.data),
    "by-type": lambda event: event.event == "message" and bool(event.data),
    "by-data": lambda event: bool(event.data),
}


def events(library: str, url: str) -> Iterator[Any]:
    with httpx.Client(timeout=60, trust_env=False) as client, httpx_sse.connect_sse(client, "GET", url) as source:
        print("open", flush=True)
        if library == "httpx-sse":
            yield from source.iter_sse()
        else:
            yield from sseclient.SSEClient(source.response.iter_bytes()).events()


library, habit, url = sys.argv[1:]
for event in filter(IS_OPERATION[habit], events(library, url)):
    print(json.loads(event.data)["operation_base64"], flush=True)
