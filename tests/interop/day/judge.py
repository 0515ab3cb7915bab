"""Says what is wrong with a history. It knows the guarantees, and nothing about processes."""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import pairwise, zip_longest

from . import kafka_rules
from .history import (
    Alert,
    Append,
    Failure,
    History,
    Kind,
    Lag,
    Place,
    Reading,
)
from .moments import event_at, interruptions, when

# These stop a node or begin an epoch, so they change the leader by design.
MAY_CHANGE_THE_LEADER = {Kind.OUTAGE, Kind.RESTART, Kind.REPLACEMENT, Kind.UPGRADE, Kind.ADMISSION, Kind.EXPULSION}
# docs/backups.md: so may the start of a restored cluster. Its nodes are ready before their first checkpoint.
FIRST_CHECKPOINT_S = 3
# docs/answers.md: a broken connection, a gateway that stops or lacks the cluster, and a call without an answer.
OF_AN_INTERRUPTION = {0, 503, 504}
# These alerts are true once a node has been down for a minute, less one scrape and one evaluation.
ALERTS_OF_OUTAGES = {"TwostepNodeDown", "TwostepGatewayLacksLink"}
OUTAGE_THAT_ALERTS_S = 50
# The same for TwostepNoQuorum, which waits for 15 s.
STANDSTILL_THAT_ALERTS_S = 10
# An alert may begin to fire until Prometheus has seen the node again.
ALERT_DELAY_S = 15
LAG_GRACE_S = 5
# The day has more restarts than a real one. Alerts about that are true if this many lie within their window.
RESTARTS_THAT_ALERT = 3
LEADER_CHANGES_THAT_ALERT = 9
ALERT_WINDOW_S = 900
# The nodes' answers are polled, so they may be this much older than the truth.
DENIAL_MARGIN_S = 2
# A restore leaves out more offsets than a cluster can have given out since its backup.
RESTORE_GAP_MIN = 1 << 40


def findings(history: History) -> dict[str, list[str]]:
    """The violations by rule. A right history has none."""
    history = kafka_rules.with_places(history)
    found = {rule.__name__: list(rule(history)) for rule in RULES}
    return {name: texts for name, texts in found.items() if texts}


def lag_bound_s(lag: Lag) -> float:
    return 2 * lag.backlog_bytes / lag.spare_bytes_per_s + LAG_GRACE_S


def all_failures(history: History) -> list[Failure]:
    return sorted(history.failures + [one for reading in history.readings for one in reading.failures])


def one_order(history: History) -> Iterator[str]:
    order = history.order
    for before, after in pairwise(order):
        if after.place <= before.place:
            yield f"{after.place} follows {before.place}"
    crcs: dict[Place, dict[Place, int]] = {}
    for reading in history.readings[1:]:
        expected = (one for one in order if one.place > reading.start)
        for seen in reading.sightings:
            other = next(expected, None)
            if other is None or seen._replace(stream_crc=0) != other._replace(stream_crc=0):
                yield f"{reading.name} read {seen}, but {history.readings[0].name} read {other}"
                break
        if reading.checkpoints:
            # A checksum begins with its stream, so only a replica with the same start can vouch for it.
            replica = next((one for one in history.readings if one.start == reading.start and one.sightings), reading)
            if replica.start not in crcs:
                crcs[replica.start] = {one.place: one.stream_crc for one in replica.sightings}
            wrong = next((one for one in reading.checkpoints if crcs[replica.start].get(one.place) != one.stream_crc), None)
            if wrong:
                yield f"{reading.name} read other bytes than {replica.name} up to {wrong.place}"


def readers_finish(history: History) -> Iterator[str]:
    order = history.order
    if not order:
        yield "nothing was read"
        return
    for reading in history.readings:
        places = _last_places(reading)
        must_finish = reading.is_whole and not _is_expelled(history, reading.organisation, history.ended)
        if not places or (must_finish and places[0] != order[-1].place):
            yield f"{reading.name} ended at {places[0] if places else 'its start'}, before {order[-1].place}"


def acknowledged_at_its_place(history: History) -> Iterator[str]:
    contents = {one.place: one.content for one in history.order}
    for append in _acknowledged(history):
        if [contents.get(place) for place in _places(append)] != append.contents:
            yield f"an append of {append.writer} is not at {append.place}"


def exactly_once(history: History) -> Iterator[str]:
    claims = Counter(place for append in _acknowledged(history) for place in _places(append))
    yield from (f"{count} appends were given {place}" for place, count in claims.items() if count > 1)
    unknown = Counter(content for one in history.appends if not one.place and not one.is_repeat for content in one.contents)
    for one in history.order:
        if one.place not in claims and one.content.size != history.unrecorded_size:
            unknown[one.content] -= 1
            if unknown[one.content] < 0:
                yield f"the operation at {one.place} is a duplicate, or nobody sent it"


