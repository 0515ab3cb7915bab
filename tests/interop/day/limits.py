"""One client uses every stated limit at once, on small disks, beside a light client of another organisation.

The limits are those of docs/limits.md, consumers.md, producers.md, ordering.md and gateway.md. Gateways
and commands cannot reach three of them: operations in parts, and a node's bounds on the processes and the
followers of one client.
"""

import asyncio
import itertools
import json
import subprocess
import time

from .cluster import ORGANISATIONS
from .history import STARVED_S, Failure, History, Incident, Place
from .payloads import BATCH_BYTES_PER_OPERATION, BATCH_HEADER_BYTES, REQUEST_BYTES_MAX
from .processes import Mishap
from .readers import Consumer, Replica
from .records import Record
from .stage import Setting, Stage
from .writers import (
    LIGHT_PRODUCERS,
    Caller,
    NamedProducer,
    light_producer,
    sleep_until,
)

HEAVY = ORGANISATIONS[0]
NEIGHBOUR = ORGANISATIONS[1]

NAME_BYTES = 128
KEY_BYTES = 256
CONSUMERS = 256
COMMITS_PER_S = 1000
PRODUCERS = 4096
CALLS_IN_FLIGHT = 1024
STREAMS = 64
BATCH_OPERATIONS = 10_000
OPERATION_BYTES = REQUEST_BYTES_MAX - 17
PRODUCER_LANES = 128
# A gateway has a session for each call in flight. `bench` opens the rest, less a few for the other calls.
BENCH_SESSIONS = 4096 - CALLS_IN_FLIGHT - CONSUMERS - PRODUCER_LANES - 16
BENCH_OPERATION_BYTES = 77

# The manual bounds no rate of appends. These keep the scene below the capacity of two cores and of the disks.
LANE_APPENDS_PER_S = 1
BENCH_CALLS_PER_S = 100
LARGEST_PER_S = 2
REPEATS_PER_S = 8
WAVE_S = 5

# By docs/disks.md: 100 MiB of order, at most 224 of journal, 100 for the state, and 32 of headroom.
DISK = "512m"
JOURNAL_SEGMENT = "8MiB"
SMALL_JOURNAL = "window=64 checkpoint_every=32 snapshot_every_bytes=32MiB"
RETENTION_S = 20


async def play(setting: Setting, seconds: float) -> History:
    stage = Stage(setting, "limits")
    stage.history.demanding = HEAVY
    stage.history.unrecorded_size = BENCH_OPERATION_BYTES
    stage.cluster.node_options["journal_segment_bytes"] = JOURNAL_SEGMENT
    for name in ORGANISATIONS:
        (stage.directory / name).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK}", "disk", stage.directory / name], check=True)

    async def scene() -> None:
        await stage.form(RETENTION_S)
        await stage.admins.change(f"set {SMALL_JOURNAL}", "window = 64")
        light = await stage.cluster.start_gateway(NEIGHBOUR)
        # The bound on calls in flight holds for each gateway.
        reading, writing, calling = [await stage.cluster.start_gateway(HEAVY) for _ in range(3)]
        cursor = await stage.begin()
        stage.read(NEIGHBOUR, [Replica(NEIGHBOUR, "replica", light, cursor)])
        stage.read(HEAVY, [Consumer(HEAVY, f"stream-{k}", reading, cursor) for k in range(STREAMS)], committers=0)
        await stage.wait_for_readers(Place.of(cursor))
        for number in range(LIGHT_PRODUCERS):
            stage.write(light_producer(stage.caller(NEIGHBOUR, light), number))
        for number in range(CONSUMERS):
            stage.write(_commit(stage.caller(HEAVY, reading), number, cursor))
        writer = stage.caller(HEAVY, writing)
        for lane in range(PRODUCER_LANES):
            stage.write(_produce(writer, lane))
        for work in _largest_operations, _largest_batches, _repeats, _lists:
            stage.write(work(writer))
        stage.write(_waves(stage.caller(HEAVY, calling)))
        await _use_the_other_sessions(stage, seconds)
        await stage.end()
        await _check_that_it_reached_the_limits(writer)

    return await stage.play(scene)


class Pace:
    """Counts turns at most this often, until the scene ends. It makes up for no lost time."""

    def __init__(self, caller: Caller, period_s: float, phase: float = 0) -> None:
        self._ledger = caller.ledger
        self._period_s = period_s
        self._due = time.monotonic() + phase * period_s
        self._turns = itertools.count()

    def __aiter__(self) -> "Pace":
        return self

    async def __anext__(self) -> int:
        await sleep_until(self._due)
        self._due = max(self._due + self._period_s, time.monotonic())
        if self._ledger.is_closing:
            raise StopAsyncIteration
        return next(self._turns)


