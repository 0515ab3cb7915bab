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


def fill(cluster: Cluster, size: float) -> None:
    """Orders this many more bytes, and a snapshot that covers them."""
    while size > 0:
        size -= bench(cluster, f"{LARGE} --for 1s")["operations"] * 4096
    decree = int(cluster.run("twostep cluster snapshot --cluster admin-0"))
    sealed = cluster.path / f"node-{NODE}/snapshots/snapshot-{decree:020}.chunks"
    eventually("the node has the snapshot", sealed.exists)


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


def repair(cluster: Cluster, load: str) -> tuple[float, int, list[dict[str, Any]]]:
    """Returns bytes a second, the most memory, and the reports of the load meanwhile."""
    restart(cluster, "order")
    eventually("the repair begins", lambda: figure(cluster, "repaired_bytes"))
    begun, marks, loads = time.monotonic(), [(0.0, figure(cluster, "repaired_bytes"))], []
    memory = heap_mib(cluster)
    while True:
        report = bench(cluster, load)
        memory = max(memory, heap_mib(cluster))
        if loads and not figure(cluster, "lacking"):
            return (marks[-1][1] - marks[0][1]) / marks[-1][0], memory, loads
        marks.append((time.monotonic() - begun, figure(cluster, "repaired_bytes")))
        loads.append(report)


class Measure(unittest.TestCase):
    def test_repair(self) -> None:
        with keeping_all() as cluster:
            load = f"--rate {round(bench(cluster, '--for 2s')['ops_per_s'] / 2)} --for 1s"
            fill(cluster, 200e6)
            small = repair(cluster, load)[1]
            fill(cluster, 1800e6)
            last, size = status(cluster)["executed"], 2e9
            rates, latencies, tails, served, memories = [], [], [], [], []
            for _ in range(PAIRS):
                alone = [bench(cluster, load) for _ in range(3)]
                rate, memory, loads = repair(cluster, load)
                begun = time.monotonic()
                follower = quietly(cluster, f"{FOLLOW} client-0 --from 1 --until {last}")
                while follower.poll() is None:
                    bench(cluster, load)
                rates.append(rate / (size / (time.monotonic() - begun)))
                for ratios, name in (latencies, "p50_us"), (tails, "p99_us"), (served, "ops_per_s"):
                    ratios.append(statistics.median(one[name] for one in loads) / statistics.median(one[name] for one in alone))
                memories.append(memory)
                print(f"{load}: {rate / 1e6:.0f} MB/s, {rates[-1]:.2f} of a follower, p50 {latencies[-1]:.2f}", flush=True)
            for name, ratios in ("rate", rates), ("p50", latencies), ("p99", tails), ("calls", served):
                print(name, summary(ratios))
            print(f"memory: {small} MiB for 200 MB, {statistics.median(memories)} MiB for 2 GB")

    def test_start(self) -> None:
        with keeping_all() as short, keeping_all() as long:
            for cluster, size in (short, 200e6), (long, 2000e6):
                fill(cluster, size)
                # Journals reach back to the last but one snapshot.
                for _ in range(2):
                    fill(cluster, 1)
            times = [(restart(short), restart(long)) for _ in range(PAIRS)]
            print(f"start, last {times[-1]}, with ten times the history:", summary([two / one for one, two in times]))

    def test_scrub(self) -> None:
        with keeping_all() as cluster:
            fill(cluster, 200e6)
            pid, shares = cluster.processes[f"node-{NODE}"].pid, []
            for _ in range(PAIRS):
                before = cpu_s(pid, "upkeep"), cpu_s(pid)
                bench(cluster, "--for 2s")
                shares.append(100 * (cpu_s(pid, "upkeep") - before[0]) / (cpu_s(pid) - before[1]))
            print("percent of a node's CPU at the peak, for all upkeep:", summary(shares))
