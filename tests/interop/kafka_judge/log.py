"""What the history tells about the log: its offsets, its expiry and the gap of a restore."""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import accumulate, pairwise

from .history import History, Read, SawEnds, Sent, Sought

# docs/guarantees.md lets a record's time precede its sending by twice the tolerated clock error.
BACKDATING_S = 2


class RunningMaximum:
    def __init__(self, pairs: Iterable[tuple[float, float]]) -> None:
        ordered = sorted(pairs)
        self._keys = [key for key, _ in ordered]
        self._maxima = list(accumulate((value for _, value in ordered), max, initial=-math.inf))

    def below(self, limit: float) -> float:
        """The greatest value among the pairs whose key is less than the limit."""
        return self._maxima[bisect_left(self._keys, limit)]


class Log:
    def __init__(self, history: History) -> None:
        self.history = history
        self.sent = {one.record: one for one in history.of(Sent)}
        sightings = history.sightings()
        self.offsets: dict[str, set[int]] = defaultdict(set)
        for _, offset, record in sightings:
            self.offsets[record].add(offset)
        self.highest_seen = RunningMaximum((at, offset) for at, offset, _ in sightings)
        self.oldest = max((one.oldest for one in history.of(SawEnds)), default=0)
        self._newest_sending = RunningMaximum(
            (offset, self.sent[record].at) for _, offset, record in sightings if record in self.sent
        )
        # The offsets that a restore has lost or skipped. It starts at the end of the backup.
        self.gap, self._is_gap_exact = range(0), False
        if restore := history.restore:
            self._find_gap(restore.kept_until, {offset for _, offset, _ in sightings})

    def has_expired(self, offset: int, at: float) -> bool:
        """True if the record may be old enough, and a client was told a later oldest offset."""
        retention_s = self.history.retention_s
        if retention_s is None or offset >= self.oldest:
            return False
        # A record is no older than any record before it.
        return at - self._newest_sending.below(offset + 1) >= retention_s - BACKDATING_S

    def is_lost(self, offset: int, at: float) -> bool:
        restore = self.history.restore
        return restore is not None and at > restore.at and offset in self.gap

    def may_be_out_of_range(self, offset: int, at: float) -> bool:
        return self.has_expired(offset, at) or (self.is_lost(offset, at) and offset != self.gap.start)

    def leads_to(self, position: int, offset: int, at: float) -> bool:
        """True if a reader at this position may get this offset next."""
        is_old_end = position == self.gap.start or not self._is_gap_exact
        return position == offset or (self.is_lost(position, at) and is_old_end and offset == self.gap.stop)

    def _find_gap(self, kept_until: float, known: set[int]) -> None:
        """The gap is the widest hole. Only a reader that crosses it shows where the backup ends."""
        kept = int(max(self.highest_seen.below(kept_until), -1))
        later = sorted(offset for offset in known | {kept} if offset >= kept)
        before, after = max(pairwise(later), key=lambda pair: pair[1] - pair[0], default=(kept, kept + 1))
        if after > before + 1:
            ends = [position for position, read in jumps(self.history) if read.offset == after and position > kept]
            self.gap, self._is_gap_exact = range(min(ends, default=kept + 1), after), bool(ends)


def jumps(history: History) -> Iterator[tuple[int, Read]]:
    """Each read of a reader without a group that was not at its position, with that position."""
    positions: dict[str, int] = {}
    for event in history.events:
        if isinstance(event, Sought):
            positions[event.client] = event.offset
        elif isinstance(event, Read) and event.client in positions:
            if event.offset != positions[event.client]:
                yield positions[event.client], event
            positions[event.client] = event.offset + 1
