"""Figures for bench/measurements.md: `tests/interop/run measure_lasting`. It needs 20 GB of disk."""

import shutil
import statistics
import time
import unittest
from pathlib import Path
from typing import Any

from measure_ordering import FOLLOW, PAIRS, bench, cpu_s, keeping_all, quietly, summary
from support import Cluster, eventually

LARGE = "--op-bytes 4096"
NODE = 3


def status(cluster: Cluster) -> dict[str, Any]:
    return eventually("the node answers", lambda: cluster.control(NODE, request="status").get("status"))


def figure(cluster: Cluster, name: str) -> int:
    return status(cluster)["counters"].get(f"storage.{name}", 0)


def fill(cluster: Cluster, size: float, flags: str = "") -> float:
    """Orders at least this many more bytes, and a snapshot that covers them. Returns how many."""
    ordered = 0.0
    while ordered < size:
        ordered += bench(cluster, f"{LARGE} --for 1s {flags}")["operations"] * 4096
    decree = int(cluster.run("twostep cluster snapshot --cluster admin-0"))
    sealed = cluster.path / f"node-{NODE}/snapshots/snapshot-{decree:020}.chunks"
    eventually("the node has the snapshot", sealed.exists)
    return ordered


def heap_mib(cluster: Cluster) -> int:
    lines = Path(f"/proc/{cluster.processes[f'node-{NODE}'].pid}/status").read_text()
    return int(lines.split("RssAnon:")[1].split()[0]) >> 10


def restart(cluster: Cluster, *lost: str) -> float:
    """Returns the seconds until the node answers."""
    cluster.terminate(f"node-{NODE}")
    for name in lost:
        shutil.rmtree(cluster.path / f"node-{NODE}" / name)
    begun = time.monotonic()
    cluster.start_node(NODE)
    status(cluster)
    return time.monotonic() - begun


def repair(cluster: Cluster, load: str) -> tuple[float, list[dict[str, Any]]]:
    """Returns bytes a second, and the reports of the load meanwhile."""
    restart(cluster, "order")
    eventually("the repair begins", lambda: figure(cluster, "repaired_bytes"))
    begun, marks = time.monotonic(), [(0.0, figure(cluster, "repaired_bytes"))]
    loads: list[dict[str, Any]] = []
    while True:
        report = bench(cluster, load)
        if loads and not figure(cluster, "lacking"):
            return (marks[-1][1] - marks[0][1]) / marks[-1][0], loads
        marks.append((time.monotonic() - begun, figure(cluster, "repaired_bytes")))
        loads.append(report)


def memory_of_repair(cluster: Cluster) -> int:
    """The MiB that the node gains. There is no load, which would fill its caches."""
    restart(cluster, "order")
    most = before = heap_mib(cluster)
    while figure(cluster, "lacking") or not figure(cluster, "repaired"):
        most = max(most, heap_mib(cluster))
        time.sleep(0.05)
    return most - before


def repair_figures() -> dict[str, float]:
    """Of a cluster of its own, because the load lets the order grow."""
    with keeping_all() as cluster:
        load = f"--rate {round(bench(cluster, '--for 1s')['ops_per_s'] / 2)} --for 1s"
        first = status(cluster)["executed"]
        size = fill(cluster, 300e6)
        last = status(cluster)["executed"]
        fill(cluster, 2000e6 - size)
        alone = [bench(cluster, load) for _ in range(3)]
        rate, loads = repair(cluster, load)
        alone += [bench(cluster, load) for _ in range(3)]
        beside = quietly(cluster, f"twostep bench --cluster client-0 --signed {load.replace('1s', '10m')}")
        begun = time.monotonic()
        quietly(cluster, f"{FOLLOW} client-0 --from {first} --until {last}").wait()
        figures = {"MB/s": rate / 1e6, "of a follower": rate / (size / (time.monotonic() - begun))}
        beside.kill()
        beside.wait()
        for name in "p50_us", "p99_us", "ops_per_s":
            figures[name] = statistics.median(one[name] for one in loads) / statistics.median(one[name] for one in alone)
        print(load, {name: round(figure, 2) for name, figure in figures.items()}, flush=True)
        return figures


class Measure(unittest.TestCase):
    def test_repair(self) -> None:
        runs = [repair_figures() for _ in range(PAIRS)]
        for name in runs[0]:
            print(name, summary([run[name] for run in runs]))

    def test_history(self) -> None:
        with keeping_all() as short, keeping_all() as long:
            for cluster, size in (short, 200e6), (long, 2000e6):
                fill(cluster, size)
                # Journals reach back to the last but one snapshot.
                for _ in range(3):
                    fill(cluster, 1, "--rate 20000")
            times = [(restart(short), restart(long)) for _ in range(PAIRS)]
            print(f"start, last {times[-1]}, with ten times the history:", summary([two / one for one, two in times]))
            print("MiB during a repair:", [(memory_of_repair(short), memory_of_repair(long)) for _ in range(2)])

    def test_scrub(self) -> None:
        with keeping_all() as cluster:
            fill(cluster, 200e6)
            pid, shares = cluster.processes[f"node-{NODE}"].pid, []
            for _ in range(PAIRS):
                before = cpu_s(pid, "upkeep"), cpu_s(pid)
                bench(cluster, "--for 2s")
                shares.append(100 * (cpu_s(pid, "upkeep") - before[0]) / (cpu_s(pid) - before[1]))
            print("percent of a node's CPU at the peak, for all upkeep:", summary(shares))
