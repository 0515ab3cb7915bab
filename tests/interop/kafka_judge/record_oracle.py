"""Guarantees 1 to 3 for records: one order, true answers, and once."""

from .history import Acked, Audited, Failed, GaveUp, Mode, Read, Sent, Violations
from .log import Log

# These errors leave open whether the request has run: UNKNOWN_SERVER_ERROR, REQUEST_TIMED_OUT,
# NETWORK_EXCEPTION, NOT_ENOUGH_REPLICAS_AFTER_APPEND and KAFKA_STORAGE_ERROR.
UNKNOWN_CODES = {None, -1, 7, 13, 20, 56}
# These are about the record itself, so they cover all attempts: CORRUPT_MESSAGE, MESSAGE_TOO_LARGE,
# RECORD_LIST_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED and INVALID_RECORD.
PERMANENT_CODES = {2, 10, 18, 29, 87}


def violations(log: Log) -> Violations:
    for rule in same_for_all, at_their_offsets, never_after_a_failure, retries_succeed, once_and_in_order, in_real_time:
        yield from rule(log)


def same_for_all(log: Log) -> Violations:
    firsts: dict[int, Read] = {}
    for read in log.history.of(Read):
        first = firsts.setdefault(read.offset, read)
        if (first.record, first.timestamp, first.sender) != (read.record, read.timestamp, read.sender):
            yield "two-values", f"{first} and {read}"
        if read.record not in log.sent or log.sent[read.record].digest != read.digest:
            yield "never-sent", str(read)


def at_their_offsets(log: Log) -> Violations:
    history = log.history
    reads = {one.offset: one for one in history.of(Read)}
    records_read = {one.record for one in history.of(Read)}
    claims: dict[int, Acked] = {}
    for ack in history.of(Acked):
        if ack.offset is None:
            is_missing = ack.record not in records_read and not history.retention_s and not history.restore
        else:
            read = reads.get(ack.offset)
            holder = read or claims.setdefault(ack.offset, ack)
            if holder.record != ack.record:
                yield "false-offset", f"{ack}, but {holder}"
            elif ack.timestamp not in (None, holder.timestamp):
                yield "false-time", f"{ack}, but {holder}"
            is_missing = not read and ack.offset not in log.gap and not log.has_expired(ack.offset, float("inf"))
        if is_missing and history.of(Audited):
            yield "acknowledged-but-absent", str(ack)


def never_after_a_failure(log: Log) -> Violations:
    for failure in log.history.of(Failed):
        sent = log.sent[failure.record]
        if is_final(failure, sent) and failure.record in log.offsets:
            yield "failed-but-appended", f"{failure}, but it is at {sorted(log.offsets[failure.record])}"


def retries_succeed(log: Log) -> Violations:
    """Producers that retry do so for longer than any fault lasts. Only a restore may fence them."""
    history, restore = log.history, log.history.restore
    failures = [one for one in history.of(Failed) if log.sent[one.record].mode != Mode.ONE_ATTEMPT]
    for event in *failures, *history.of(GaveUp):
        if not (restore and event.at > restore.at):
            yield "retries-ended", str(event)


def is_final(failure: Failed, sent: Sent) -> bool:
    """An answer covers one request, so most errors say nothing about an earlier attempt."""
    if sent.mode == Mode.ONE_ATTEMPT:
        return failure.code not in UNKNOWN_CODES
    return failure.code in PERMANENT_CODES


def once_and_in_order(log: Log) -> Violations:
    newest: dict[str, tuple[int, str]] = {}
    for record, sent in log.sent.items():
        offsets = sorted(log.offsets.get(record, ()))
        if sent.mode == Mode.IDEMPOTENT:
            # A retry may append again what a restore has lost.
            offsets = [offset for offset in offsets if offset not in log.gap]
        if len(offsets) > 1 and sent.mode != Mode.RETRYING:
            yield "appended-twice", f"{sent} is at {offsets}"
        if offsets and sent.mode == Mode.IDEMPOTENT:
            producer = record.partition("/")[0]
            offset, earlier = newest.get(producer, (-1, ""))
            if offsets[0] < offset:
                yield "reordered", f"{earlier} is at {offset}, but {record} is at {offsets[0]}"
            newest[producer] = offsets[0], record


def in_real_time(log: Log) -> Violations:
    for record, offsets in log.offsets.items():
        if record in log.sent and min(offsets) <= (seen := log.highest_seen.below(log.sent[record].at)):
            yield "placed-in-the-past", f"{log.sent[record]} is at {min(offsets)}, but {seen} was seen before"
