"""Says what is wrong with a history. It knows the guarantees, and nothing about processes."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import pairwise

from .history import Alert, Append, Failure, History, Kind, Lag, Place, Sighting

# These change the leader by design.
MAY_CHANGE_THE_LEADER = {Kind.OUTAGE, Kind.RESTART, Kind.REPLACEMENT}
# These alerts are true once a node has been down for a minute, less one scrape and one evaluation.
ALERTS_OF_OUTAGES = {"TwostepNodeDown", "TwostepGatewayLacksLink"}
OUTAGE_THAT_ALERTS_S = 50
# An alert may begin to fire until Prometheus has seen the node again.
ALERT_DELAY_S = 15
LAG_GRACE_S = 5
# The day has more restarts than a real one. Alerts about that are true if this many lie within their window.
RESTARTS_THAT_ALERT = 3
LEADER_CHANGES_THAT_ALERT = 9
ALERT_WINDOW_S = 900
# The nodes' answers are polled, so they may be this much older than the truth.
DENIAL_MARGIN_S = 2


def findings(history: History) -> dict[str, list[str]]:
    """The violations by rule. A right history has none."""
    found = {rule.__name__: list(rule(history)) for rule in RULES}
    return {name: texts for name, texts in found.items() if texts}


def lag_bound_s(lag: Lag) -> float:
    return 2 * lag.backlog_bytes / lag.spare_bytes_per_s + LAG_GRACE_S


def event_at(history: History, at: float) -> Kind | None:
    return next((event.kind for event in history.events if event.began <= at <= event.ended), None)


def when(history: History, at: float) -> str:
    kind = event_at(history, at)
    return f"at {at - history.began:.0f} s ({kind.value if kind else 'no event'})"


def all_failures(history: History) -> list[Failure]:
    return sorted(history.failures + [one for reading in history.readings for one in reading.failures])


def one_order(history: History) -> Iterator[str]:
    order = _order(history)
    for before, after in pairwise(order):
        if after.place <= before.place:
            yield f"{after.place} follows {before.place}"
    crcs = {one.place: one.stream_crc for one in order}
    for reading in history.readings[1:]:
        expected = (one for one in order if one.place > reading.start)
        for seen in reading.sightings:
            other = next(expected, None)
            if other is None or seen._replace(stream_crc=0) != other._replace(stream_crc=0):
                yield f"{reading.name} read {seen}, but {history.readings[0].name} read {other}"
                break
        wrong = next((one for one in reading.checkpoints if crcs.get(one.place) != one.stream_crc), None)
        if wrong:
            yield f"{reading.name} read other bytes than {history.readings[0].name} up to {wrong.place}"


def readers_finish(history: History) -> Iterator[str]:
    order = _order(history)
    if not order:
        yield "nothing was read"
        return
    for reading in history.readings:
        places = [one.place for one in reading.sightings[-1:]] + [one.place for one in reading.checkpoints[-1:]]
        if not places or (reading.is_whole and places[0] != order[-1].place):
            yield f"{reading.name} ended at {places[0] if places else 'its start'}, before {order[-1].place}"


def acknowledged_at_its_place(history: History) -> Iterator[str]:
    contents = {one.place: one.content for one in _order(history)}
    for append in _acknowledged(history):
        if [contents.get(place) for place in _places(append)] != append.contents:
            yield f"an append of {append.writer} is not at {append.place}"


def exactly_once(history: History) -> Iterator[str]:
    claims = Counter(place for append in _acknowledged(history) for place in _places(append))
    yield from (f"{count} appends were given {place}" for place, count in claims.items() if count > 1)
    unknown = Counter(content for one in history.appends if not one.place and not one.is_repeat for content in one.contents)
    for one in _order(history):
        if one.place not in claims and one.content.size != history.unrecorded_size:
            unknown[one.content] -= 1
            if unknown[one.content] < 0:
                yield f"the operation at {one.place} is a duplicate, or nobody sent it"


def true_clients(history: History) -> Iterator[str]:
    clients = {one.place: one.client for one in _order(history)}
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


def no_request_fails(history: History) -> Iterator[str]:
    for one in all_failures(history):
        is_slowed_repeat = (one.request, one.status, one.reason) == ("repeat", 503, "throttled")
        is_told_to_wait = one.organisation == history.demanding and one.status in (503, 504) and one.reason != "throttled"
        if not is_slowed_repeat and not is_told_to_wait:
            yield f"{when(history, one.at)}: {one.request} of {one.organisation}: {one.status} {one.text}"
    for append in history.appends:
        if not append.place and not append.is_repeat:
            yield f"{when(history, append.due)}: an append of {append.writer} was never acknowledged"


def nobody_is_shut_out(history: History) -> Iterator[str]:
    for one in history.punishments + history.starvations:
        yield f"{when(history, one.at)}: {one.text}"


def no_consumer_is_cut_off(history: History) -> Iterator[str]:
    for reading in history.readings:
        yield from (f"{when(history, one.at)}: {reading.name}: {one.text}" for one in reading.cut_offs)


def the_leader_stays(history: History) -> Iterator[str]:
    for change in history.leader_changes:
        if event_at(history, change.at) not in MAY_CHANGE_THE_LEADER:
            yield f"{when(history, change.at)}: {change.text}"


def no_false_alert(history: History) -> Iterator[str]:
    for alert in history.alerts:
        is_true = alert.name in ALERTS_OF_OUTAGES and any(
            alert.node in (outage.node, None)
            and outage.began + OUTAGE_THAT_ALERTS_S <= min(alert.at, outage.ended)
            and alert.at <= outage.ended + ALERT_DELAY_S
            for outage in history.outages
        )
        if not is_true and not _is_true_of_restarts(history, alert):
            yield f"{when(history, alert.at)}: {alert.name}: {alert.summary}"


def _is_true_of_restarts(history: History, alert: Alert) -> bool:
    def is_recent(at: float) -> bool:
        return 0 <= alert.at - at <= ALERT_WINDOW_S + ALERT_DELAY_S

    if alert.name == "TwostepRestarting":
        return sum(one.node == alert.node and is_recent(one.ended) for one in history.outages) >= RESTARTS_THAT_ALERT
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


def _order(history: History) -> list[Sighting]:
    return history.readings[0].sightings if history.readings else []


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
    no_request_fails,
    nobody_is_shut_out,
    no_consumer_is_cut_off,
    the_leader_stays,
    no_false_alert,
    health_tells_the_truth,
    lags_end_in_time,
    repairs_end_in_time,
    the_retention_deletes,
]
