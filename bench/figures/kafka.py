"""Appends up to a consumer, in twostep and in Kafka."""

import functools
import json
import os
import sys
from contextlib import ExitStack
from dataclasses import replace

import loads
from brokers import Brokers, Shape, running
from support import Cluster, eventually
from tables import Rows, number, read

MANY_CLIENTS = "100 clients, one each"
WITH_MACS = "twostep, `fab` with MACs"
SHAPES = {
    "one at a time": Shape(1),
    "1,024 in flight": Shape(1024),
    "8,192 in flight": Shape(8192),
    "8,192 of JSON, with LZ4": Shape(8192, payload="json", compresses=True),
    "8,192 of 64 bytes": Shape(8192, op_bytes=64),
    "20,000 a second": Shape(8192, rate=20_000, seconds=60),
    "20 producers, together 10,000 a second": Shape(409, producers=20, rate=500),
    "100 producers, together 10,000 a second": Shape(81, producers=100, rate=100),
    "4 producers with 8,192 in flight, and 4 committing consumers": Shape(2048, producers=4, committing_consumers=4),
    MANY_CLIENTS: Shape(1, producers=100),
}
COLUMNS = ["appends a second", "p50 in ms", "p99 in ms"]
# The loads that the README shows, each with the column that matters for it.
HEADLINES = {
    "one at a time": 1,
    "20,000 a second": 2,
    "100 producers, together 10,000 a second": 2,
    "8,192 in flight": 0,
    "8,192 of JSON, with LZ4": 0,
    "4 producers with 8,192 in flight, and 4 committing consumers": 0,
    MANY_CLIENTS: 0,
}
# Kafka is warm once no rate has beaten its best by this factor, for so many rounds in a row.
GAIN, FLAT_ROUNDS = 1.05, 2
WARMING_ROUNDS_MAX = 20
RUNNING = ExitStack()


def warm(brokers: Brokers) -> None:
    best, flat = dict.fromkeys(SHAPES, 0.0), 0
    for done in range(WARMING_ROUNDS_MAX):
        rates = {label: brokers.measure(replace(shape, seconds=6), False)["ops_per_s"] for label, shape in SHAPES.items()}
        brokers.measure(Shape(1024, seconds=3), True)
        print(f"warming Kafka, round {done + 1}: {rates}", file=sys.stderr, flush=True)
        flat = 0 if any(rates[label] > GAIN * best[label] for label in SHAPES) else flat + 1
        if flat == FLAT_ROUNDS:
            return
        best = {label: max(best[label], rates[label]) for label in SHAPES}
    sys.exit(f"Kafka still gets faster after {WARMING_ROUNDS_MAX} rounds; measure on a quieter machine")


def beside_consumers(shape: Shape) -> dict[str, float]:
    os.sync()
    with Cluster(f"--order --clients {shape.producers + shape.committing_consumers}") as cluster:
        cluster.start_nodes()
        names = [f"consumer-{number}" for number in range(shape.committing_consumers)]
        for client, name in enumerate(names, shape.producers):
            cluster.start(name, f"committing_consumer ../client-{client} {name} 10")
        eventually("the consumers follow", lambda: all("ready" in cluster.log(name) for name in names))
        load = f"{shape.flags()} --pipeline {shape.in_flight} --for {shape.seconds}s"
        report = json.loads(cluster.run(f"twostep bench --cluster client-0 --json {load}").splitlines()[-1])
        assert report["busy"] == 0, report
        assert all(cluster.processes[name].poll() is None and "committed" in cluster.log(name) for name in names)
        return report["follower"]


def ours(shape: Shape, flags: str = "") -> dict[str, float]:
    if shape.committing_consumers:
        return beside_consumers(shape)
    rate = f"--rate {shape.rate * shape.producers}" if shape.rate else ""
    compression = "--compression" if shape.compresses else ""
    report = loads.report(f"bench {shape.flags()} --pipeline {shape.in_flight} {compression} {rate} --for {shape.seconds}s {flags}")
    assert report["busy"] == 0, report
    return report["follower"]


def one_round(brokers: Brokers) -> Rows:
    reports = {}
    for label, shape in SHAPES.items():
        reports[f"twostep; {label}"] = ours(shape)
        if label == MANY_CLIENTS:
            reports[f"{WITH_MACS}; {label}"] = ours(shape, "--mode fab --macs")
        reports[f"Kafka; {label}"] = brokers.measure(shape, False)
        reports[f"Kafka, flushed; {label}"] = brokers.measure(shape, True)
    return {label: loads.speed_of(report) for label, report in reports.items()}


@functools.cache
def warm_brokers() -> Brokers:
    """They serve all rounds, and end with `RUNNING`."""
    brokers = RUNNING.enter_context(running())
    warm(brokers)
    return brokers


def figures() -> Rows:
    return one_round(warm_brokers())


def summary(page: str) -> str:
    """The medians of the headline figures, with a column for each system."""
    rows = read(page, "kafka")

    def line(label: str, column: int) -> str:
        cells = (number(rows[f"{system}; {label}"][column][0]) for system in ("twostep", "Kafka", "Kafka, flushed"))
        return f"| {label} | {COLUMNS[column]} | {' | '.join(cells)} |"

    head = ["| load | figure | twostep, synced | Kafka, not flushed | Kafka, flushed |", "|---" * 5 + "|"]
    return "\n".join([*head, *(line(label, column) for label, column in HEADLINES.items())])
