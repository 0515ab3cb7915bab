"""Years in minutes: each node is replaced twice, loses its disk and gets flipped bits. No append is lost."""

import http.client
import itertools
import json
import os
import shutil
import subprocess
import threading
import unittest

from support import Cluster, eventually, free_port, isolated

DISK = "160m"
OPTIONS = "--journal-segment-bytes 1048576 --journal-quota-bytes 67108864 --stream-bytes 0"
PRODUCERS = 4


def flip(path, offset):
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1]), offset)


@isolated
class Lasting(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(f"--state-machine null --order-bytes 0 {OPTIONS}"))
        self.nodes, self.numbers = list(range(4)), itertools.count(4)
        for node in self.nodes:
            self.give_small_disk(node)
        self.cluster.start_nodes()
        self.cluster.start("gateway", f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{self.cluster.http_port}")
        self.acknowledged, self.ends = {}, threading.Event()
        self.producers = [threading.Thread(target=self.produce, args=[one]) for one in range(PRODUCERS)]
        self.addCleanup(self.stop_producers)
        for producer in self.producers:
            producer.start()

    def give_small_disk(self, node):
        name = f"node-{node}"
        self.cluster.configure(node, "scrub_period_s", 5)
        for command in f"mv {name} moved", f"mkdir {name}", f"mount -t tmpfs -o size={DISK},mode=700 tmpfs {name}":
            self.cluster.run(command)
        self.addCleanup(self.cluster.run, f"umount --lazy {name}")
        self.cluster.run(f"cp -a moved/. {name}")
        shutil.rmtree(self.cluster.path / "moved")

    def produce(self, producer):
        """Repeats each append until it has its place."""
        for number in itertools.count():
            key, cursor = f"{producer}-{number}", None
            operation = key.encode().ljust(5000 if number % 50 == 0 else 100)
            while cursor is None and not self.cluster.processes["gateway"].poll():
                link = http.client.HTTPConnection("127.0.0.1", self.cluster.http_port, timeout=60)
                try:
                    link.request("POST", "/order", operation, {"Idempotency-Key": key})
                    cursor = json.load(link.getresponse()).get("cursor")
                except OSError:
                    self.ends.wait(0.1)
                link.close()
            self.acknowledged[cursor] = operation.hex()
            if self.ends.wait(0.02):
                return

    def stop_producers(self):
        self.ends.set()
        for producer in self.producers:
            producer.join(60)
        self.cluster.stop("gateway")

    def status(self, node):
        return self.cluster.control(node, request="status").get("status", {})

    def figure(self, node, name):
        return self.status(node).get("counters", {}).get(f"storage.{name}")

    def wait_healthy(self):
        before = len(self.acknowledged)
        for node in self.nodes:
            status = ["twostep", "status", "--dir", self.cluster.path / f"node-{node}"]
            eventually(
                f"node {node} is healthy",
                lambda node=node, status=status: self.status(node).get("ready")
                and self.figure(node, "copies") == 4
                and subprocess.run(status, capture_output=True, check=False).returncode == 0,
            )
        eventually("appends are served", lambda: len(self.acknowledged) > before + 50)

    def replace(self, old):
        cluster, new = self.cluster, next(self.numbers)
        keys = cluster.run(f"twostep keygen node-{new} --node --cluster client-0/cluster.toml {OPTIONS}").strip()
        self.give_small_disk(new)
        cluster.start(f"node-{new}", f"twostep join . --from {self.status(old)['listen']}")
        member = f"127.0.0.1:{free_port()},{keys}"
        cluster.run(f"twostep cluster replace {self.status(old)['node']} {member} --cluster admin-0 --yes --timeout 50s")
        cluster.stop(f"node-{old}")
        self.nodes[self.nodes.index(old)] = new

    def lose_disk(self, node):
        self.cluster.stop(f"node-{node}")
        folder = self.cluster.path / f"node-{node}"
        for name in "order", "journal", "snapshots":
            found = list(folder.rglob(name))
            self.assertTrue(found, name)
            for lost in found:
                shutil.rmtree(lost)
        self.cluster.start_node(node)

    def flip_bits(self, node):
        folder = self.cluster.path / f"node-{node}"
        flip(min(folder.glob("order/*.notes")), 200)
        flip(min(folder.glob("order/*.bodies")), 100)
        flip(max(folder.glob("epoch-*/snapshots/*.chunks")), 20)
        flip(min(folder.glob("epoch-*/journal/*0*")), 4096 + 40)
        eventually("the scrub finds them", lambda: self.figure(node, "damage_found") >= 2)

    def check_order(self, client, until):
        read = self.cluster.run(f"twostep client follow --json --from 1 --until {until} --cluster {client}")
        lines = [json.loads(line) for line in read.splitlines()]
        self.assertEqual(len(lines), len(self.acknowledged))
        self.assertTrue({line["cursor"]: line["operation"] for line in lines} == self.acknowledged)

    def test_each_acknowledged_append_stays_at_its_place(self):
        cluster = self.cluster
        self.wait_healthy()
        for faults in [self.replace], [self.lose_disk, self.flip_bits], [self.replace]:
            for node, fault in itertools.product(list(self.nodes), faults):
                fault(node)
                self.wait_healthy()
        self.stop_producers()
        decree = cluster.run("twostep cluster snapshot --cluster admin-0").strip()
        self.check_order("client-0", decree)

        cluster.run(f"twostep backup saved --dir node-{self.nodes[0]} --decree {decree}")
        for node in self.nodes:
            cluster.stop(f"node-{node}")
        cluster.run(f"twostep restore saved --dir restored --base-port {free_port()}")
        for node in range(4):
            cluster.start(f"restored-{node}", f"twostep node --config ../restored/node-{node}/config.toml")
        self.check_order("restored/client-0", decree)
