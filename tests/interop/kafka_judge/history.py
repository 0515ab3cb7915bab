"""What the clients saw. All times come from the machine's monotonic clock, in seconds."""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

# Each is the name of a broken rule, and its evidence.
type Violations = Iterator[tuple[str, str]]


class Mode(StrEnum):
    """How a producer retries."""

    IDEMPOTENT = "idempotent"
    RETRYING = "retrying"
    ONE_ATTEMPT = "one-attempt"


@dataclass
class Event:
    """A client notes an event after it has happened, so `at` can be late but never early."""

    client: str
    at: float

    def line(self) -> str:
        return json.dumps([type(self).__name__, *vars(self).values()]) + "\n"


@dataclass
class Sent(Event):
    """Noted before the library gets the record. A record's name is `PRODUCER/NUMBER`."""

    record: str
    digest: int
    mode: str


@dataclass
class Acked(Event):
    """A library may infer success from a later answer. It then knows no offset and no time."""

    record: str
    offset: int | None
    timestamp: int | None


@dataclass
class Failed(Event):
    """`code` is an error code of Kafka's protocol, or None for the library's own error."""

    record: str
    code: int | None
    error: str


@dataclass
class GaveUp(Event):
    """A producer had a fatal error, so its process has started a new one."""

    error: str


@dataclass
class Read(Event):
    offset: int
    record: str
    digest: int
    timestamp: int
    sender: str


@dataclass
class Sought(Event):
    """A reader without a group has chosen its next offset."""

    offset: int


@dataclass
class OutOfRange(Event):
    offset: int


@dataclass
class Assigned(Event):
    """A member has got the partition. This begins a *tenure*."""


@dataclass
class CommitBegan(Event):
    """The unique `tag` is the commit's metadata. `tenure` is the time of its `Assigned`."""

    tag: str
    offset: int
    tenure: float


@dataclass
class CommitEnded(Event):
    """A member can freeze between `CommitBegan` and the time at which it `called` the library."""

    tag: str
    called: float
    error: str | None


@dataclass
class SawCommit(Event):
    """The tag is empty if the group has no offset."""

    began: float
    tag: str
    offset: int


@dataclass
class SawEnds(Event):
    began: float
    oldest: int
    latest: int


@dataclass
class SawLeader(Event):
    address: str


@dataclass
class Complained(Event):
    """An error that claims nothing. It helps to explain a wrong seed."""

    error: str


@dataclass
class Did(Event):
    """A step of a scene."""

    step: str


@dataclass
class Restored(Event):
    """Noted while no gateway runs. What clients saw before `kept_until` must survive."""

    kept_until: float


@dataclass
class Audited(Event):
    """All producers have ended, and a new reader has read from the oldest offset to the end."""


class History:
    def __init__(self, events: Iterable[Event] = (), retention_s: float | None = None) -> None:
        self.retention_s = retention_s
        self.events: list[Event] = []
        self._by_kind: dict[type, list[Any]] = defaultdict(list)
        for event in events:
            self.add(event)

    def add(self, event: Event) -> None:
        """Each client's events must come in their order. Those of different clients need not."""
        self.events.append(event)
        self._by_kind[type(event)].append(event)

    def of[E: Event](self, kind: type[E]) -> list[E]:
        return self._by_kind[kind]

    @property
    def restore(self) -> Restored | None:
        """A seed has at most one."""
        return next(iter(self.of(Restored)), None)

    def sightings(self) -> list[tuple[float, int, str]]:
        """The time, the offset and the record of each acknowledgement and read."""
        acked = [(one.at, one.offset, one.record) for one in self.of(Acked) if one.offset is not None]
        return acked + [(one.at, one.offset, one.record) for one in self.of(Read)]

    def transcript(self) -> str:
        return "".join(event.line() for event in sorted(self.events, key=lambda event: event.at))


def parse(line: str | bytes) -> Event:
    kind, *fields = json.loads(line)
    return KINDS[kind](*fields)


KINDS = {kind.__name__: kind for kind in Event.__subclasses__()}
