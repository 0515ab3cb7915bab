"""The commands, gateways and examples of releases, and stock clients of events, read what today's program writes."""

import base64
import contextlib
import json
import sqlite3
import subprocess
import sys
import unittest
import urllib.error
import urllib.request

import pages
import redis
from support import (
    COMMITS,
    HERE,
    NEWEST_VERSION,
    PATIENCE_S,
    VERSIONS,
    Cluster,
    eventually,
    free_port,
    get,
    released,
)

SMALL = "--window 16 --checkpoint-every 8"


def append(port, operation):
    request = urllib.request.Request(f"http://127.0.0.1:{port}/order", operation.encode(), {"Idempotency-Key": operation})
    with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
        return json.load(response)


def post(port, path, body=b""):
    """The status code and the body."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", body, PATIENCE_S) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def append_with_names(cluster):
    """Orders named appends of each form, between refused ones. Returns the executed operations, and their last decree."""
    command = "twostep client append --producer p --cluster client-0"
    subprocess.run(command.split(), input=b"one\ntwo\n", cwd=cluster.path, check=True, capture_output=True, timeout=PATIENCE_S)
    port = start_gateway(cluster, "twostep", timeout="3s")
    fenced, holder = (json.loads(post(port, "/order/producers/p")[1])["generation"] for _ in range(2))
    for route, generation, sequence, body, expected in [
        ("append", fenced, 2, b"fenced", 412),
        ("append", holder, 2, b"three", 200),
        ("append", holder, 2, b"three", 200),
        ("append", holder, 2, b"reused", 422),
        ("batch", holder, 9, b"a gap", 412),
        ("batch", holder, 3, b"four five", 200),
        ("batch", holder, 3, b"four five", 200),
        ("append", holder, 4, b"taken", 409),
        ("append", holder, 5, b"six", 200),
    ]:
        if route == "batch":
            body = b"".join(b'{"operation_base64":"%s"}\n' % base64.b64encode(word) for word in body.split())
        status, answer = post(port, f"/order/producers/p/{route}?generation={generation}&sequence={sequence}", body)
        assert status == expected, (body, status, answer)
    return b"one two three four five six".split(), json.loads(answer)["decree"]


def placed(operations):
    return [(one["decree"], one["index"], one["operation"]) for one in operations]


def first_after(port, start):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/order?from={start}", timeout=PATIENCE_S) as stream:
        return json.loads(stream.readline())


def start_gateway(cluster, program, flags="", timeout="30s"):
    port = free_port()
    cluster.start(f"gateway-{port}", f"{program} gateway --cluster ../client-0 --timeout {timeout} --http 127.0.0.1:{port} {flags}")
    eventually("the gateway is ready", lambda: "READY for HTTP" in cluster.log(f"gateway-{port}"))
    return port


def back_up(cluster, program, target):
    decree = cluster.run(f"{program} cluster snapshot --cluster admin-0")
    return cluster.run(f"{program} backup {target} --dir node-1 --decree {decree}")


def copied(path):
    """The operations that a replica has stored. A reader must not lock the database before the replica has set it up."""
    if not path.with_suffix(".db-wal").exists():
        return None
    with contextlib.closing(sqlite3.connect(path)) as copy, contextlib.suppress(sqlite3.OperationalError):
        return [row[0] for row in copy.execute("select bytes from operations order by rowid")]


class OldReaders:
    """What holds for each `release`, with the options that docs/upgrading.md names for it."""

    def setUp(self):
        self.old = released(self.release)

    def both(self, cluster, words):
        """The output of a command, which both programs must agree on."""
        output = cluster.run(f"twostep {words}")
        self.assertEqual(cluster.run(f"{self.old} {words}"), output)
        return output

    def uses(self, cluster):
        """Calls, the stream, a proof and the status. Returns the port of an old gateway."""
        port = start_gateway(cluster, self.old, f"--redis 127.0.0.1:{cluster.redis_port}")
        with redis.Redis(port=cluster.redis_port) as store:
            self.assertEqual(f"{store.incr('n')}\n", self.both(cluster, "client get n --fresh --cluster client-0"))
        (cluster.path / "batch.sh").write_text("printf 'one\\ntwo\\n' | twostep client append --cluster client-0")
        cluster.run("sh batch.sh")
        place = append(port, "tea")
        self.assertEqual(append(port, "tea"), place | {"repeat": True})
        self.assertEqual(first_after(port, place["decree"])["cursor"], place["cursor"])
        order = self.both(cluster, f"client follow --from 1 --until {place['decree']} --json --cluster client-0")
        self.assertEqual([bytes.fromhex(json.loads(line)["operation"]) for line in order.splitlines()[-3:]], [b"one", b"two", b"tea"])

        name = json.loads(cluster.run(f"{self.old} cluster show --json --cluster admin-0"))["cluster"]
        cluster.run(f"twostep client follow --proof proof {self.proof_flags} --cluster client-0")
        self.assertIn("tea", cluster.run(f"{self.old} check proof --id {name} --list"))
        for source in "--dir .", f"--ops 127.0.0.1:{cluster.ops_port}":
            status = [self.old, "status", *source.split()]
            eventually(source, lambda status=status: subprocess.run(status, cwd=cluster.path, capture_output=True).returncode == 0)
        return port

    def test_the_cluster_file_of_each_kind_of_cluster(self):
        for flags in "--mode fab", "--mode crash", "--state-machine null --trusted-clients 1 --transport udp --encryption on":
            with self.subTest(flags), Cluster(flags) as cluster:
                cluster.run(f"{self.old} keygen new --cluster client-0/cluster.toml")
                self.assertEqual(*[(cluster.path / folder / "cluster.toml").read_text() for folder in ("new", "client-0")])

    def test_changes_directories_and_a_mirror_of_a_later_epoch(self):
        with Cluster(f"{SMALL} --admins 2 --admins-needed 2") as cluster:
            cluster.start_nodes()

            def change(file, words):
                cluster.run(f"twostep cluster {words} --out {file} --yes --cluster admin-0")
                cluster.run(f"{self.old} cluster sign {file} --cluster admin-1")
                cluster.run(f"{self.old} cluster submit {file} --timeout 40s --cluster admin-1")

            change("limit", "set sessions_per_client_max=100")
            cluster.run("twostep client put a 1 --cluster client-0")
            change("addition", f"clients add {cluster.run('twostep keygen new --cluster client-0/cluster.toml')}")
            self.assertTrue((cluster.path / "new/epoch-1/birth").exists())
            self.assertEqual(cluster.run(f"{self.old} client incr a --cluster new"), "2\n")
            self.both(cluster, "cluster clients list --cluster admin-0")
            self.uses(cluster)
            port = free_port()
            cluster.start("mirror", f"twostep mirror --cluster ../new --dir . --ops 127.0.0.1:{port}")
            eventually("the mirror is current", lambda: get(port, "/readyz")[0] == 200)
            self.assertEqual(self.both(cluster, f"client get a --mirror 127.0.0.1:{port}"), "2\n")

    def test_backups_and_a_restored_cluster(self):
        with Cluster(SMALL) as lost:
            lost.start_nodes()
            port = start_gateway(lost, "twostep")
            lost.run(f"{self.old} client put a kept --cluster client-0")
            cursors = [append(port, operation)["cursor"] for operation in ("read", "unread")]
            for target in "first", "second --previous first":
                self.assertEqual(back_up(lost, "twostep", target), lost.run(f"{self.old} backup {target.split()[0]}"))
            self.assertEqual(back_up(lost, self.old, "third"), lost.run("twostep backup third"))
            for name in lost.processes:
                lost.stop(name)
            with Cluster(f"{SMALL} {self.restore_flags}", make=f"restore {lost.path}/second") as cluster:
                cluster.start_nodes()
                self.assertEqual(self.both(cluster, "client get a --cluster client-0"), "kept\n")
                self.check_old_cursors(self.uses(cluster), *cursors)

    def test_named_appends(self):
        with Cluster(SMALL) as cluster:
            cluster.start_nodes()
            cluster.start("follower", f"{self.old} client follow --from 1 --json --cluster ../client-0")
            port = start_gateway(cluster, self.old)
            executed, decree = append_with_names(cluster)
            self.check_routes_of_producers(port)

            order = self.both(cluster, f"client follow --from 1 --until {decree} --json --cluster client-0")
            self.assertEqual([bytes.fromhex(json.loads(line)["operation"]) for line in order.splitlines()], executed)
            eventually("the live follower has the same", lambda: cluster.log("follower") == order)
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/order?from=1", timeout=PATIENCE_S) as stream:
                self.assertEqual([base64.b64decode(json.loads(stream.readline())["operation_base64"]) for _ in executed], executed)

            name = json.loads(cluster.run("twostep cluster show --json --cluster admin-0"))["cluster"]
            for writer in f"twostep client follow {self.proof_flags}", f"{self.old} client follow":
                cluster.run(f"{writer} --proof proof --cluster client-0")
                listed = cluster.run(f"{self.old} check proof --id {name} --list --json").splitlines()[:-1]
                self.check_proof([json.loads(line) for line in listed], order)
            self.check_snapshot_with_names(cluster)

    def check_routes_of_producers(self, port):
        for route in "p", f"p/append?generation={'0' * 32}&sequence=0", f"p/batch?generation={'0' * 32}&sequence=0":
            self.assertEqual(post(port, f"/order/producers/{route}", b"never")[0], 404)
        self.assertEqual(get(port, "/order/producers")[0], 404)

    def check_snapshot_with_names(self, cluster):
        """The release verifies and copies it. It executes nothing on top of it, unless it has the cluster's version."""
        self.assertEqual(back_up(cluster, "twostep", "new"), cluster.run(f"{self.old} backup new"))
        self.assertEqual(back_up(cluster, self.old, "old"), cluster.run("twostep backup old"))
        cluster.run("twostep client put after 1 --cluster client-0")
        cluster.run(f"{self.old} restore new --dir restored --base-port {free_port()}")
        cluster.start("restored", f"{self.old} node --config node-0/config.toml")
        port = free_port()
        cluster.start("mirror", f"{self.old} mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{port}")
        if VERSIONS[self.release] < NEWEST_VERSION:
            for name in "restored", "mirror":
                self.assertEqual(cluster.processes[name].wait(PATIENCE_S), 1)
                self.assertIn(f"the cluster needs protocol version {NEWEST_VERSION}", cluster.log(name))
            return
        digest = cluster.status(0)["status"]["digests"]["application"]
        eventually("the mirror has the state", lambda: digest in get(port, "/digest")[1])
        for node in 1, 2, 3:
            cluster.start(f"restored-{node}", f"{self.old} node --config ../restored/node-{node}/config.toml")
        cluster.run(f"{self.old} join client-0 --cluster restored/client-0/cluster.toml")
        self.assertEqual(json.loads(get(start_gateway(cluster, self.old), "/order/producers/p")[1])["next"], 6)


