"""What a worker needs from a Kafka library, and the settings that both libraries get."""

import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

TOPIC, GROUP = "order", "judged"
# The shortest session that Kafka permits by default.
SESSION_MS = 6_000
HEARTBEAT_MS = 500
REBALANCE_MS = 10_000
# It exceeds the gateway's time-out, so that clients get the gateway's own answer.
REQUEST_MS = 4_000
# It exceeds any seed, so that only an answer can end the retries.
DELIVERY_MS = 900_000
METADATA_MS = 2_000
RECONNECT_MS = 500
REQUEST_BYTES = 4_000_000
NAME_HEADER, SENDER_HEADER = "record", "twostep-client"


@dataclass(frozen=True)
class Record:
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes]]

    def header(self, name: str) -> str:
        return ",".join(value.decode(errors="replace") for found, value in self.headers if found == name)

    def digest(self) -> int:
        """Covers all that the producer has chosen."""
        headers = [(name, value) for name, value in self.headers if name != SENDER_HEADER]
        return zlib.crc32(repr((self.key, headers, self.value is None)).encode() + (self.value or b""))


class LibraryError(Exception):
    """A call has failed. That may be right, and the oracles decide it."""


class RangeError(LibraryError):
    """The consumer's position is out of range."""


class Answers(Protocol):
    def on_ack(self, name: str, offset: int | None, timestamp: int | None) -> None: ...

    def on_failure(self, name: str, code: int | None, error: str) -> None: ...


class Producer(Protocol):
    def send(self, name: str, record: Record) -> None: ...

    def wait(self, seconds: float) -> None:
        """Lets the library deliver answers."""

    def abandon(self) -> None: ...


class Consumer(Protocol):
    def subscribe(self, on_ownership: Callable[[bool], None]) -> None: ...

    def seek(self, offset: int) -> None: ...

    def poll(self) -> Iterator[tuple[int, int, Record]]:
        """Yields the offset and the timestamp with each record."""

    def commit(self, offset: int, tag: str) -> None: ...

    def ends(self) -> tuple[int, int]:
        """The oldest offset and the next one."""

    def close(self) -> None: ...
