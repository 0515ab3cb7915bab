"""What the releases since 0.2.0 wrote serves today's gateways, mirrors and applications.

`tests/processes/formats/README.md` says what the archives hold.
"""

import base64
import json
import re
import shutil
import tarfile
import unittest
import urllib.request

import redis
from support import PATIENCE_S, ROOT, SWITCH, Cluster, eventually, free_port, get


def unpack(cluster, folder, release="0.2.0"):
    """Puts a folder of the archive in the place of the cluster's own, with the cluster's ports."""
    for old in filter(lambda path: path.is_dir(), list(cluster.path.iterdir())):
        shutil.rmtree(old)
    with tarfile.open(ROOT / f"tests/processes/formats/{release}.tar.gz") as archive:
        for member in archive:
            first, _, member.name = member.name.partition("/")
            member.linkname = member.linkname.partition("/")[2]
            if first == folder and member.name:
                archive.extract(member, cluster.path, filter="data")
    for file in cluster.path.glob("*/cluster.toml"):
        if not file.parent.name.endswith("backup"):
            ports = iter(range(cluster.base_port, cluster.base_port + 4))
            file.write_text(re.sub(r"127\.0\.0\.1:\d+", lambda _, ports=ports: f"127.0.0.1:{next(ports)}", file.read_text()))
    for node in range(4):
        cluster.configure(node, "ops", f"127.0.0.1:{cluster.ops_port + node}")


class SecondRelease(unittest.TestCase):
    release = "0.2.0"

    def test_append_keys_hashes_sorted_sets_and_a_mirror(self):
        with Cluster() as cluster:
            unpack(cluster, "store", self.release)
            cluster.start_nodes()
            cluster.start_gateway()
            for key, first in json.loads((cluster.path / "appended.json").read_text()).items():
                request = urllib.request.Request(f"{cluster.url}/order", key.encode(), {"Idempotency-Key": key})
                with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                    self.assertEqual(json.load(response), first | {"repeat": True, "offset": None})
            with redis.Redis(port=cluster.redis_port, decode_responses=True) as store:
                self.assertEqual(store.hgetall("hash"), {"first": "kept", "last": "kept"})
                self.assertEqual(store.zrange("sorted", 0, -1, withscores=True), [("last", 4.5), ("first", 5.5)])
                self.assertEqual(store.incr("counter"), 152)

            port = free_port()
            cluster.start("mirror", f"twostep mirror --cluster ../client-1 --dir . --ops 127.0.0.1:{port}")
            digest = cluster.status(0)["status"]["digests"]["application"]
            eventually("the mirror is current", lambda: digest in get(port, "/digest")[1])
            self.assertEqual(cluster.run(f"twostep client get counter --mirror 127.0.0.1:{port}"), "152\n")

    def test_an_application_and_its_backup(self):
        def balances(cluster):
            for node in range(4):
                cluster.start(f"node-{node}", "bank node --config config.toml")
            cluster.wait_ready()
            return [int(cluster.run(f"bank client client-0 deposit {name} 1")) for name in ("ann", "bob")]

        with Cluster() as cluster:
            unpack(cluster, "bank", self.release)
            self.assertEqual(balances(cluster), [71, 31])
            with Cluster(make=f"restore {cluster.path}/backup") as restored:
                self.assertEqual(balances(restored), [101, 1])