class SecondRelease(OldReaders, unittest.TestCase):
    release, proof_flags, restore_flags = "0.2.0", "--no-marks", "--new-order"

    def check_proof(self, listed, order):
        """This release lists all that was ordered, and does not say what was executed."""
        self.assertLess(set(placed(map(json.loads, order.splitlines()))), set(placed(listed)))

    def check_old_cursors(self, port, read, _):
        self.assertEqual(get(port, f"/order?from={read}")[0], 409)


class ThirdRelease(OldReaders, unittest.TestCase):
    release, proof_flags, restore_flags = "0.3.0", "", ""

    def check_proof(self, listed, order):
        self.assertEqual(placed(one for one in listed if one["executed"]), placed(map(json.loads, order.splitlines())))
        refused = {bytes.fromhex(one["operation"]) for one in listed if not one["executed"]}
        self.assertLessEqual({b"taken", b"fenced", b"reused", b"gap", b"three", b"five"}, refused)

    def check_old_cursors(self, port, read, unread):
        self.assertEqual(first_after(port, read)["cursor"], unread)


class FourthRelease(ThirdRelease):
    release = "0.4.0"

    def check_routes_of_producers(self, port):
        self.assertEqual(json.loads(get(port, "/order/producers/p")[1])["next"], 6)

    def test_consumers_a_signed_retention_and_survivors(self):
        with Cluster(f"--order {SMALL} --admins 2 --admins-needed 2") as lost:
            lost.start_nodes()
            lost.run("twostep cluster set retention=30d consumer_hold=1GiB --out change --yes --cluster admin-0")
            lost.run(f"{self.old} cluster sign change --cluster admin-1")
            lost.run(f"{self.old} cluster submit change --cluster admin-1")
            self.assertIn("retention = 30d, consumer_hold = 1GiB", lost.run(f"{self.old} cluster show --cluster admin-0"))
            port = start_gateway(lost, "twostep")
            read, unread = (append(port, operation)["cursor"] for operation in ("read", "unread"))
            lost.run(f"twostep consumers set index {read} --digest abc --cluster client-0")
            listed = json.loads(lost.run(f"{self.old} consumers --json --cluster admin-0"))
            self.assertEqual((listed["name"], listed["cursor"], listed["digest"]), ("index", read, "abc"))

            for name in lost.processes:
                lost.stop(name)
            for node in 1, 3:
                self.assertEqual(lost.run(f"twostep backup saved-{node} --dir node-{node}"), lost.run(f"{self.old} backup saved-{node}"))
            with Cluster(SMALL, make=f"restore {lost.path}/saved-1 {lost.path}/saved-3", program=self.old) as cluster:
                cluster.start_nodes()
                self.check_old_cursors(start_gateway(cluster, self.old), read, unread)


