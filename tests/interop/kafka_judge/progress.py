"""Tells which clients have not done new work since some time."""

from collections.abc import Iterable

from .history import (
    Acked,
    CommitBegan,
    CommitEnded,
    Event,
    Read,
    SawCommit,
    SawEnds,
    Sent,
)

# All clients must work again this long after a fault. It leaves room for a lease, a session, a
# rebalance and several time-outs in a row.
BOUND_S = 60
GROUP = "the group"


class Progress:
    """A producer must append a new record, a reader must read one, and the group commit one."""

    def __init__(self, since: float, clients: Iterable[str]) -> None:
        self.since, self.laggards = since, set(clients)
        self._new_records: set[str] = set()
        self._new_offsets: set[int] = set()
        self._reads: dict[str, list[str]] = {}
        self._commits: dict[str, int] = {}
        self._committed: set[int] = set()
        self._answers: set[type] = set()

    def notice(self, events: Iterable[Event]) -> None:
        for event in events:
            if event.at > self.since:
                self._notice(event)
        # A read can arrive before the `Sent` of its record, because each client has its own file.
        self.laggards -= {name for name, records in self._reads.items() if not self._new_records.isdisjoint(records)}
        if self._new_offsets and max(self._committed, default=-1) > min(self._new_offsets):
            self.laggards.discard(GROUP)

    def _notice(self, event: Event) -> None:
        match event:
            case Sent():
                self._new_records.add(event.record)
            case Acked() if event.record in self._new_records and event.offset is not None:
                self._new_offsets.add(event.offset)
                self.laggards.discard(event.client)
            case Read() if event.client in self.laggards:
                self._reads.setdefault(event.client, []).append(event.record)
            case CommitBegan():
                self._commits[event.tag] = event.offset
            case CommitEnded(error=None) if event.tag in self._commits:
                self._committed.add(self._commits[event.tag])
            case SawCommit() | SawEnds() if event.began > self.since:
                self._answers.add(type(event))
                if self._answers == {SawCommit, SawEnds}:
                    self.laggards.discard(event.client)
