"""The loads that `twostep bench` and `dev` make on a cluster of their own."""

import json
import os
import re
import subprocess
from typing import Any

from tables import Rows

# Snapshots come so often that even a short run lasts through several.
SHORT = "--durability sync --snapshot-every 256"


def report(command: str) -> dict[str, Any]:
    # The disk still frees the files of the run before, which would delay the syncs of this one.
    os.sync()
    output = subprocess.check_output(f"twostep {command} --json".split(), text=True, timeout=1200)
    return json.loads(output.splitlines()[-1])


def speed_of(load: dict[str, float]) -> dict[str, float]:
    return {"a second": load["ops_per_s"], "p50, ms": load["p50_us"] / 1000, "p99, ms": load["p99_us"] / 1000}


def bench(flags: str) -> dict[str, float]:
    whole = report(f"bench {flags}")
    return {
        **speed_of(whole.get("follower", whole)),
        "CPU for each, µs": whole["cpu_us_per_op"],
        "busy": whole["busy"],
        "snapshots": whole["snapshots"],
    }


def appends() -> Rows:
    """`kafka.py` measures the heavier loads of producers."""
    return {"512 bytes, 1,000 a second": bench("--producers 1 --snapshot-every 256 --rate 1000 --for 6s")}


def main() -> Rows:
    return {
        "the standard load, puts of 512 bytes on a million keys: one client, 1,024 in flight": bench("--standard --for 80s"),
        "100 clients, each with one call of 64 bytes": bench("--durability sync --identities 100 --snapshot-every 256 --for 15s"),
    }


def others() -> Rows:
    rows = ["--clients 1 --pipeline 1", "--rate 15000", "--rate 30000", "", "--clients 128 --pipeline 64", "--encryption on"]
    return {f"`{flags}`" if flags else "none": bench(f"{SHORT} --signed --op-bytes 512 --for 8s {flags}") for flags in rows}


def modes() -> Rows:
    rows = {}
    for flags, nodes in ("--signed", 4), ("", 4), ("--signed --f 2", 9), ("--mode fab", 6), ("--mode crash", 3):
        loaded = bench(f"{SHORT} --for 6s {flags}")
        lone = bench(f"{SHORT} --for 3s --clients 1 --pipeline 1 {flags}")
        figures = {name: loaded[name] for name in ("a second", "p99, ms", "CPU for each, µs")}
        rows[f"`{flags}`" if flags else "none: a trusted client"] = {"nodes": nodes, **figures, "lone call, p50, ms": lone["p50, ms"]}
    return rows


def faults() -> Rows:
    killed = report("dev --durability sync --signed --rate 1000 --kill-leader-at 1s --for 3s")
    laggard = report("bench --durability sync --signed --laggard --missed 200000 --for 1s")["laggard"]
    return {
        "ms for which calls pause when the leader is killed": {"result": killed["longest_pause_us"] / 1000},
        "s in which a learner catches up that missed 200,000 operations or more": {"result": laggard["caught_up_s"]},
        "% of its throughput that the cluster keeps meanwhile": {"result": 100 * laggard["share"]},
    }


def growth() -> Rows:
    columns = {
        "restart_s": "start after a kill, s",
        "change_pause_ms": "pause at a change, ms",
        "replace_s": "replacing a node under half the peak load, s",
        "resident_mb": "most memory of a node meanwhile, MB",
    }
    rows = report("bench --growth --for 1s")["state"]
    return {f"{row['state_mb']:.0f} MB": {name: row[key] for key, name in columns.items()} for row in rows}


def cores() -> Rows:
    output = subprocess.check_output(["fed_node", "1"], text=True, timeout=600)
    return {count: {"calls a second": float(rate)} for count, rate in re.findall(r"(\d+) cores: (\d+) calls", output)}