class PythonExamples(unittest.TestCase):
    """They need no program of a release."""

    def test_those_of_the_second_release(self):
        # That release has no producer, and its replica is a block of the manual.
        self.check("0.3.0", pages.blocks(f"{COMMITS['0.2.0']}:docs/ordering.md", "python")[0].text)

    def test_those_of_the_third_release(self):
        self.check("0.3.0", pages.read(f"{COMMITS['0.3.0']}:examples/order/replica.py"))

    def test_those_of_the_fourth_release(self):
        self.check("0.4.0", pages.read(f"{COMMITS['0.4.0']}:examples/order/replica.py"))

    def check(self, producer_release, replica):
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            (cluster.path / "replica.py").write_text(replica)
            cluster.start("replica", f"{sys.executable} ../replica.py {cluster.url} copy.db")
            producer = [sys.executable, "-c", pages.read(f"{COMMITS[producer_release]}:examples/order/producer.py"), cluster.url]
            copy = cluster.path / "replica/copy.db"
            for count in 1, 2:
                subprocess.run(producer, input=b"tea\nmilk\n", check=True, capture_output=True, timeout=PATIENCE_S)
                eventually("the replica has all", lambda count=count: copied(copy) == [b"tea", b"milk"] * count)
                cluster.terminate("gateway")
                cluster.start_gateway()


