"""What the users and the operators of a scene saw. Times are seconds of the monotonic clock."""

import math
import zlib
from array import array
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

# A caller that has had no success for this long is shut out.
STARVED_S = 30
# Stands for an error when a member of a group loses its partition.
REVOKED_ASSIGNMENT = "revoked assignment"


class Place(NamedTuple):
    decree: int
    position: int

    def __repr__(self) -> str:
        return f"{self.decree}.{self.position}"

    @staticmethod
    def of(cursor: str) -> "Place":
        decree, position = cursor.rpartition("-")[2].split(".")
        return Place(int(decree), int(position))


class Content(NamedTuple):
    """Stands for the bytes of an operation."""

    size: int
    crc: int
    # Covers its key, its headers and a null value. It is 0 without any of them.
    attributes_crc: int = 0

    @staticmethod
    def of(operation: bytes) -> "Content":
        return Content(len(operation), zlib.crc32(operation))


def fingerprint(client: str, time_ms: int, content: Content) -> int:
    """Stands for all that a Kafka consumer learns about a record, beside its offset."""
    return zlib.crc32(b"%s %d %d %d %d" % (client.encode(), time_ms, *content))


class KafkaFailure(NamedTuple):
    """An error that a Kafka client has reported, or that its gateway has counted."""

    at: float
    organisation: str
    request: str
    error: str
    text: str
    sent: float


@dataclass(slots=True)
class Append:
    """One operation or batch, with all its attempts."""

    organisation: str
    writer: str
    contents: list[Content]
    due: float
    key: str | None = None
    sequence: int | None = None
    # Its key was acknowledged before.
    is_repeat: bool = False
    mark: bytes | None = None
    # It was sent after the switch to protocol version 5, and got an answer of its own.
    needs_offsets: bool = False
    attempts: int = 0
    # These four describe the acknowledgement, if there was one.
    place: Place | None = None
    # Those of its first and its last operation.
    offsets: tuple[int, int] | None = None
    acknowledged: float = 0.0
    was_called_repeat: bool = False
    # A Kafka producer is told offsets and a time, or a final error. Only the judge can find its place.
    uses_kafka: bool = False
    time_ms: int | None = None
    final_error: KafkaFailure | None = None

    @property
    def size(self) -> int:
        return sum(content.size for content in self.contents)


class Failure(NamedTuple):
    """An attempt that did not get status 200. Status 0 is a broken connection."""

    at: float
    organisation: str
    request: str
    status: int
    reason: str
    text: str
    sent: float = math.inf

    @property
    def names_revocation(self) -> bool:
        """docs/answers.md, "A revoked client"."""
        return self.reason == "revoked" or (self.status == 403 and "revoked or replaced" in self.text)


class Sighting(NamedTuple):
    """An operation in a stream. `stream_crc` covers all bytes of the stream up to its end, without details."""

    place: Place
    client: str
    content: Content
    time_ns: int
    stream_crc: int
    offset: int | None = None


class Opening(NamedTuple):
    """What a named producer was told when it opened its name."""

    at: float
    organisation: str
    writer: str
    next: int
    mark: bytes | None


class Backlog(NamedTuple):
    """What the list of consumers said about a stuck one."""

    at: float
    # The next operation that it needs.
    needed: Place
    # The newest operation that was acknowledged before the question.
    acknowledged: Place
    offset: int | None
    lag_operations: int | None


class Checkpoint(NamedTuple):
    """How far a consumer that parses no operations has read."""

    place: Place
    stream_crc: int


class Incident(NamedTuple):
    at: float
    text: str


class Cut(NamedTuple):
    """A stream ended, or did not begin."""

    at: float
    text: str
    opened: float = math.inf


@dataclass
class Reading:
    """What one reader saw. It has sightings or checkpoints."""

    name: str
    # It asked for the operations after this place.
    start: Place
    organisation: str = ""
    # Whether it read until after the last append.
    is_whole: bool = True
    sightings: list[Sighting] = field(default_factory=list)
    checkpoints: list[Checkpoint] = field(default_factory=list)
    cut_offs: list[Cut] = field(default_factory=list)
    commits: int = 0
    failures: list[Failure] = field(default_factory=list)


@dataclass(slots=True)
class Commit:
    sent: float
    offset: int
    acknowledged: float = math.inf


class Lookup(NamedTuple):
    """A member has asked for the committed offset of its group."""

    sent: float
    answered: float
    offset: int


@dataclass
class Group:
    """What the only member of a Kafka group saw. It has one commit in flight at most."""

    name: str
    organisation: str
    first_offset: int
    # These two have an item for each record.
    offsets: array[int] = field(default_factory=lambda: array("q"))
    fingerprints: array[int] = field(default_factory=lambda: array("I"))
    commits: list[Commit] = field(default_factory=list)
    lookups: list[Lookup] = field(default_factory=list)
    failures: list[KafkaFailure] = field(default_factory=list)


