"""Guarantee 1 for positions: no gap, no repeat, no false error, and a fresh end."""

from .history import OutOfRange, SawEnds, Violations
from .log import Log, jumps


def violations(log: Log) -> Violations:
    for position, read in jumps(log.history):
        if not log.leads_to(position, read.offset, read.at):
            yield "gap" if read.offset > position else "repeat", f"{read} in place of offset {position}"
    for error in log.history.of(OutOfRange):
        if not log.may_be_out_of_range(error.offset, error.at):
            yield "false-out-of-range", f"{error}; the oldest offset reached {log.oldest}, the gap is {log.gap}"
        yield from stays_expired(log, error)
    for ends in log.history.of(SawEnds):
        yield from true_ends(log, ends)


def stays_expired(log: Log, error: OutOfRange) -> Violations:
    """Otherwise a reader that returns to the oldest offset gets the same error again."""
    if log.is_lost(error.offset, error.at):
        return
    restore = log.history.restore
    for ends in log.history.of(SawEnds):
        is_restored = restore is not None and error.at < restore.at < ends.at
        if ends.began > error.at and ends.oldest <= error.offset and not is_restored:
            yield "stale-oldest", f"{ends} after {error}"


def true_ends(log: Log, ends: SawEnds) -> Violations:
    seen = int(max(log.highest_seen.below(ends.began), -1))
    if log.is_lost(seen, ends.at):
        seen = log.gap.start - 1
    if ends.latest <= seen:
        yield "stale-end", f"{ends}, but {seen} was seen before"
    if ends.oldest > 0 and not log.has_expired(ends.oldest - 1, ends.at):
        yield "expired-early", str(ends)