def true_clients(history: History) -> Iterator[str]:
    clients = {one.place: one.client for one in history.order}
    pairs = {(one.organisation, clients[one.place]) for one in _acknowledged(history) if one.place in clients}
    if not len(pairs) == len({name for name, _ in pairs}) == len({client for _, client in pairs}):
        yield f"organisations and clients do not correspond: {sorted(pairs)}"


def producers_keep_their_sequence(history: History) -> Iterator[str]:
    producers = defaultdict(list)
    for append in _acknowledged(history):
        if append.sequence is not None:
            producers[append.organisation, append.writer].append(append)
    for (_, name), appends in producers.items():
        expected = 0
        for append in sorted(appends, key=lambda append: _places(append)[0]):
            if append.sequence != expected:
                yield f"{name} has sequence {append.sequence} at {append.place}, instead of {expected}"
                break
            expected += len(append.contents)


def repeats_get_the_first_place(history: History) -> Iterator[str]:
    first = {(one.organisation, one.key): one.place for one in _acknowledged(history)}
    for append in history.appends:
        if append.place and append.is_repeat:
            place = first.get((append.organisation, append.key))
            if append.place != place or not append.was_called_repeat:
                yield f"the repeat of {append.key} got {append.place} and repeat={append.was_called_repeat}, not {place}"
        elif append.was_called_repeat and append.attempts == 1:
            yield f"the first attempt of {append.writer} at {append.place} was called a repeat"


def offsets_are_dense(history: History) -> Iterator[str]:
    """They count from 0. The first operation of a restored cluster continues far above."""
    order = history.order
    expected = 0
    gaps: list[Place] = []
    for one in order:
        if one.offset is None:
            if expected:
                yield f"{one.place} has no offset"
                expected += 1
            continue
        if expected and one.offset >= expected + RESTORE_GAP_MIN:
            gaps.append(one.place)
        elif one.offset != expected:
            yield f"{one.place} has offset {one.offset}, instead of {expected}"
        expected = one.offset + 1
    if order and not expected:
        yield "no operation has an offset"
    for gap, restore in zip_longest(gaps, [one for one in history.standstills if one.ended < math.inf]):
        if not gap:
            yield f"{when(history, restore.began)}: the offsets do not continue far above"
        elif not restore or any(
            one.acknowledged < restore.began if _places(one)[0] >= gap else one.due > restore.ended
            for one in _acknowledged(history)
        ):
            yield f"the offsets jump at {gap}, where no restored cluster begins"


def answers_have_true_offsets(history: History) -> Iterator[str]:
    offsets = {one.place: one.offset for one in history.order}
    for append in history.appends:
        # Another rule reports an append that is not in the order.
        if append.place in offsets and (append.offsets or append.needs_offsets):
            true = (offsets[append.place], offsets.get(_places(append)[-1]))
            if append.offsets != true:
                yield f"the append of {append.writer} at {append.place} was told the offsets {append.offsets}, not {true}"


def openings_return_the_last_mark(history: History) -> Iterator[str]:
    marks = {
        (one.organisation, one.writer, one.sequence + len(one.contents)): one.mark
        for one in history.appends
        if one.sequence is not None
    }
    for one in history.openings:
        if one.mark != (mark := marks.get((one.organisation, one.writer, one.next))):
            yield f"{when(history, one.at)}: {one.writer} got the mark {one.mark!r} at sequence {one.next}, not {mark!r}"


def a_stuck_consumer_has_its_true_lag(history: History) -> Iterator[str]:
    """The lag counts all that was acknowledged before the question, and nothing that was sent after the answer."""
    order = history.order
    places = [one.place for one in order]
    sent = {place: one.due for one in _acknowledged(history) for place in _places(one)} if history.backlogs else {}
    for one in history.backlogs:
        first, end = bisect_left(places, one.needed), bisect_right(places, one.acknowledged)
        least = end - first
        while end < len(places) and sent.get(places[end], 0) <= one.at:
            end += 1
        if one.lag_operations is None or not least <= one.lag_operations <= end - first:
            yield f"{when(history, one.at)}: its lag is {one.lag_operations}, but {least} to {end - first} operations wait"
        if first < len(order) and one.offset != order[first].offset:
            yield f"{when(history, one.at)}: its offset is {one.offset}, not {order[first].offset}"