class GoExamples(unittest.TestCase):
    def test_those_of_the_third_release(self):
        with Cluster("--state-machine null") as cluster:
            for name in "producer", "replica":
                (cluster.path / f"{name}.go").write_text(pages.read(f"{COMMITS['0.3.0']}:examples/order/{name}.go"))
                subprocess.run(["go", "build", f"{name}.go"], cwd=cluster.path, check=True)
            cluster.start_nodes()
            cluster.start_gateway()
            cluster.start("copy", f"../replica {cluster.url} lines")
            subprocess.run([cluster.path / "producer", cluster.url], input=b"tea\nmilk\n", check=True, capture_output=True, timeout=PATIENCE_S)
            copy = cluster.path / "copy/lines"
            eventually("the replica has all", lambda: copy.exists() and "bWlsaw==" in copy.read_text())
            self.assertEqual(copy.read_text().count("dGVh"), 1)


class Events(unittest.TestCase):
    def test_each_habit_of_a_consumer_is_served(self):
        python = f"{sys.executable} {HERE}/event_consumer.py"
        consumers = {
            "": [f"node {HERE}/events.js", f"{python} sseclient by-field", f"{python} httpx-sse by-type"],
            "--position-events empty": [f"{python} sseclient by-data"],
            "--position-events off": [f"{python} sseclient each", f"{python} httpx-sse by-data"],
        }
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            names = []
            for flags, commands in consumers.items():
                port = start_gateway(cluster, "twostep", flags)
                for command in commands:
                    names.append(f"consumer-{len(names)}")
                    cluster.start(names[-1], f"{command} http://127.0.0.1:{port}/order")
            eventually("all have connected", lambda: all("open\n" in cluster.log(name) for name in names))
            append(port, "tea")
            eventually("all have the operation", lambda: all("dGVh" in cluster.log(name) for name in names))
