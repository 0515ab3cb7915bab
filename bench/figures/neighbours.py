"""What one client costs another: a committing consumer, further producers, and floods."""

import contextlib
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from support import Cluster, eventually
from tables import Rows

IN_FLIGHT = 32_768
ALONE = f"one producer, {IN_FLIGHT:,} appends of 64 bytes in flight"
LIGHT = {"one append at a time": "--pipeline 1", "100 appends a second": "--rate 100", "5 appends a second": "--rate 5"}
GREEDY = "--unchecked --clients 2 --pipeline 2 --misbehave"
FLOODS = {
    "large batches": f"--producers 1 --op-bytes 64 --pipeline {IN_FLIGHT}",
    "tiny bundles": f"{GREEDY} tiny-bundles",
    "bundles of 1 MiB": f"{GREEDY} large-bundles",
}


@contextlib.contextmanager
def running() -> Iterator[Cluster]:
    with Cluster("--state-machine null --clients 4 --allow-misbehaviour") as cluster:
        cluster.start_nodes()
        # The nodes measure their round trips while little is in flight.
        produce(cluster, 1, "--pipeline 1")
        yield cluster


def produce(cluster: Cluster, seconds: float, flags: str, producers: int = 1) -> dict[str, float]:
    load = f"--producers {producers} --op-bytes 64 --for {round(seconds * 1000)}ms {flags}"
    report: dict[str, Any] = json.loads(cluster.run(f"twostep bench --cluster client-0 --json {load}").splitlines()[-1])
    return {"a second": report["ops_per_s"], "p50, ms": report["p50_us"] / 1000, "p99, ms": report["p99_us"] / 1000}


@contextlib.contextmanager
def committing(cluster: Cluster) -> Iterator[None]:
    """A consumer of another client commits once a second."""
    over = threading.Event()

    def commit() -> None:
        cluster.run("twostep consumers set index newest --cluster client-1")

    def repeat() -> None:
        while not over.wait(1):
            commit()

    commit()
    with ThreadPoolExecutor(1) as pool:
        consumer = pool.submit(repeat)
        try:
            yield
        finally:
            over.set()
        consumer.result()


@contextlib.contextmanager
def flooding(cluster: Cluster, flags: str) -> Iterator[None]:
    known = len(cluster.log("flood")) if "flood" in cluster.processes else 0
    cluster.start("flood", f"twostep bench --cluster ../client-1 --for 60s {flags}")
    eventually("the flood has lasted a second", lambda: "ops/s" in cluster.log("flood")[known:])
    yield
    assert cluster.processes["flood"].poll() is None, cluster.log("flood")
    cluster.stop("flood")


def heavy(seconds: float) -> Rows:
    """Each load has a new cluster, because a leader may remember the clients of the load before."""
    rows: Rows = {}
    with running() as cluster:
        rows[ALONE] = produce(cluster, seconds, f"--pipeline {IN_FLIGHT}")
    with running() as cluster, committing(cluster):
        rows["the same beside another client's consumer that commits once a second"] = produce(cluster, seconds, f"--pipeline {IN_FLIGHT}")
    for producers in 2, 4:
        with running() as cluster:
            rows[f"{producers} clients' producers with as much in flight together"] = produce(cluster, seconds, f"--pipeline {IN_FLIGHT // producers}", producers)
    return {name: {**row, "of one producer alone": row["a second"] / rows[ALONE]["a second"]} for name, row in rows.items()}


def light(seconds: float) -> Rows:
    rows: Rows = {}
    for flood, flags in FLOODS.items():
        with running() as cluster, flooding(cluster, flags):
            for load, pace in LIGHT.items():
                rows[f"{load}, beside a flood of {flood}"] = produce(cluster, seconds, pace)
    return rows


def figures() -> Rows:
    return heavy(5) | light(3)