def no_request_fails(history: History) -> Iterator[str]:
    for one in all_failures(history):
        is_slowed_repeat = (one.request, one.status, one.reason) == ("repeat", 503, "throttled")
        is_told_to_wait = one.organisation == history.demanding and one.status in (503, 504) and one.reason != "throttled"
        if not is_slowed_repeat and not is_told_to_wait and not _is_caused_by_operators(history, one):
            yield f"{when(history, one.at)}: {one.request} of {one.organisation}: {one.status} {one.text}"
    for append in (one for one in history.appends if not one.uses_kafka):
        if not append.place and not append.is_repeat and not _is_expelled(history, append.organisation, history.ended):
            yield f"{when(history, append.due)}: an append of {append.writer} was never acknowledged"


def _is_caused_by_operators(history: History, failure: Failure) -> bool:
    if (failure.status, failure.reason) == (412, "fenced"):
        # docs/producers.md, "After a restore".
        return event_at(history, failure.at) == Kind.RESTORE
    if failure.reason in ("throttled", "quota"):
        return False
    is_expelled = _is_expelled(history, failure.organisation, failure.at)
    met = interruptions(history, failure.organisation, failure.sent, failure.at)
    if failure.names_revocation:
        return failure.status in (403, 504) and (is_expelled or any(one.replaces_keys for one in met))
    return failure.status in OF_AN_INTERRUPTION and (is_expelled or bool(met))


def nobody_is_shut_out(history: History) -> Iterator[str]:
    for one in history.punishments + history.starvations:
        yield f"{when(history, one.at)}: {one.text}"


def no_consumer_is_cut_off(history: History) -> Iterator[str]:
    for reading in history.readings:
        for one in reading.cut_offs:
            name = reading.organisation
            if not interruptions(history, name, one.opened, one.at) and not _is_expelled(history, name, one.at):
                yield f"{when(history, one.at)}: {reading.name}: {one.text}"


def the_expelled_stay_out(history: History) -> Iterator[str]:
    contents = {one.content for one in history.order}
    for expulsion in history.expulsions:
        later = [one for one in history.appends if one.due > expulsion.ended and not one.is_repeat]
        for append in later:
            if append.organisation == expulsion.organisation and (append.place or contents.intersection(append.contents)):
                yield f"{when(history, append.due)}: {append.writer} appended after its expulsion"
        first = min((one.place for one in later if one.place), default=None)
        for reading in history.readings:
            if first and reading.organisation == expulsion.organisation and any(at >= first for at in _last_places(reading)):
                yield f"{reading.name} read {first}, which was sent after its expulsion"


def the_history_names_each_signer(history: History) -> Iterator[str]:
    # After a mishap, the scene has not asked.
    if history.changes and not history.entries and not history.mishaps:
        yield "nobody has read the history"
    for name, entries in history.entries.items():
        for change, entry in zip_longest(history.changes, entries):
            if not change or not entry:
                yield f"{name} read {entry}, but the admins made {change}"
                break
            if Counter(entry.signers) != Counter(change.signers) or entry.is_signed != change.is_signed:
                yield f"{when(history, change.at)}: {name} read {entry}, but the admins made {change}"
            elif lacking := [words for words in change.says if not any(words in one for one in entry.changes)]:
                yield f"{when(history, change.at)}: {name} read {entry.changes}, which lacks {lacking}"
        if entries != next(iter(history.entries.values())):
            yield f"{name} read another history than {next(iter(history.entries))}"


def the_cluster_knows_who_owns_what(history: History) -> Iterator[str]:
    for one in history.comparisons:
        yield from (f"{when(history, one.at)}: it lacks {fact}" for fact in sorted(one.expected - one.found))
        yield from (f"{when(history, one.at)}: it has {fact}" for fact in sorted(one.found - one.expected))


def the_leader_stays(history: History) -> Iterator[str]:
    for change in history.leader_changes:
        is_starting = any(one.began <= change.at <= one.ended + FIRST_CHECKPOINT_S for one in history.standstills)
        if not is_starting and event_at(history, change.at) not in MAY_CHANGE_THE_LEADER:
            yield f"{when(history, change.at)}: {change.text}"


def no_false_alert(history: History) -> Iterator[str]:
    for alert in history.alerts:
        is_true = alert.name in ALERTS_OF_OUTAGES and any(
            alert.node in (outage.node, None)
            and outage.began + OUTAGE_THAT_ALERTS_S <= min(alert.at, outage.ended)
            and alert.at <= outage.ended + ALERT_DELAY_S
            for outage in history.outages
        )
        if not is_true and not _is_true_of_restarts(history, alert) and not _is_true_of_a_restore(history, alert):
            yield f"{when(history, alert.at)}: {alert.name}: {alert.summary}"