class ThirdRelease(SecondRelease):
    release = "0.3.0"

    def test_the_keys_of_batches_and_a_signed_change(self):
        with Cluster() as cluster:
            unpack(cluster, "store", self.release)
            cluster.start_nodes()
            cluster.start_gateway()
            for key, batch in json.loads((cluster.path / "batches.json").read_text()).items():
                request = urllib.request.Request(f"{cluster.url}/order/batch", batch["body"].encode(), {"Idempotency-Key": key})
                with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                    self.assertEqual(json.load(response), batch["answer"] | {"repeat": True, "first_offset": None, "last_offset": None})
            cluster.run("twostep cluster submit change --cluster admin-0")
            self.assertEqual(cluster.run("twostep client get counter --cluster new-client"), "151\n")

    def test_a_chain_continues_before_and_after_the_switch(self):
        with Cluster() as cluster:
            unpack(cluster, "abci", self.release)
            (digests,) = json.loads((cluster.path / "digests.json").read_text())
            for node in range(4):
                port = free_port()
                cluster.start(f"app-{node}", f"abci-store {port}")
                cluster.start_node(node, f"--abci tcp://127.0.0.1:{port}")
                if node == 0:
                    eventually("the state of the release", lambda: cluster.status(0).get("status", {}).get("digests") == digests)
            cluster.wait_ready()
            cluster.start_gateway()
            for tx in json.loads((cluster.path / "chain.json").read_text()):
                self.assertEqual(cluster.rpc("block", height=int(tx["height"]))["block_id"], tx["block_id"])
                found = json.loads(get(cluster.http_port, f"/tx?hash=0x{tx['hash']}")[1])
                self.assertEqual(found["result"]["height"], tx["height"])
            self.assertEqual(cluster.rpc("broadcast_tx_commit", tx="before=1")["tx_result"]["code"], 0)
            cluster.run(SWITCH)
            self.assertEqual(cluster.rpc("broadcast_tx_commit", tx="after=1")["tx_result"]["code"], 0)
            self.assertEqual(cluster.rpc("abci_query", data="k7")["response"]["value"], "Nw==")


class FourthRelease(ThirdRelease):
    release = "0.4.0"

    def append(self, cluster, generation, sequence, operation):
        return cluster.http("POST", f"/order/producers/till/append?generation={generation}&sequence={sequence}", operation)

    def test_a_producer_repeats_and_continues_in_its_generation(self):
        with Cluster() as cluster:
            unpack(cluster, "log", self.release)
            cluster.start_nodes()
            cluster.start_gateway()
            stored = json.loads((cluster.path / "producer.json").read_text())
            generation = stored["generation"]
            for sequence, operation in (30, b"before the snapshot"), (31, b"after the snapshot"):
                first = stored["answers"][sequence] | {"offset": None}
                self.assertEqual(self.append(cluster, generation, sequence, operation), (200, first | {"repeat": True, "next": 32}))
            for holder, sequence, reason in (stored["fenced"], 32, "fenced"), (generation, 31, "reused"), (generation, 0, "taken"):
                self.assertEqual(self.append(cluster, holder, sequence, b"other")[1]["reason"], reason)
            status, answer = self.append(cluster, generation, 32, b"new")
            self.assertEqual((status, answer["next"], answer["repeat"]), (200, 33, False))
            names = cluster.http("GET", "/order/producers")[1]["producers"]
            self.assertEqual([(one["name"], one["generation"]) for one in names], [("till", generation)])

    def test_a_salvaged_cluster_keeps_cursors_and_fences_the_old_producer(self):
        with Cluster() as cluster:
            unpack(cluster, "log", self.release)
            stored = json.loads((cluster.path / "producer.json").read_text())
            unpack(cluster, "salvaged", self.release)
            # Names belong to the client of the lost cluster.
            shutil.rmtree(cluster.path / "client-0")
            (cluster.path / "old-client").rename(cluster.path / "client-0")
            cluster.start_nodes()
            cluster.start_gateway()
            status, page = cluster.http("GET", f"/order/page?from={stored['answers'][31]['cursor']}&until=newest")
            self.assertEqual(status, 200, page)
            operations = [base64.b64decode(one["operation_base64"]) for one in page["operations"]]
            self.assertEqual(operations, [b"acknowledged", b"only voted for", b"salvaged"])
            self.assertEqual(self.append(cluster, stored["generation"], 35, b"zombie")[1]["reason"], "fenced")
            self.assertEqual(cluster.http("GET", "/order/producers/till")[1]["next"], 35)
