"""Ordering nodes stay within a budget of 256 MiB, and nothing of them grows in a long run. `.ci/long memory` runs this."""

import argparse
import json
import re
import shutil
import statistics
import subprocess
import time
from pathlib import Path
from typing import Any

from support import Cluster, eventually

BUDGET_MIB = 256
NODES = range(4)
# From the third quarter of the soak to the fourth, a mean may rise by this share and this amount: snapshots and retention come in waves.
NOISE_SHARE, NOISE_AMOUNT = 0.02, 1


def status(cluster: Cluster, node: int) -> dict[str, Any]:
    return eventually("the node answers", lambda: cluster.control(node, request="status").get("status"))


def process(cluster: Cluster, node: int) -> Path:
    return Path(f"/proc/{cluster.processes[f'node-{node}'].pid}")


def mib(cluster: Cluster, node: int, field: str) -> float:
    return int((process(cluster, node) / "status").read_text().split(f"{field}:")[1].split()[0]) / 1024


def append(cluster: Cluster, *loads: str, way: str = "--producers 1") -> None:
    """Runs the loads side by side, each as another client with a follower."""
    for client, flags in enumerate(loads):
        cluster.start(f"load-{client}", f"twostep bench --json --cluster ../client-{client} {way} {flags}")
    for client in range(len(loads)):
        assert cluster.processes[f"load-{client}"].wait(120) == 0
        report = json.loads(cluster.log(f"load-{client}").splitlines()[-1])
        assert report["operations"] > 0 and report["busy"] == report["unknown"] == 0, report


def is_repaired(counters: dict[str, int]) -> bool:
    return counters.get("storage.repaired", 0) > 0 and counters["storage.lacking"] == 0


def budget() -> None:
    with Cluster("--order --clients 3") as cluster:

        def check(what: str) -> None:
            peaks = [round(mib(cluster, node, "VmHWM")) for node in NODES]
            print(f"{what}: at most {peaks} MiB", flush=True)
            assert max(peaks) <= BUDGET_MIB

        for node in NODES:
            cluster.configure(node, "memory_bytes", f"{BUDGET_MIB}MiB")
        cluster.start_nodes()
        append(cluster, "--for 10s")
        check("the peak")
        for size in 64, 2_000, 30_000, 250_000:
            for in_flight in 1, 7, 50, 8192:
                append(cluster, f"--op-bytes {size} --pipeline {in_flight} --for 1500ms")
        append(cluster, *(f"--op-bytes {size} --for 8s" for size in (64, 9_000, 250_000)))
        check("mixed sizes")

        cluster.stop("node-3")
        shutil.rmtree(cluster.path / "node-3/order")
        append(cluster, "--op-bytes 100000 --for 4s")
        cluster.start_node(3)
        append(cluster, "--for 10s")
        eventually("the order is repaired", lambda: is_repaired(status(cluster, 3)["counters"]))
        check("a start, a catch-up and a repair")

        append(cluster, "--op-bytes 250000 --for 6s")
        for node in NODES:
            cluster.stop(f"node-{node}")
        cluster.start_nodes()
        append(cluster, "--for 3s")
        check("a start of all nodes")


def shrink_decrees(cluster: Cluster) -> None:
    """Bodies of 4 KiB make thousands of decrees a second. No command makes such a cluster, so all keys join an edited one."""
    file = cluster.path / "small.toml"
    text = (cluster.path / "node-0/cluster.toml").read_text()
    # With such bodies a snapshot holds only 500 kB, and each session that a load leaves behind takes 2 kB.
    for limit, size in ("body_bytes_max", 4096), ("request_bytes_max", 1024), ("sessions_per_client_max", 64):
        text = re.sub(rf"(?m)^{limit} = .*", f"{limit} = {size}", text)
    file.write_text(text)
    folders = [old.parent for old in cluster.path.glob("*/cluster.toml")]
    for folder in folders:
        (folder / "cluster.toml").unlink()
        shutil.rmtree(folder / "journal", ignore_errors=True)
    refusal = subprocess.run(["twostep", "join", folders[0], "--cluster", file], capture_output=True, text=True, timeout=60).stderr
    old_id, new_id = re.findall(r"[0-9a-f]{64}", refusal)
    file.write_text(text.replace(old_id, new_id))
    for folder in folders:
        cluster.run(f"twostep join {folder.name} --cluster {file.name}")


def holdings(cluster: Cluster, node: int) -> dict[str, float]:
    return {
        "MiB of memory": mib(cluster, node, "RssAnon"),
        "descriptors": len(list((process(cluster, node) / "fd").iterdir())),
        "threads": len(list((process(cluster, node) / "task").iterdir())),
        "files": len(list((cluster.path / f"node-{node}").rglob("*"))),
    }


def soak(decrees: int) -> None:
    with Cluster("--order --clients 3") as cluster:
        shrink_decrees(cluster)
        cluster.start_nodes()
        cluster.run("twostep cluster set retention=256MiB --cluster admin-0 --yes")
        quarters: list[list[list[dict[str, float]]]] = [[], [], [], []]
        while (done := status(cluster, 0)["executed"]) < decrees:
            # This one is killed, and the others say goodbye. It begins on disk, where the retention cannot overtake it.
            reading = f"twostep client follow --cluster client-2 --from {max(1, done - 30_000)}".split()
            with subprocess.Popen(reading, cwd=cluster.path, stdout=subprocess.DEVNULL) as follower:
                time.sleep(0.3)
                follower.kill()
            assert follower.returncode < 0
            append(cluster, "--pipeline 1 --for 100ms")
            append(cluster, "--op-bytes 400 --for 8s", way="--order")
            assert "the state is too large" not in cluster.log("node-0")
            quarters[4 * done // decrees].append([holdings(cluster, node) for node in NODES])
            print(done, quarters[4 * done // decrees][-1][1], flush=True)
    risen = []
    for node in NODES:
        for what in quarters[0][0][node]:
            means = [round(statistics.mean(sample[node][what] for sample in quarter), 1) for quarter in quarters]
            print(f"node {node}, {what} in each quarter: {means}")
            if means[3] > means[2] * (1 + NOISE_SHARE) + NOISE_AMOUNT:
                risen.append((node, what))
    assert not risen, risen


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=["budget", "soak"])
    parser.add_argument("--decrees", type=int, default=2_000_000)
    args = parser.parse_args()
    if args.check == "budget":
        budget()
    else:
        soak(args.decrees)
