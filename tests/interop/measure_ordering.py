"""Figures for bench/measurements.md: `tests/interop/run measure_ordering`. It needs `ab` of Apache."""

import base64
import http.client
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

    def test_idle_followers(self) -> None:
        with keeping_all() as cluster:
            bench(cluster, "--keep-keys --keys 20000 --op-bytes 200 --for 100ms")
            nodes = [cluster.processes[f"node-{node}"].pid for node in range(4)]

            def cores(commands: list[str]) -> float:
                idle = [quietly(cluster, command) for command in commands]
                time.sleep(4)
                before = sum(map(cpu_s, nodes))
                time.sleep(6)
                spent = sum(map(cpu_s, nodes)) - before
                for process in idle:
                    self.assertIsNone(process.poll())
                    process.kill()
                    process.wait()
                return 100 * spent / 6

            loads = [[], ["twostep watch bench/ --cluster client-0"], [f"{FOLLOW} client-0"] * 64]
            rounds = [[cores(commands) for commands in loads] for _ in range(PAIRS)]
            for place, name in (1, "a watch"), (2, "64 followers"):
                print(f"% of a core that {name} adds:", summary([one[place] - one[0] for one in rounds]))

    def test_lone_operation(self) -> None:
        with keeping_all() as cluster:
            cluster.start_gateway()
            producer, replica = (http.client.HTTPConnection("127.0.0.1", cluster.http_port) for _ in range(2))
            replica.request("GET", "/order")
            stream, lags = replica.getresponse(), []
            for _ in range(100):
                time.sleep(0.2)
                producer.request("POST", "/order", b"x" * 512)
                producer.getresponse().read()
                answered = time.monotonic()
                stream.readline()
                lags.append(1000 * (time.monotonic() - answered))
            producer.close()
            replica.close()
            print("ms from the producer's answer to the replica:", summary(lags))

    def test_batches(self) -> None:
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            line = json.dumps({"operation_base64": base64.b64encode(b"x" * 512).decode()})
            (cluster.path / "body").write_text(f"{line}\n" * 256)
            ratios = []
            for _ in range(PAIRS):
                posted = cluster.run(f"ab -q -k -l -c 32 -n 1000 -p body {cluster.url}/order/batch")
                self.assertNotIn("Non-2xx", posted)
                rate = 256 * float(re.findall(r"Requests per second: +(\S+)", posted)[0])
                ratios.append(rate / bench(cluster, "--unchecked --op-bytes 512 --clients 128 --pipeline 64 --for 2s")["ops_per_s"])
            print(f"batches, last {rate:.0f}/s, to the native client:", summary(ratios))

    def test_appends(self) -> None:
        with keeping_all() as cluster:
            cluster.start_gateway()
            (cluster.path / "body").write_bytes(b"x" * 64)
            ratios = []
            for _ in range(PAIRS):
                posted = cluster.run(f"ab -q -k -l -c 64 -n 20000 -p body {cluster.url}/order")
                self.assertNotIn("Non-2xx", posted)
                posts = float(re.findall(r"Requests per second: +(\S+)", posted)[0])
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