class Kind(Enum):
    BURST = "burst"
    REPEAT = "repeated import"
    OUTAGE = "node down"
    RESTART = "rolling restart"
    BACKUP = "backup"
    REPLACEMENT = "replacement"
    SLOW = "slow consumer"
    ROTATION = "new keys"
    UPGRADE = "upgrade"
    ADMISSION = "admission"
    EXPULSION = "expulsion"
    RESTORE = "restore"


class Event(NamedTuple):
    kind: Kind
    began: float
    ended: float


class Lag(NamedTuple):
    who: str
    began: float
    # None if the scene gave up waiting.
    ended: float | None
    backlog_bytes: int
    spare_bytes_per_s: float
    # How much of it passed before the node answered at all, such as while it read its journal.
    silent_s: float = 0.0


class Outage(NamedTuple):
    """From when the scene stopped a node until it started that node or its successor."""

    node: int
    began: float
    ended: float


@dataclass
class Interruption:
    """From the step that ends the service of an organisation's only gateway until that is ready again."""

    organisation: str
    began: float
    ended: float = math.inf
    replaces_keys: bool = False


@dataclass
class Standstill:
    """From when the scene stopped all nodes until those of the restored cluster were ready."""

    began: float
    ended: float = math.inf


@dataclass
class Expulsion:
    """The time of the command that submitted it."""

    organisation: str
    began: float
    ended: float = math.inf


class Signer(NamedTuple):
    client: str
    member: str | None


class Change(NamedTuple):
    """What admins did. Its entry in the cluster's history must have the words of `says`."""

    at: float
    signers: list[Signer]
    is_signed: bool
    says: tuple[str, ...]


class Entry(NamedTuple):
    """A line of `cluster history`."""

    signers: list[Signer]
    is_signed: bool
    changes: list[str]


class Comparison(NamedTuple):
    """What the operators know to be in the cluster's state, and what the cluster listed."""

    at: float
    expected: set[str]
    found: set[str]


class Alert(NamedTuple):
    """An alert began to fire. It may be about a node, and about the gateway of an organisation."""

    at: float
    name: str
    node: int | None
    summary: str
    organisation: str | None = None


@dataclass
class History:
    began: float = 0.0
    ended: float = 0.0
    appends: list[Append] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    # How many requests of each kind the writers have completed.
    successes: Counter[str] = field(default_factory=Counter)
    openings: list[Opening] = field(default_factory=list)
    backlogs: list[Backlog] = field(default_factory=list)
    # The first is a replica's.
    readings: list[Reading] = field(default_factory=list)
    groups: list[Group] = field(default_factory=list)
    # Those of producers, and those that the gateway has counted.
    kafka_failures: list[KafkaFailure] = field(default_factory=list)
    # How many requests of each of Kafka's APIs the gateway has answered without an error.
    kafka_answers: Counter[str] = field(default_factory=Counter)
    events: list[Event] = field(default_factory=list)
    lags: list[Lag] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    interruptions: list[Interruption] = field(default_factory=list)
    standstills: list[Standstill] = field(default_factory=list)
    expulsions: list[Expulsion] = field(default_factory=list)
    # Those from protocol version 5 on.
    changes: list[Change] = field(default_factory=list)
    # The cluster's history at the end, as each member read it.
    entries: dict[str, list[Entry]] = field(default_factory=dict)
    comparisons: list[Comparison] = field(default_factory=list)
    # From the change that adds a node until it has the whole order.
    repairs: list[Lag] = field(default_factory=list)
    # More than f nodes said that the cluster cannot append.
    denials: list[Incident] = field(default_factory=list)
    leader_changes: list[Incident] = field(default_factory=list)
    alerts: list[Alert] = field(default_factory=list)
    punishments: list[Incident] = field(default_factory=list)
    # A command failed, a process ended by itself, or a wait did not end.
    mishaps: list[Incident] = field(default_factory=list)
    cpu_s: Counter[str] = field(default_factory=Counter)
    retention_s: float = 0.0
    # When the oldest cursor rose, and when the oldest decree on the disks did.
    expiries: list[float] = field(default_factory=list)
    deletions: list[float] = field(default_factory=list)
    # This organisation uses all limits, so it may be told to wait.
    demanding: str | None = None
    # Its requests that had no success for too long.
    starvations: list[Incident] = field(default_factory=list)
    # It also appends operations of this size with a command that records no places.
    unrecorded_size: int | None = None

    @property
    def order(self) -> list[Sighting]:
        """As the first replica saw it."""
        return self.readings[0].sightings if self.readings else []
