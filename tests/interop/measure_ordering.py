"""Figures for bench/measurements.md: `tests/interop/run measure_ordering`. It needs `ab` of Apache."""

import json
import os
import re
import statistics
import subprocess
import time
import unittest
from pathlib import Path
from typing import Any

from support import Cluster, eventually, free_port, get

PAIRS = 10
FOLLOW = "twostep client follow --cluster"


def bench(cluster: Cluster, flags: str) -> dict[str, Any]:
    output = cluster.run(f"twostep bench --cluster client-0 --signed --json {flags}")
    return json.loads(output.splitlines()[-1])


def cpu_s(pid: int, name: str = "") -> float:
    threads = [one for one in Path(f"/proc/{pid}/task").iterdir() if name in (one / "comm").read_text()]
    return sum(int((one / "schedstat").read_text().split()[0]) for one in threads) / 1e9


def summary(ratios: list[float]) -> str:
    return f"median {statistics.median(ratios):.3f}, from {min(ratios):.2f} to {max(ratios):.2f}"


def keeping_all() -> Cluster:
    cluster = Cluster()
    for node in range(4):
        cluster.configure(node, "order_bytes", 0)
    cluster.start_nodes()
    return cluster


def quietly(cluster: Cluster, command: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command.split(), cwd=cluster.path, stdout=subprocess.DEVNULL)


class Measure(unittest.TestCase):
    def test_history(self) -> None:
        with keeping_all() as cluster:
            operations = 0
            for lasting in "2s", "8s":
                load = bench(cluster, f"--for {lasting}")
                operations += load["operations"]
                last = cluster.status(0)["status"]["executed"]
                begun = time.monotonic()
                follower = quietly(cluster, f"{FOLLOW} client-0 --from 1 --until {last}")
                _, status, usage = os.wait4(follower.pid, 0)
                follower.returncode, rate = status, operations / (time.monotonic() - begun)
                self.assertEqual(status, 0)
                print(f"peak {load['ops_per_s']:.0f}/s; read {operations} at {rate:.0f}/s in {usage.ru_maxrss >> 10} MiB")

    def test_followers(self) -> None:
        with keeping_all() as cluster:
            leader = cluster.processes["node-0"].pid

            def cost(count: int) -> float:
                followers = [quietly(cluster, f"{FOLLOW} client-0") for _ in range(count)]
                time.sleep(0.5)
                before = cpu_s(leader)
                operations = bench(cluster, "--rate 20000 --for 2s")["operations"]
                spent = cpu_s(leader) - before
                for follower in followers:
                    self.assertIsNone(follower.poll())
                    follower.kill()
                    follower.wait()
                return spent / operations

            pairs = [{count: cost(count) for count in [0, 16][::way]} for way in [1, -1] * (PAIRS // 2)]
            print("the leader's CPU with 16 followers:", summary([one[16] / one[0] for one in pairs]))
            # Followers on the same cores make batches larger, which hides their cost.
            nodes = [cluster.processes[f"node-{node}"].pid for node in range(4)]
            print("share of the thread that serves them:", [f"{cpu_s(pid, 'followers') / cpu_s(pid):.1%}" for pid in nodes])

    def test_appends(self) -> None:
        with keeping_all() as cluster:
            cluster.start_gateway()
            (cluster.path / "body").write_bytes(b"x" * 64)
            ratios = []
            for _ in range(PAIRS):
                http = cluster.run(f"ab -q -k -l -c 64 -n 20000 -p body {cluster.url}/order")
                self.assertNotIn("Non-2xx", http)
                posts = float(re.findall(r"Requests per second: +(\S+)", http)[0])
                redis = cluster.run(f"redis-benchmark -p {cluster.redis_port} -c 64 -d 64 -t set -n 20000 --csv")
                ratios.append(posts / float(redis.splitlines()[1].split('"')[3]))
            print(f"POST /order, last {posts:.0f}/s, to SET:", summary(ratios))

    def test_proof(self) -> None:
        with keeping_all() as cluster:
            bench(cluster, "--for 2s")
            for window in 512, 1024:
                cluster.run(f"twostep cluster set window={window} --cluster admin-0 --yes")
                bench(cluster, "--for 2s")
            cluster.run(f"{FOLLOW} client-0 --proof proof")
            name = re.findall(r"^cluster (\S+)", cluster.run("twostep cluster show --cluster admin-0"), re.MULTILINE)[0]
            proven = json.loads(cluster.run(f"twostep check proof --id {name} --json"))
            print(f"{proven}: {proven['operations'] / proven['seconds']:.0f}/s")

    def test_new_mirror(self) -> None:
        with keeping_all() as cluster:
            keys = "--keep-keys --keys 600000 --op-bytes 512"
            half = round(bench(cluster, f"{keys} --for 3s")["ops_per_s"] / 2)
            cluster.start("load", f"twostep bench --cluster ../client-0 --signed {keys} --rate {half} --for 120s")
            eventually("the keys are filled", lambda: "ops/s" in cluster.log("load"))
            port, begun = free_port(), time.monotonic()
            cluster.start("mirror", f"twostep mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{port}")
            eventually("the mirror is current", lambda: get(port, "/readyz")[0] == 200)
            self.assertIsNone(cluster.processes["load"].poll())
            print(f"under {half}/s, current after {time.monotonic() - begun:.1f} s: {get(port, '/status')[1]}")
