"""Prints what rolling restarts, scrapes and a large restore cost: `tests/interop/run measure_operations`."""

import json
import statistics
import threading
import time
import unittest
from pathlib import Path

import redis

from support import Cluster, get
from test_operations import rolling_restart


class Measure(unittest.TestCase):
    def test_rolling_restart(self):
        for load in "--clients 1 --pipeline 1", "--rate 20000", "":
            for order in range(4), range(3, -1, -1):
                with Cluster() as cluster:
                    cluster.start_nodes()
                    report = rolling_restart(cluster, load, order)
                    print(load, order, {name: round(report[name]) for name in ("ops_per_s", "errors", "unknown", "longest_pause_us")})

    def test_scrapes(self):
        """One scrape per second is lost in the noise, so this also scrapes nine times as often."""
        with Cluster("--durability sync --trusted-clients 1") as cluster:
            cluster.start_nodes()

            def throughput(every_s):
                def scrape():
                    while not done.wait(every_s):
                        for node in range(4):
                            get(cluster.ops_port + node, "/metrics")

                done = threading.Event()
                threading.Thread(target=scrape).start()
                report = cluster.run("twostep bench --cluster client-0 --for 2s --json")
                done.set()
                return json.loads(report.splitlines()[-1])["ops_per_s"]

            rounds = [{every: throughput(every) for every in [1, None, 0.11][::way]} for way in [1, -1] * 10]
            for every in 1, 0.11:
                ratios = [round(one[every] / one[None], 3) for one in rounds]
                print(f"every {every} s: median {statistics.median(ratios):.4f} of {sorted(ratios)}")

    def test_cost_of_a_scrape(self):
        """Throughput scatters too much to show half a percent. The CPU of idle nodes does not."""
        with Cluster() as cluster:
            cluster.start_nodes()
            cluster.run("twostep bench --cluster client-0 --for 2s")
            threads = [path for node in range(4) for path in Path(f"/proc/{cluster.processes[f'node-{node}'].pid}/task").iterdir()]
            cpu_s = lambda: sum(int((path / "schedstat").read_text().split()[0]) for path in threads) / 1e9

            def cpu_in_a_second(nodes):
                before = cpu_s()
                for node in nodes:
                    get(cluster.ops_port + node, "/metrics")
                time.sleep(1)
                return cpu_s() - before

            costs = [cpu_in_a_second(range(4)) - cpu_in_a_second([]) for _ in range(10)]
            print(f"a scrape a second costs each node {statistics.median(costs) / 4:.3%} of one core")

    def test_restore_of_a_gibibyte(self):
        state = lambda cluster: {cluster.status(node)["status"]["digests"]["application"] for node in range(4)}
        with Cluster() as old:
            old.start_nodes()
            old.start_gateway()
            with redis.Redis(port=old.redis_port, socket_timeout=60) as store:
                for key in range(0, 18_000, 4):
                    store.mset({one: one.to_bytes(4) * 15_000 for one in range(key, key + 4)})
            begun = time.monotonic()
            decree = old.run("twostep cluster snapshot --cluster admin-0")
            print(old.run(f"twostep backup backup --dir node-1 --decree {decree}"), time.monotonic() - begun)
            with Cluster(make=f"restore {old.path}/backup") as new:
                new.start_nodes()
                print(f"restored and ready after {time.monotonic() - begun:.0f} s: {state(new)}")
                self.assertEqual(len(state(old) | state(new)), 1)
