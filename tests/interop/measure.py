"""Prints the throughput of the gateway and of an ABCI application: `tests/interop/run measure`."""

import json
import unittest

from support import Cluster, eventually, free_port, listens
from test_abci import AbciCluster

ROUNDS = 5


class Throughput(unittest.TestCase):
    def test_by_turns_with_redis(self):
        with Cluster("--durability memory") as cluster:
            for node in range(4):
                cluster.start_node(node, "--first-start")
            cluster.start_gateway()
            port = free_port()
            cluster.start("redis", f"redis-server --port {port} --bind 127.0.0.1 --appendonly yes --appendfsync everysec")
            eventually("Redis listens", lambda: listens(port))
            for _ in range(ROUNDS):
                reports = [cluster.run(f"redis-benchmark -p {one} -P 16 -c 50 -t set -n 500000 --csv") for one in (cluster.redis_port, port)]
                ours, theirs = (float(report.splitlines()[1].split('"')[3]) for report in reports)
                print(f"twostep {ours:.0f}/s, Redis {theirs:.0f}/s: {ours / theirs:.2f}")

    def test_abci(self):
        for durability in ["memory", "sync"]:
            with AbciCluster("abci-store PORT", f"--durability {durability}") as cluster:
                for clients in [32, 128] * ROUNDS:
                    load = f"--clients {clients} --unchecked --op-bytes 250 --for 3s --json"
                    report = json.loads(cluster.run(f"twostep bench --cluster client-0 {load}"))
                    print(f"durability {durability}, {clients} x 32 calls: {report['ops_per_s']:.0f}/s, p50 {report['p50_us']} us")
