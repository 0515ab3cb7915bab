"""JSON events. The same seed and name give the same event, so a job can repeat one without keeping it."""

import math
import random

from .records import Record

BYTES_MIN = 100
BYTES_MAX = 200_000
# docs/ordering.md, "Batches".
REQUEST_BYTES_MAX = 256 * 1024
BATCH_HEADER_BYTES = 33
BATCH_BYTES_PER_OPERATION = 25
# A batch leaves this much room for the name and the mark of a producer, and for each key with its headers.
NAME_AND_MARK_BYTES = 256
ATTRIBUTE_BYTES = 128
ITEM_BYTES = 50
NULL_SHARE = 0.05
# `lz4 -1` shrinks a batch of events to this share of its size.
STORED_SHARE = 0.51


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

    def batch(self, name: str, has_attributes: bool = True) -> list[Record]:
        """Events of all sizes, until the next one would not fit in a request."""
        draw = self.generator(name)
        records: list[Record] = []
        room = REQUEST_BYTES_MAX - BATCH_HEADER_BYTES - NAME_AND_MARK_BYTES
        while (room := room - (size := _size(draw, BYTES_MAX)) - BATCH_BYTES_PER_OPERATION - ATTRIBUTE_BYTES) >= 0:
            event = self.event(own_name := f"{name}/{len(records)}", size, draw)
            records.append(with_attributes(own_name, event, draw) if has_attributes else Record(event))
        return records


def with_attributes(name: str, event: bytes, draw: random.Random) -> Record:
    """Keys and the values of headers may be absent, empty or binary. A header's name may repeat."""
    headers = [("trace", draw.randbytes(16)), ("trace", b""), ("größe", b"%d" % len(event)), ("retry", None)]
    drawn = tuple(draw.sample(headers, draw.randrange(len(headers) + 1)))
    if draw.random() < NULL_SHARE:
        # Only the key tells it from other null values.
        return Record(None, name.encode(), drawn)
    return Record(event, draw.choice([None, b"", draw.randbytes(8), name.encode()]), drawn)


def _size(draw: random.Random, bytes_max: int) -> int:
    """Each order of magnitude is equally likely."""
    return round(math.exp(draw.uniform(math.log(BYTES_MIN), math.log(bytes_max))))
