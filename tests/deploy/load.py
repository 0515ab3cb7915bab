"""A user of a gateway, who appends numbers and repeats none."""

import base64
import contextlib
import http.client
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from sandbox import PATIENCE_S, expect

PAUSE_S = 3


def request(address: str, path: str, body: bytes | None = None, token: str = "") -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        connection.request("POST" if body else "GET", path, body, {"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def read_order(gateway: str, token: str = "") -> list[bytes]:
    status, text = request(gateway, "/order?from=oldest&until=newest", token=token)
    assert status == 200, text
    return [base64.b64decode(json.loads(line)["operation_base64"]) for line in text.splitlines()]


class Load:
    def __init__(self, gateway: str, token: str) -> None:
        self.gateway, self.token = gateway, token
        self.acknowledged: list[bytes] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Appends before, during and after the block. Each append must succeed, and be in the order once."""
        ended = threading.Event()

        def append_until_the_end() -> None:
            while not ended.wait(PAUSE_S):
                self.append()

        self.append()
        with ThreadPoolExecutor() as threads:
            appending = threads.submit(append_until_the_end)
            try:
                yield
            finally:
                ended.set()
        appending.result()
        self.append()
        expect(read_order(self.gateway, self.token), self.acknowledged)
        print(f"   the order has all {len(self.acknowledged)} appends so far")

    def append(self) -> None:
        operation = b"number %d" % len(self.acknowledged)
        status, text = request(self.gateway, "/order", operation, self.token)
        assert status == 200, f"{operation!r} got status {status}: {text}"
        self.acknowledged.append(operation)
