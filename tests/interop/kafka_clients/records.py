"""Records, and the lines in which the client programs take and print them.

A line has the key, the value, and NAME=VALUE for each header, with spaces between them.
Each of these values is `null`, or `x` and its bytes in hexadecimal.
"""

from typing import NamedTuple, Self

type Header = tuple[str, bytes | None]


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...] = ()

    @classmethod
    def parse(cls, line: str) -> Self:
        key, value, *fields = line.split()
        pairs = (field.split("=") for field in fields)
        return cls(decode(key), decode(value), tuple((name, decode(field)) for name, field in pairs))

    def line(self) -> str:
        headers = (f"{name}={encode(value)}" for name, value in self.headers)
        return " ".join([encode(self.key), encode(self.value), *headers])


class Consumed(NamedTuple):
    """Its line starts with the offset and the timestamp."""

    offset: int
    timestamp_ms: int
    record: Record

    @classmethod
    def parse(cls, line: str) -> Self:
        offset, timestamp_ms, record = line.split(maxsplit=2)
        return cls(int(offset), int(timestamp_ms), Record.parse(record))

    def line(self) -> str:
        return f"{self.offset} {self.timestamp_ms} {self.record.line()}"


def numbered(numbers: range) -> list[Record]:
    return [Record(f"key-{number % 7}".encode(), f"value-{number}".encode()) for number in numbers]


def decode(field: str) -> bytes | None:
    return None if field == "null" else bytes.fromhex(field[1:])


def encode(value: bytes | None) -> str:
    return "null" if value is None else f"x{value.hex()}"
