"""Bounds on real times and rates, for an idle machine: `tests/interop/run measure_speeds`.

The tests check the same behaviour without these bounds, because a busy machine can miss each one.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Iterator
from typing import Any

from redis_support import CHANGE_COLLECTIONS, Connection
from support import PATIENCE_S, ROOT, Cluster, eventually, get

# The least part of its throughput that a good client keeps beside a greedy one.
PART = 1 / 3
# The median of its lone calls stays below this, or below three times that without the greedy client.
LONE_US = 10_000
ROUNDS = 5


def twostep(arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["twostep", *arguments.split()], capture_output=True, text=True, timeout=3 * PATIENCE_S)


def last_line(output: str) -> dict[str, Any]:
    return json.loads(output.splitlines()[-1])


def bench(cluster: Cluster, load: str) -> dict[str, Any]:
    return last_line(cluster.run(f"twostep bench --cluster client-0 --json {load}"))


def speed(cluster: Cluster) -> tuple[float, float]:
    """The calls per second under load, and the median time of a lone call in microseconds."""
    return bench(cluster, "--for 1s")["ops_per_s"], bench(cluster, "--for 1s --clients 1 --pipeline 1")["p50_us"]


def is_fair(cluster: Cluster, strategy: str) -> bool:
    regency = cluster.status(1)["status"]["regency"]
    alone, lone_alone_us = speed(cluster)
    known = len(cluster.log(strategy)) if strategy in cluster.processes else 0
    cluster.start(strategy, f"twostep bench --cluster ../client-1 --for 60s --clients 2 --pipeline 2 --misbehave {strategy}")
    eventually("it has been greedy for a second", lambda: "ops/s" in cluster.log(strategy)[known:])
    beside, lone_us = speed(cluster)
    assert cluster.processes[strategy].poll() is None, cluster.log(strategy)
    cluster.stop(strategy)
    print(f"{strategy}: {beside:.0f} of {alone:.0f} calls a second; a lone call takes {lone_us} µs")
    is_quick = lone_us < max(LONE_US, lone_alone_us / PART)
    return beside >= PART * alone and is_quick and cluster.status(1)["status"]["regency"] == regency


def wait_journals(cluster: Cluster, nodes: range, state: str) -> None:
    eventually(f"the journals are {state}", lambda: all(cluster.status(node)["status"]["journal"]["state"] == state for node in nodes))


class Speeds(unittest.TestCase):
    @contextlib.contextmanager
    def within(self, seconds: float, what: str) -> Iterator[None]:
        begun = time.monotonic()
        yield
        took = time.monotonic() - begun
        print(f"{what} after {took:.2f} s, of {seconds} allowed")
        self.assertLess(took, seconds, what)

    def running(self, flags: str = "", nodes: int = 4) -> Cluster:
        cluster = self.enterContext(Cluster(flags))
        cluster.start_nodes(range(nodes))
        return cluster

    def test_a_good_client_keeps_its_share_beside_any_greedy_one(self) -> None:
        cluster = self.running("--mode fab --allow-misbehaviour --clients 2", 6)
        table = (ROOT / "tests/sim/src/byzantine/greedy.rs").read_text()
        strategies = re.findall(r"^//! \| `([a-z-]+)` \|", table, re.MULTILINE)
        self.assertIn("tiny-bundles", strategies)
        for strategy in strategies:
            self.assertTrue(any(is_fair(cluster, strategy) for _ in range(ROUNDS)), f"{strategy} is never fair")

    def test_an_open_loop_keeps_its_rate(self) -> None:
        cluster = self.running()
        self.assertIn(bench(cluster, "--rate 500 --for 2s")["operations"], range(900, 1002))
        lines = cluster.run("twostep bench --cluster client-0 --rate 500 --for 2s")
        (first_second,) = re.findall(r"^ *1 s +(\d+) ops/s", lines, re.MULTILINE)
        self.assertIn(int(first_second), range(300, 701))

    def test_nodes_refuse_more_than_a_thousand_messages_of_a_flood(self) -> None:
        for strategy in "flooder", "regency-flooder":
            verdict = last_line(twostep(f"dev --json --for 4s --rate 1000 --misbehave {strategy}@3").stdout)
            self.assertGreater(min(cost["refused"] for cost in verdict["costs"] if cost["node"] != 3), 1000)

    def test_ctrl_c_ends_dev_soon(self) -> None:
        for presses in 1, 2:
            folder = self.enterContext(tempfile.TemporaryDirectory())
            command = ["env", "--default-signal=INT", "twostep", "dev"]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={**os.environ, "TMPDIR": folder}) as dev:
                assert dev.stdout and any(line.startswith("READY") for line in dev.stdout)
                with self.within(5, f"Ctrl-C, pressed {presses} times, ends dev"):
                    for _ in range(presses):
                        dev.send_signal(signal.SIGINT)
                        time.sleep(0.31)
                    dev.communicate(timeout=PATIENCE_S)

    def test_a_client_gives_up_on_full_disks_and_service_is_back_soon(self) -> None:
        cluster, full = self.running("--faults true"), range(2)
        call = f"client --timeout 1s --cluster {cluster.path}/client-0 incr n"
        for node in full:
            cluster.control(node, request="disk-fault", full=True)
        with self.within(10, "a client with a timeout of 1 s gives up"):
            self.assertIn("no session", twostep(call).stderr)
        wait_journals(cluster, full, "full")
        for node in full:
            cluster.control(node, request="disk-fault")
        with self.within(10, "service is back"):
            eventually("a call succeeds", lambda: twostep(call).returncode == 0)
            wait_journals(cluster, full, "ok")

    def test_a_node_ends_soon_although_its_disk_hangs(self) -> None:
        cluster = self.running("--faults true")
        cluster.control(3, request="disk-fault", hung=True)
        cluster.run("twostep client --cluster client-0 incr n")
        wait_journals(cluster, range(3, 4), "failed")
        with self.within(10, "the node ends"):
            self.assertEqual(cluster.terminate("node-3"), 0)

    def test_an_idle_stream_tells_its_progress_and_an_outage_soon(self) -> None:
        cluster = self.running("--state-machine null")
        cluster.start("gateway", f"twostep gateway --cluster ../client-0 --timeout 2s --http 127.0.0.1:{cluster.http_port}")
        eventually("the gateway is ready", lambda: get(cluster.http_port, "/readyz")[0] == 200)
        plain, told = (self.enterContext(urllib.request.urlopen(f"{cluster.url}/order?{query}", timeout=PATIENCE_S)) for query in ("", "progress=1"))
        with self.within(10, "the second line of progress comes"):
            self.assertEqual([json.loads(told.readline())["caught_up"] for _ in range(2)], [True, True])
        for node in range(4):
            cluster.stop(f"node-{node}")
        with self.within(20, "the stream ends"):
            self.assertEqual(json.loads(plain.readline())["status"], 503)

    def test_a_script_changes_large_collections_within_its_time_limit(self) -> None:
        cluster = self.running()
        cluster.start_gateway()
        with Connection(cluster.redis_port) as user:
            self.assertEqual(user("eval", CHANGE_COLLECTIONS, 3, "hash", "set", "renamed", 30_000), (b":", b"1"))

    def test_chaos_finds_nodes_that_answer_before_they_sync(self) -> None:
        """With this seed, syncs take at least 75 ms before all three power cuts. A commit must be faster."""
        done = twostep("chaos --json --only kill-all --rounds 3 --seed 23197 --rate 200 --disk-fault lose-unsynced,told-early")
        verdict = last_line(done.stdout)
        self.assertTrue(done.returncode != 0 and verdict["lost"] > 0 and not verdict["linearizable"], verdict)
