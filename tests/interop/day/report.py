"""The figures and the verdict of a scene, as text."""

import math
from collections import Counter
from collections.abc import Iterator

from .history import History
from .judge import all_failures, lag_bound_s
from .kafka_rules import all_kafka_failures, with_places
from .moments import when

EXAMPLES_PER_RULE = 4


def figures(history: History) -> Iterator[str]:
    history = with_places(history)
    seconds = history.ended - history.began
    new = [append for append in history.appends if append.place and not append.is_repeat]
    operations = sum(len(append.contents) for append in new)
    yield f"appended: {operations:,} operations in {seconds:.0f} s, {sum(one.size for one in new) / seconds / 1e6:.2f} MB/s"
    requests = history.successes + Counter(commit=sum(reading.commits for reading in history.readings))
    requests.update("commit of a group" for group in history.groups for one in group.commits if one.acknowledged < math.inf)
    yield "requests a second: " + ", ".join(f"{name} {count / seconds:.1f}" for name, count in sorted(requests.items()))
    yield "cores: " + "; ".join(f"{name} {used / seconds:.2f}" for name, used in sorted(history.cpu_s.items()))
    light = [append for append in new if "/light-" in append.writer]
    groups = {"all the time": light, "those that use Kafka": [one for one in light if one.uses_kafka]}
    for event in history.events:
        groups.setdefault(event.kind.value, []).extend(one for one in light if event.began <= one.due <= event.ended)
    for name, appends in groups.items():
        if waits := sorted(1000 * (one.acknowledged - one.due) for one in appends):
            p50, p99 = waits[len(waits) // 2], waits[len(waits) * 99 // 100]
            yield f"light producers, {name}: p50 {p50:.1f} ms, p99 {p99:.0f} ms, longest {waits[-1]:.0f} ms"
    for lag in history.lags:
        lasted = "did not end" if lag.ended is None else f"{lag.ended - lag.began:.1f} s"
        if lag.silent_s:
            lasted += f" ({lag.silent_s:.1f} s before it answered)"
        yield (
            f"lag {when(history, lag.began)}: {lag.who}, {lag.backlog_bytes / 1e6:.1f} MB: "
            f"{lasted}, bound {lag_bound_s(lag):.1f} s"
        )
    for repair in history.repairs:
        took = (repair.ended or history.ended) - repair.began
        yield f"repair of {repair.who}, {repair.backlog_bytes / 1e6:.1f} MB: {took:.1f} s, bound {lag_bound_s(repair):.1f} s"
    for pause in history.interruptions:
        took = min(pause.ended, history.ended) - pause.began
        yield f"interruption {when(history, pause.began)}: the gateway of {pause.organisation}, {took:.1f} s"
    records = sum(bool(content.attributes_crc) for append in new for content in append.contents)
    marks = sum(bool(one.mark) for one in history.openings)
    yield f"with a key, headers or a null value: {records:,}; marks returned: {marks}; lags looked up: {len(history.backlogs)}"
    yield f"changes by admins: {len(history.changes)}; members that read the history: {len(history.entries)}"
    yield f"changes of the leader: {len(history.leader_changes)}"
    for change in history.leader_changes:
        yield f"  {when(history, change.at)}: {change.text}"
    yield f"the retention: {len(history.expiries)} expiries and {len(history.deletions)} deletions seen"
    yield f"alerts: {', '.join(sorted({alert.name for alert in history.alerts})) or 'none'}"
    refusals = Counter((one.organisation, one.request, one.status, one.reason) for one in all_failures(history))
    for (organisation, request, status, reason), count in sorted(refusals.items()):
        yield f"not answered with 200: {count:,} × {request} of {organisation}: {status} {reason}"
    errors = Counter((one.organisation, one.request, one.error) for one in all_kafka_failures(history))
    for (organisation, request, error), count in sorted(errors.items()):
        yield f"errors of Kafka: {count:,} × {request} of {organisation}: {error}"


def verdict(findings: dict[str, list[str]]) -> Iterator[str]:
    for rule, texts in findings.items():
        yield f"violated: {rule.replace('_', ' ')} ({len(texts):,} ×)"
        yield from (f"  {text}" for text in texts[:EXAMPLES_PER_RULE])
    yield "WRONG" if findings else "RIGHT"
