"""JSON events. The same seed and name give the same event, so a job can repeat one without keeping it."""

import base64
import math
import random
from collections.abc import Iterable

BYTES_MIN = 100
BYTES_MAX = 200_000
# docs/ordering.md, "Batches".
REQUEST_BYTES_MAX = 256 * 1024
BATCH_HEADER_BYTES = 33
BATCH_BYTES_PER_OPERATION = 25
ITEM_BYTES = 50


class Payloads:
    def __init__(self, seed: int) -> None:
        self._seed = seed
        draw = random.Random(seed)
        # Events are cut from one list of items, because encoding JSON would cost more than ordering it.
        items = (f'{{"sku":"{draw.getrandbits(64):016x}","cents":{draw.randrange(10**6)}}},' for _ in range(20_000))
        self._items = "".join(item.ljust(ITEM_BYTES) for item in items).encode()

    def generator(self, name: str) -> random.Random:
        return random.Random(f"{self._seed}/{name}")

    def event(self, name: str, size: int, draw: random.Random) -> bytes:
        head = f'{{"id":"{name}","items":['.encode()
        room = size - len(head) - len(b"{}]}")
        assert room >= 0, f"{name} does not fit in {size} bytes"
        start = draw.randrange((len(self._items) - room) // ITEM_BYTES) * ITEM_BYTES
        return head + self._items[start : start + room // ITEM_BYTES * ITEM_BYTES].ljust(room) + b"{}]}"

    def light(self, name: str, draw: random.Random) -> bytes:
        """Up to 2 kB, but one in a thousand has any size."""
        return self.event(name, _size(draw, BYTES_MAX if draw.random() < 0.001 else 2000), draw)

    def batch(self, name: str) -> list[bytes]:
        """Events of all sizes, until the next one would not fit in a request."""
        draw = self.generator(name)
        events: list[bytes] = []
        room = REQUEST_BYTES_MAX - BATCH_HEADER_BYTES
        while (size := _size(draw, BYTES_MAX)) + BATCH_BYTES_PER_OPERATION <= room:
            events.append(self.event(f"{name}/{len(events)}", size, draw))
            room -= size + BATCH_BYTES_PER_OPERATION
        return events


def batch_body(operations: Iterable[bytes]) -> bytes:
    return b"".join(b'{"operation_base64":"%b"}\n' % base64.b64encode(operation) for operation in operations)


def _size(draw: random.Random, bytes_max: int) -> int:
    """Each order of magnitude is equally likely."""
    return round(math.exp(draw.uniform(math.log(BYTES_MIN), math.log(bytes_max))))
