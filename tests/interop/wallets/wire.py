"""The part of Protocol Buffers that ABCI's socket protocol needs."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable


class Message:
    """A decoded message. Its fields are found by their numbers."""

    def __init__(self, data: bytes) -> None:
        self.numbers: dict[int, int] = defaultdict(int)
        self.strings: dict[int, list[bytes]] = defaultdict(list)
        at = 0
        while at < len(data):
            key, at = read_varint(data, at)
            value, at = read_varint(data, at)
            if key & 7 == 0:
                self.numbers[key >> 3] = value
            else:
                assert key & 7 == 2, f"ABCI has no wire type {key & 7}"
                self.strings[key >> 3].append(data[at : at + value])
                at += value

    def string(self, number: int) -> bytes:
        return b"".join(self.strings[number])


def field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + frame(value)


def frame(data: bytes) -> bytes:
    return varint(len(data)) + data


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    length = await reader.readexactly(1)
    while length[-1] & 128:
        length += await reader.readexactly(1)
    return await reader.readexactly(read_varint(length, 0)[0])


def block_bytes(txs: Iterable[bytes]) -> int:
    """The size that CometBFT compares with `max_tx_bytes`."""
    return sum(1 + len(varint(len(tx))) + len(tx) for tx in txs)


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the value and the position after it."""
    value = shift = 0
    while data[at] & 128:
        value |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
    return value | data[at] << shift, at + 1
