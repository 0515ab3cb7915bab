"""Counts the situations that really occurred, so that a vacuous run shows."""

from collections import Counter
from itertools import groupby, pairwise

from .group_oracle import Commits
from .history import (
    Acked,
    Assigned,
    CommitEnded,
    Did,
    Failed,
    GaveUp,
    Mode,
    OutOfRange,
    Read,
    SawLeader,
)
from .log import Log, jumps
from .record_oracle import is_final

REQUEST_TIMED_OUT = 7
# How the two libraries report that the coordinator has refused a member.
REFUSALS = ["UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION", "UnknownMemberId", "IllegalGeneration"]


def situations(log: Log) -> dict[str, int]:
    history = log.history
    offsets_read = {one.offset for one in history.of(Read)}
    return {
        "acked": len(history.of(Acked)),
        "acked-but-unread": sum(one.offset not in offsets_read for one in history.of(Acked)),
        **batches(log),
        **failures(log),
        **commits(log),
        "leader-changes": sum(one.address != other.address for one, other in pairwise(history.of(SawLeader))),
        "expired": int(log.oldest > 0),
        "told-expired": sum(one.offset not in log.gap for one in history.of(OutOfRange)),
        "told-lost": sum(one.offset in log.gap for one in history.of(OutOfRange)),
        "crossed-the-gap": sum(read.offset == log.gap.stop for _, read in jumps(history)),
        **Counter(one.step.partition(" ")[0] for one in history.of(Did)),
    }


def batches(log: Log) -> dict[str, int]:
    """Clients do not report batches. Adjacent records with one producer and one time stand for one."""
    acks = sorted((one for one in log.history.of(Acked) if one.offset is not None), key=lambda one: one.offset or 0)
    runs = [list(run) for _, run in groupby(acks, lambda one: (one.client, one.timestamp))]
    return {
        "largest-batch": max(map(len, runs), default=0),
        # A split shows only if another producer's batch was waiting at the same time.
        "contended-batches": sum(
            len(one) >= 100 and log.sent[other[0].record].at < one[0].at and one[0].client != other[0].client
            for one, other in pairwise(runs)
        ),
    }


def failures(log: Log) -> dict[str, int]:
    failed = log.history.of(Failed)
    appended = [one for one in failed if one.record in log.offsets]
    return {
        "final-failures": sum(is_final(one, log.sent[one.record]) for one in failed),
        "unknown-and-absent": sum(
            not is_final(one, log.sent[one.record]) and one.record not in log.offsets for one in failed
        ),
        "unknown-but-appended": len(appended),
        "timed-out-but-appended": sum(one.code == REQUEST_TIMED_OUT for one in appended),
        "fatal-errors": len(log.history.of(GaveUp)),
        "duplicates-by-retry": sum(
            len(log.offsets.get(record, ())) > 1 for record, sent in log.sent.items() if sent.mode == Mode.RETRYING
        ),
    }


def commits(log: Log) -> dict[str, int]:
    known = Commits(log.history)
    ends = log.history.of(CommitEnded)
    failed = [one for one in ends if one.error]
    late = [one for one in failed if known.fence(known.by_tag[one.tag], one.at)]
    return {
        "tenures": len(log.history.of(Assigned)),
        "commits": len(ends) - len(failed),
        "failed-commits": len(failed),
        "deposed-commits": len(late),
        # librdkafka often refuses such a commit by itself, which tests nothing.
        "deposed-and-refused": sum(any(word in str(one.error) for word in REFUSALS) for one in late),
    }