def _is_true_of_a_restore(history: History, alert: Alert) -> bool:
    def has_lasted(began: float, ended: float, seconds: float) -> bool:
        return began + seconds <= min(alert.at, ended) and alert.at <= ended + ALERT_DELAY_S

    if alert.name == "TwostepNoQuorum":
        return any(has_lasted(one.began, one.ended, STANDSTILL_THAT_ALERTS_S) for one in history.standstills)
    return alert.name == "TwostepGatewayDown" and any(
        has_lasted(one.began, one.ended, OUTAGE_THAT_ALERTS_S)
        for standstill in history.standstills
        for one in interruptions(history, alert.organisation or "", standstill.began, standstill.ended)
    )


def _is_true_of_restarts(history: History, alert: Alert) -> bool:
    def is_recent(at: float) -> bool:
        return 0 <= alert.at - at <= ALERT_WINDOW_S + ALERT_DELAY_S

    if alert.name == "TwostepRestarting":
        restarts = [one.ended for one in history.outages if one.node == alert.node]
        restarts += [min(one.ended, alert.at) for one in interruptions(history, alert.organisation or "", 0, alert.at)]
        return sum(map(is_recent, restarts)) >= RESTARTS_THAT_ALERT
    changes = sum(is_recent(one.at) for one in history.leader_changes)
    return alert.name == "TwostepLeaderChanges" and changes >= LEADER_CHANGES_THAT_ALERT


def health_tells_the_truth(history: History) -> Iterator[str]:
    """A denial that lasts is false if an append began and succeeded within it."""
    for first, last in _spans([one.at for one in history.denials]):
        if any(first <= one.due and one.acknowledged <= last for one in _acknowledged(history)):
            yield f"{when(history, first)}: for {last - first:.0f} s, nodes denied appends that succeeded"


def _spans(moments: list[float]) -> Iterator[tuple[float, float]]:
    """Runs of neighbouring moments, without the margin at both ends."""
    start = 0
    for end, moment in enumerate(moments):
        if end + 1 == len(moments) or moments[end + 1] - moment > DENIAL_MARGIN_S:
            yield moments[start] + DENIAL_MARGIN_S, moment - DENIAL_MARGIN_S
            start = end + 1


def repairs_end_in_time(history: History) -> Iterator[str]:
    for repair in history.repairs:
        if repair.ended is None or repair.ended - repair.began > lag_bound_s(repair):
            yield f"{when(history, repair.began)}: the repair of {repair.who} outlasted {lag_bound_s(repair):.1f} s"


def lags_end_in_time(history: History) -> Iterator[str]:
    for lag in history.lags:
        if lag.ended is None or lag.ended - lag.began > lag_bound_s(lag):
            yield f"{when(history, lag.began)}: the lag of {lag.who} outlasted {lag_bound_s(lag):.1f} s"


def the_retention_deletes(history: History) -> Iterator[str]:
    # A slow consumer holds operations for about one more retention. A deletion also waits for a snapshot.
    for verb, moments, retentions in ("expired", history.expiries, 3), ("was deleted", history.deletions, 10):
        for before, after in pairwise([history.began, *moments, history.ended]):
            if history.retention_s and after - before > retentions * history.retention_s:
                yield f"{when(history, before)}: nothing {verb} for {after - before:.0f} s"


def operations_succeed(history: History) -> Iterator[str]:
    yield from (f"{when(history, one.at)}: {one.text}" for one in history.mishaps)


def _is_expelled(history: History, organisation: str, at: float) -> bool:
    return any(one.organisation == organisation and one.began <= at for one in history.expulsions)


def _last_places(reading: Reading) -> list[Place]:
    return [one.place for one in reading.sightings[-1:]] + [one.place for one in reading.checkpoints[-1:]]


def _acknowledged(history: History) -> list[Append]:
    return [append for append in history.appends if append.place and not append.is_repeat]


def _places(append: Append) -> list[Place]:
    assert append.place
    return [Place(append.place.decree, append.place.position + k) for k in range(len(append.contents))]


RULES: list[Callable[[History], Iterator[str]]] = [
    operations_succeed,
    one_order,
    readers_finish,
    acknowledged_at_its_place,
    exactly_once,
    true_clients,
    producers_keep_their_sequence,
    repeats_get_the_first_place,
    offsets_are_dense,
    answers_have_true_offsets,
    openings_return_the_last_mark,
    a_stuck_consumer_has_its_true_lag,
    no_request_fails,
    nobody_is_shut_out,
    no_consumer_is_cut_off,
    the_expelled_stay_out,
    the_history_names_each_signer,
    the_cluster_knows_who_owns_what,
    the_leader_stays,
    no_false_alert,
    health_tells_the_truth,
    lags_end_in_time,
    repairs_end_in_time,
    the_retention_deletes,
    *kafka_rules.RULES,
]
