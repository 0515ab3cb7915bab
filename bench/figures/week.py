"""What a long order costs: repair, backups, a restore and many readers. It needs 40 GB of disk."""

import json
import os
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from lasting import NODE, figure, heap_mib, restart
from ordering import bench
from support import Cluster, eventually
from tables import Rows

OPERATION_BYTES = 512
LOAD = f"--producers 1 --op-bytes {OPERATION_BYTES}"
SIZES = {"400 MB": 400e6, "4 GB": 4000e6}
READERS = 32
READING_S = 8


class Cost(NamedTuple):
    seconds: float
    read_bytes: int
    written_bytes: int
    mib: float


def own_io() -> tuple[int, int]:
    """The kernel adds the figures of a child to those of the process that has waited for it."""
    words = Path("/proc/self/io").read_text().split()
    return int(words[1]), int(words[3])


def cost(cluster: Cluster, command: str) -> Cost:
    read_before, written_before = own_io()
    begun = time.monotonic()
    process = subprocess.Popen(command.split(), cwd=cluster.path, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    _, process.returncode, usage = os.wait4(process.pid, 0)
    assert process.returncode == 0, command
    read, written = own_io()
    return Cost(time.monotonic() - begun, read - read_before, written - written_before, usage.ru_maxrss / 1024)


def order_bytes(directory: Path) -> int:
    return sum(path.stat().st_size for path in (directory / "order").iterdir())


def fill(cluster: Cluster, size: float) -> None:
    """Appends until a node's order has this size."""
    while order_bytes(cluster.path / "node-0") < size:
        bench(cluster, f"{LOAD} --for 500ms")


def snapshot(cluster: Cluster) -> str:
    return cluster.run("twostep cluster snapshot --cluster admin-0").strip()


def watch_repair(cluster: Cluster) -> tuple[float, int]:
    """Returns MB a second, and the node's peak MiB."""
    restart(cluster, "order")
    eventually("the repair begins", lambda: figure(cluster, "repaired_bytes"))
    begun = time.monotonic()
    first = figure(cluster, "repaired_bytes")
    mib = 0
    while figure(cluster, "lacking"):
        mib = max(mib, heap_mib(cluster))
        time.sleep(0.05)
    return (figure(cluster, "repaired_bytes") - first) / 1e6 / (time.monotonic() - begun), mib


def repair(cluster: Cluster, load: str | None) -> tuple[float, int, list[dict[str, Any]]]:
    """The same, and the reports of the load meanwhile."""
    # A start would save the decrees of the journal again.
    snapshot(cluster)
    snapshot(cluster)
    reports = []
    with ThreadPoolExecutor() as threads:
        watched = threads.submit(watch_repair, cluster)
        while load and not watched.done():
            reports.append(bench(cluster, f"{load} --for 4s"))
        return *watched.result(), reports


def repairs(cluster: Cluster, half_peak: str) -> dict[str, float]:
    idle, mib, _ = repair(cluster, None)
    light, _, _ = repair(cluster, "--producers 1 --op-bytes 100 --rate 100")
    alone = [bench(cluster, f"{half_peak} --for 1s") for _ in range(3)]
    loaded, _, during = repair(cluster, half_peak)
    return {
        "MB a second that an idle cluster repairs": idle,
        "MiB of memory of the node meanwhile": mib,
        "MB a second under 100 small appends a second": light,
        "MB a second at half the peak": loaded,
        "ms of the clients' p99 at half the peak": statistics.median(one["p99_us"] for one in alone) / 1000,
        "the same during the repair": statistics.median(one["p99_us"] for one in during) / 1000,
    }


def backups(cluster: Cluster) -> dict[str, float]:
    whole = cost(cluster, f"twostep backup first --dir node-0 --decree {snapshot(cluster)}")
    size = order_bytes(cluster.path / "first")
    fill(cluster, order_bytes(cluster.path / "node-0") + 50e6)
    increment = cost(cluster, f"twostep backup second --previous first --dir node-0 --decree {snapshot(cluster)}")
    new = order_bytes(cluster.path / "second") - size
    restore = cost(cluster, "twostep restore first --dir restored")
    for name in "first", "second", "restored":
        shutil.rmtree(cluster.path / name)
    return {
        "MB a second of a full backup": size / 1e6 / whole.seconds,
        "how many times an increment reads what is new": increment.read_bytes / new,
        "MiB of memory of that increment": increment.mib,
        "MB a second of a restore": size / 1e6 / restore.seconds,
        "how many times it reads the order": restore.read_bytes / size,
        "how many times it writes the order": restore.written_bytes / size,
        "MiB of memory of that restore": restore.mib,
    }


def streamed_mb_per_s(cluster: Cluster, readers: int) -> float:
    """The readers begin at even distances within the order."""
    newest = cluster.control(NODE, request="status")["status"]["executed"]
    begun = time.monotonic()
    processes = []
    for reader in range(readers):
        url = f"{cluster.url}/order?from={1 + newest * reader // readers}&until=newest"
        command = ["curl", "--noproxy", "*", "-s", "-m", str(READING_S), "-o", os.devnull, "-w", "%{size_download}", url]
        processes.append(subprocess.Popen(command, stdout=subprocess.PIPE))
    return sum(json.loads(one.communicate()[0]) for one in processes) / 1e6 / (time.monotonic() - begun)


def figures() -> Rows:
    rows: Rows = {}
    for column, size in SIZES.items():
        with Cluster("--order") as cluster:
            cluster.start_nodes()
            cluster.run("twostep cluster set retention=10GB --yes --cluster admin-0")
            half_peak = f"{LOAD} --rate {round(bench(cluster, f'{LOAD} --for 2s')['ops_per_s'] / 2)}"
            fill(cluster, size)
            cluster.start("gateway", f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{cluster.http_port}")
            found = backups(cluster)
            found["MB a second that a gateway streams from the history"] = streamed_mb_per_s(cluster, 1)
            found[f"the same to {READERS} readers at different places"] = streamed_mb_per_s(cluster, READERS)
            for label, result in (found | repairs(cluster, half_peak)).items():
                rows.setdefault(label, {})[column] = result
    return rows
