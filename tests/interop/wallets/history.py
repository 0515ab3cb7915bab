"""What applications and wallets saw, in the order in which it happened."""

from dataclasses import dataclass
from enum import Enum
from time import monotonic
from typing import TypeVar

from transactions import label


class Claim(Enum):
    EXECUTED = "executed"
    ACCEPTED = "accepted"
    CACHED = "cached"
    NEVER = "never"
    UNKNOWN = "unknown"


@dataclass
class Checked:
    node: int
    tx: bytes
    code: int
    is_recheck: bool


@dataclass
class Prepared:
    node: int
    height: int
    max_tx_bytes: int
    offered: list[bytes]
    answer: list[bytes]
    time_and_proposer: str


@dataclass
class Processed:
    node: int
    height: int
    txs: list[bytes]
    is_accepted: bool


@dataclass
class Finalized:
    node: int
    height: int
    txs: list[bytes]
    codes: list[int]


@dataclass
class Committed:
    node: int
    height: int


@dataclass
class Stalled:
    node: int
    request_kind: int


@dataclass
class Stopped:
    node: int


@dataclass
class LinksCut:
    nodes: list[int]


@dataclass
class Sent:
    tx: bytes
    method: str


@dataclass
class Answered:
    tx: bytes
    claim: Claim
    text: str
    lost_link: bool


@dataclass
class Confirmed:
    """A wallet was told that `tx` is in a block. Only the method `tx` gives the last two fields."""

    tx: bytes
    height: int
    code: int
    data: bytes
    index: int | None = None
    shown: bytes | None = None


@dataclass
class Followed:
    txs: list[bytes]


@dataclass
class SceneBegan:
    name: str


Event = TypeVar("Event")
# The name of a broken promise, and the evidence.
Violation = tuple[str, str]


class History:
    def __init__(self) -> None:
        self.events: list[object] = []
        self.times: list[float] = []
        self.blocks: dict[int, Finalized] = {}

    def add(self, event: object) -> None:
        self.events.append(event)
        self.times.append(monotonic())
        if isinstance(event, Finalized):
            self.blocks.setdefault(event.height, event)

    def of(self, kind: type[Event], since: int = 0) -> list[Event]:
        return [event for event in self.events[since:] if isinstance(event, kind)]

    def chain(self) -> list[bytes]:
        return [tx for block in self.blocks.values() for tx in block.txs]

    def transcript(self) -> str:
        timed = zip(self.times, self.events, strict=True)
        return "".join(f"{at - self.times[0]:7.3f} {describe(event)}\n" for at, event in timed)


def describe(event: object) -> str:
    fields = (f"{name}={abridge(value)}" for name, value in vars(event).items())
    return " ".join([type(event).__name__, *fields])


def abridge(value: object) -> str:
    if isinstance(value, list):
        rest = [f"{len(value) - 12} more"] if len(value) > 12 else []
        return f"[{', '.join([*map(abridge, value[:12]), *rest])}]"
    if isinstance(value, bytes):
        return repr(label(value)) + (f"({len(value)} B)" if len(value) > 80 else "")
    return str(value)