async def _use_the_other_sessions(stage: Stage, seconds: float) -> None:
    load = f"--clients {BENCH_SESSIONS} --pipeline 1 --rate {BENCH_CALLS_PER_S} --op-bytes {BENCH_OPERATION_BYTES} --for {seconds:.0f}s"
    # It exits with 1 if a call has timed out, which a gateway would report as 504.
    output = await stage.cluster.run(
        HEAVY, f"bench --cluster {HEAVY}/client --unchecked --json {load}", seconds, statuses=(0, 1)
    )
    try:
        report = json.loads(output.splitlines()[-1])
    except (IndexError, ValueError):
        raise Mishap(f"bench gave no report: {output[-300:]}") from None
    now = time.monotonic()
    stage.history.successes["call of bench"] = report["operations"]
    for field, status in ("busy", 503), ("unknown", 504), ("errors", 403):
        stage.history.failures += [Failure(now, HEAVY, "call of bench", status, field, "")] * report[field]
    if not report["operations"] or report["longest_pause_us"] > STARVED_S * 1e6:
        stage.history.starvations.append(Incident(now, f"bench had no success for {STARVED_S} s"))


async def _check_that_it_reached_the_limits(caller: Caller) -> None:
    """Otherwise the scene proves nothing."""
    for kind, prefix, count in ("consumers", b'"consumer-', CONSUMERS), ("producers", b'"producer-', PRODUCERS):
        answer = await caller.call("list", "GET", f"/order/{kind}")
        if (found := answer.body.count(prefix) if answer else 0) != count:
            raise Mishap(f"the client has {found} {kind} instead of {count}")
    history = caller.ledger.history
    # A consumer makes up for no commit that a pause has cost it, so the mean stays below the limit.
    if (rate := history.successes["commit"] / (history.ended - history.began)) < COMMITS_PER_S / 2:
        raise Mishap(
            f"the client made only {rate:.0f} of {COMMITS_PER_S} commits a second: it was slowed, or the machine is busy"
        )


async def _commit(caller: Caller, number: int, start: str) -> None:
    path = "/order/consumers/" + f"consumer-{number}-".ljust(NAME_BYTES, "c")
    cluster = start.rpartition("-")[0]
    async for turn in Pace(caller, CONSUMERS / COMMITS_PER_S, number / CONSUMERS):
        place = max(caller.ledger.newest, Place.of(start))
        body = {"cursor": f"{cluster}-{place.decree}.{place.position}", "digest": f"{turn}-".ljust(NAME_BYTES, "d")}
        await caller.call("commit", "PUT", path, json.dumps(body).encode())


async def _produce(caller: Caller, lane: int) -> None:
    names = (f"producer-{number}-".ljust(NAME_BYTES, "p") for number in range(lane, PRODUCERS, PRODUCER_LANES))
    producers = [NamedProducer(caller, name) for name in names]
    for producer in producers:
        if not await producer.open():
            return
    async for turn in Pace(caller, 1 / LANE_APPENDS_PER_S, lane / PRODUCER_LANES):
        operation = f'{{"id":"producer/{lane}/{turn}"}}'.encode()
        if not await producers[turn % len(producers)].append(operation, time.monotonic()):
            return


async def _waves(caller: Caller) -> None:
    async for turn in Pace(caller, WAVE_S):
        names = [f"wave/{turn}/{number}" for number in range(CALLS_IN_FLIGHT)]
        now = time.monotonic()
        await asyncio.gather(
            *(caller.append_with_key("waves", _key(name), f'{{"id":"{name}"}}'.encode(), now) for name in names)
        )


async def _largest_operations(caller: Caller) -> None:
    async for turn in Pace(caller, 1 / LARGEST_PER_S):
        await _append_largest(caller, f"largest/{turn}")


async def _repeats(caller: Caller) -> None:
    if await _append_largest(caller, "repeated"):
        async for _ in Pace(caller, 1 / REPEATS_PER_S):
            await _append_largest(caller, "repeated", is_repeat=True)


async def _largest_batches(caller: Caller) -> None:
    size = (REQUEST_BYTES_MAX - BATCH_HEADER_BYTES) // BATCH_OPERATIONS - BATCH_BYTES_PER_OPERATION
    async for turn in Pace(caller, 2 * WAVE_S, 0.25):
        draw = caller.ledger.payloads.generator(f"batch/{turn}")
        records = [Record(draw.randbytes(size)) for _ in range(BATCH_OPERATIONS)]
        await caller.append_batch("batches", _key(f"batch/{turn}"), records)


async def _lists(caller: Caller) -> None:
    async for _ in Pace(caller, WAVE_S, 0.5):
        for path in "/order/consumers", "/order/producers":
            await caller.call("list", "GET", path)


async def _append_largest(caller: Caller, name: str, is_repeat: bool = False) -> bool:
    # Random bytes do not shrink, so the request and the disks reach their limits.
    operation = caller.ledger.payloads.generator(name).randbytes(OPERATION_BYTES)
    return await caller.append_with_key("largest", _key(name), operation, time.monotonic(), is_repeat)


def _key(name: str) -> str:
    return f"{name}-".ljust(KEY_BYTES, "k")
