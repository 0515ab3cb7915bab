"""The upkeep of the order: scrub and starts. It needs 20 GB of disk."""

import shutil
import time
from pathlib import Path
from typing import Any

from ordering import bench, cpu_s, keeping_all
from support import Cluster, eventually
from tables import Rows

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


def settle(cluster: Cluster) -> None:
    """Journals reach back to the last but one snapshot."""
    for _ in range(3):
        fill(cluster, 1, "--rate 5000")


def figures() -> Rows:
    with keeping_all() as cluster:
        size = fill(cluster, 200e6)
        settle(cluster)
        found = {"s until a node with about 300 MB of order answers after a start": restart(cluster)}
        fill(cluster, 2000e6 - size)
        settle(cluster)
        found["the same with 2 GB"] = restart(cluster)
        pid = cluster.processes[f"node-{NODE}"].pid
        upkeep, whole = cpu_s(pid, "upkeep"), cpu_s(pid)
        bench(cluster, "--for 3s")
        share = (cpu_s(pid, "upkeep") - upkeep) / (cpu_s(pid) - whole)
        found["% of a node's CPU at the peak for scrub, retention and the count of copies"] = 100 * share
    return {label: {"result": figure} for label, figure in found.items()}
