"""The judge's rules for Kafka's clients, from docs/kafka.md. These clients know offsets, but no places."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise, zip_longest

from .history import (
    REVOKED_ASSIGNMENT,
    STARVED_S,
    Append,
    Group,
    History,
    KafkaFailure,
    fingerprint,
)
from .moments import interruptions, when

# A broken connection, a gateway that stops or lacks the cluster, and a request without an answer.
# Names that begin with an underscore are those of librdkafka.
OF_AN_INTERRUPTION = {
    "_TRANSPORT",
    "_ALL_BROKERS_DOWN",
    "REQUEST_TIMED_OUT",
    "NOT_ENOUGH_REPLICAS",
    "NOT_LEADER_OR_FOLLOWER",
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
}
OF_A_REVOCATION = {"TOPIC_AUTHORIZATION_FAILED", "CLUSTER_AUTHORIZATION_FAILED", "GROUP_AUTHORIZATION_FAILED"}
# "A new coordinator does not know the members, so all groups rebalance."
OF_A_NEW_COORDINATOR = {"UNKNOWN_MEMBER_ID", REVOKED_ASSIGNMENT}
NS_PER_MS = 1_000_000


def with_places(history: History) -> History:
    """Gives each acknowledged append the place at which the first replica saw its offset, so that all rules judge it."""
    places = {one.offset: one.place for one in history.order}

    def placed(append: Append) -> Append:
        return replace(append, place=places.get(append.offsets[0])) if append.uses_kafka and append.offsets else append

    return replace(history, appends=[placed(one) for one in history.appends])


def all_kafka_failures(history: History) -> list[KafkaFailure]:
    return sorted(history.kafka_failures + [one for group in history.groups for one in group.failures])


def kafka_answers_are_true(history: History) -> Iterator[str]:
    """Other rules compare the contents at these offsets."""
    times_ms = {one.offset: one.time_ns // NS_PER_MS for one in history.order}
    for append in _appends(history):
        if not append.offsets:
            continue
        if (offset := append.offsets[0]) not in times_ms:
            yield f"an append of {append.writer} was told offset {offset}, which the order lacks"
        elif append.time_ms != times_ms[offset]:
            yield f"the append of {append.writer} at offset {offset} was told the time {append.time_ms}, not {times_ms[offset]}"


def kafka_producers_keep_their_order(history: History) -> Iterator[str]:
    last: dict[str, int] = {}
    for append in _appends(history):
        if append.offsets:
            if append.offsets[0] < last.get(append.writer, 0):
                yield f"{append.writer} got offset {append.offsets[0]} after {last[append.writer]}"
            last[append.writer] = append.offsets[0]


def kafka_appends_succeed(history: History) -> Iterator[str]:
    """Only a revocation is final for a producer. The rule about failures judges whether the keys were replaced."""
    for append in _appends(history):
        if append.offsets:
            if _is_starved(history, append.due, append.acknowledged):
                yield f"{when(history, append.due)}: an append of {append.writer} had no success for {STARVED_S} s"
        elif not append.final_error or append.final_error.error not in OF_A_REVOCATION:
            yield f"{when(history, append.due)}: an append of {append.writer} was never acknowledged"


def no_kafka_request_fails(history: History) -> Iterator[str]:
    sources = [(history.kafka_failures, history.groups), *((group.failures, [group]) for group in history.groups)]
    for failures, groups in sources:
        for one in failures:
            if not _is_caused_by_operators(history, one, groups):
                yield f"{when(history, one.at)}: {one.request} of {one.organisation}: {one.error} {one.text}"


def groups_read_the_order(history: History) -> Iterator[str]:
    """From their first offset to the end, without a gap or a repeat."""
    if not history.groups:
        return
    order = [
        (one.offset, fingerprint(one.client, one.time_ns // NS_PER_MS, one.content))
        for one in history.order
        if one.offset is not None
    ]
    for group in history.groups:
        expected = (one for one in order if one[0] >= group.first_offset)
        for seen, true in zip_longest(zip(group.offsets, group.fingerprints, strict=True), expected):
            if seen == true:
                continue
            if not seen:
                yield f"{group.name} ended before offset {true[0]}"
            elif true and seen[0] == true[0]:
                yield f"{group.name} read another record, sender or time at offset {seen[0]} than {history.readings[0].name}"
            else:
                yield f"{group.name} read offset {seen[0]} instead of {true[0] if true else 'nothing'}"
            break


def groups_keep_committing(history: History) -> Iterator[str]:
    for group in history.groups:
        began = group.commits[0].sent if group.commits else history.began
        successes = [one.acknowledged for one in group.commits if one.acknowledged < math.inf]
        for before, after in pairwise([began, *successes, history.ended]):
            if _is_starved(history, before, after):
                yield f"{when(history, before)}: {group.name} could not commit for {after - before:.0f} s"


def groups_keep_their_offsets(history: History) -> Iterator[str]:
    """A lookup gets the last commit that was acknowledged before it, or a later one whose outcome was unknown."""
    for group in history.groups:
        if not group.lookups:
            yield f"{group.name} never learned its committed offset"
        for lookup in group.lookups:
            sent = [one for one in group.commits if one.sent <= lookup.answered]
            last = max((k for k, one in enumerate(sent) if one.acknowledged <= lookup.sent), default=0)
            if lookup.offset not in (possible := [one.offset for one in sent[last:]]):
                yield f"{when(history, lookup.sent)}: {group.name} has offset {lookup.offset}, but committed {possible}"


def _is_caused_by_operators(history: History, failure: KafkaFailure, groups: Sequence[Group]) -> bool:
    if failure.error in OF_A_NEW_COORDINATOR:
        # A member learns of the new coordinator with its next request, which may follow the interruption.
        earlier = interruptions(history, failure.organisation, -math.inf, failure.at)
        return any(failure.sent <= _recovery(group, one.ended) for one in earlier for group in groups)
    met = interruptions(history, failure.organisation, failure.sent, failure.at)
    if failure.error in OF_A_REVOCATION:
        return any(one.replaces_keys for one in met)
    return failure.error in OF_AN_INTERRUPTION and bool(met)


def _recovery(group: Group, ready: float) -> float:
    """When the member had shown that the new coordinator knows it."""
    return min((one.acknowledged for one in group.commits if one.sent >= ready), default=math.inf)


def _is_starved(history: History, began: float, ended: float) -> bool:
    """As over HTTP, the time begins anew when a restored cluster is ready."""
    for one in history.standstills:
        if one.began <= began + STARVED_S:
            began = max(began, one.ended)
    return ended > began + STARVED_S


def _appends(history: History) -> Iterator[Append]:
    return (one for one in history.appends if one.uses_kafka)


RULES: list[Callable[[History], Iterator[str]]] = [
    kafka_answers_are_true,
    kafka_producers_keep_their_order,
    kafka_appends_succeed,
    no_kafka_request_fails,
    groups_read_the_order,
    groups_keep_committing,
    groups_keep_their_offsets,
]
