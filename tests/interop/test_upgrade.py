"""A cluster of each release gets this program node by node, while old and new clients write."""

import json
import subprocess
import threading
import time
import unittest
import urllib.error
import urllib.request

import redis
from support import (
    NEWEST_VERSION,
    PATIENCE_S,
    SWITCH,
    VERSIONS,
    Cluster,
    eventually,
    free_port,
    get,
    listens,
    released,
)


class Counter(threading.Thread):
    """Counts up a key of its own, and reads it. Any failed or wrong call ends it."""

    def __init__(self, name, increment, read, is_stored=True):
        super().__init__(name=name, daemon=True)
        # Whether the key-value store has the count.
        self.is_stored = is_stored
        self.increment, self.read = increment, read
        self.count, self.error, self.ends = 0, None, False
        self.start()

    def run(self):
        try:
            while not self.ends:
                answers = int(self.increment(self.name)), int(self.read(self.name))
                self.count += 1
                assert answers == (self.count, self.count), f"{answers} after {self.count} increments"
                time.sleep(0.01)
        except Exception as error:
            self.error = error

    def goes_on(self):
        before = self.count
        eventually(f"{self.name} counts", lambda: self.error or self.count > before + 2)
        assert not self.error, f"{self.name}: {self.error!r}"


class Upgrade:
    """What holds for each `release`."""

    def setUp(self):
        self.programs = {"old": released(self.release), "new": "twostep"}
        self.old = self.programs["old"]
        # Otherwise the command of the switch succeeds at any time, and changes nothing.
        self.has_older_version = VERSIONS[self.release] < NEWEST_VERSION

    def configure(self, cluster):
        """Changes settings that only this release has, before the load begins."""

    def begin_readers(self, cluster):
        """Starts what reads the order of this release. The result checks it at the end."""
        return lambda: None

    def counters(self, cluster, age, command_folder, gateway_folder):
        """One for the command of this program, and one for its gateway."""
        program, port = self.programs[age], free_port()
        client = f"{program} client --cluster {command_folder} --timeout 30s"
        cluster.start(f"{age}-gateway", f"{program} gateway --cluster ../{gateway_folder} --timeout 30s --redis 127.0.0.1:{port}")
        eventually("the gateway listens", lambda: listens(port))
        store = redis.Redis(port=port, retry=None, socket_timeout=PATIENCE_S)
        self.addCleanup(store.close)
        counters = [
            Counter(f"{age}-command", lambda key: cluster.run(f"{client} incr {key}"), lambda key: cluster.run(f"{client} get {key} --fresh")),
            Counter(f"{age}-gateway", store.incr, store.get),
        ]
        for counter in counters:
            self.addCleanup(setattr, counter, "ends", True)
        return counters

    def test_node_by_node_and_then_to_the_newest_version(self):
        # Each process has an identity of its own: old nodes mix up the reads of old processes that share one.
        with Cluster("--clients 7 --snapshot-every 256", program=self.old) as cluster:
            for node in range(4):
                cluster.start(f"node-{node}", f"{self.old} node --config config.toml --first-start")
            cluster.wait_ready()
            self.configure(cluster)
            counters = self.counters(cluster, "old", "client-0", "client-1") + self.counters(cluster, "new", "client-2", "client-3")
            cluster.start("load", f"{self.old} bench --cluster ../client-4 --for 10m --rate 500 --history calls")

            check_readers = self.begin_readers(cluster)

            def all_go_on():
                for counter in counters:
                    counter.goes_on()

            def versions():
                return [cluster.status(node)["status"]["version"] for node in range(4)]

            all_go_on()
            self.assertEqual(versions(), [self.release] * 4)
            for node in range(4):
                if self.has_older_version:
                    self.assertRaises(AssertionError, cluster.run, SWITCH)
                self.replace(cluster, node, "twostep")
                all_go_on()
            self.assertNotIn(self.release, versions())
            for program in self.old, "twostep":
                for node in range(4):
                    self.replace(cluster, node, program)
                    all_go_on()

            cluster.run(SWITCH)
            self.assertIn(f"version = {NEWEST_VERSION}", cluster.run("twostep cluster show --cluster admin-0"))
            all_go_on()
            self.old_recipes_work(cluster)

            for counter in counters:
                counter.ends = True
                counter.join()
                self.assertIsNone(counter.error)
            cluster.terminate("load")
            cluster.run("twostep check load/calls")
            for node in range(4):
                cluster.stop(f"node-{node}")
            cluster.start_nodes()
            for counter in filter(lambda counter: counter.is_stored, counters):
                self.assertEqual(cluster.run(f"{self.old} client get {counter.name} --cluster client-0"), f"{counter.count}\n")
            eventually("equal digests", lambda: len({str(cluster.status(node)["status"]["digests"]) for node in range(4)}) == 1)
            check_readers()

    def replace(self, cluster, node, program):
        self.assertEqual(cluster.terminate(f"node-{node}"), 0)
        cluster.start(f"node-{node}", f"{program} node --config config.toml")
        cluster.wait_ready([node])

    def test_a_leader_that_goes_back_hands_over(self):
        with Cluster("--mode lean --t0-ms 3000", program=self.old) as cluster:
            cluster.start_nodes()
            increment = "twostep client incr n --timeout 30s --cluster client-0"
            self.assertEqual([cluster.run(increment) for _ in range(3)], ["1\n", "2\n", "3\n"])
            cluster.stop("node-0")
            cluster.start("node-0", f"{self.old} node --config config.toml")
            cluster.wait_ready()
            self.assertEqual(cluster.run(increment), "4\n")
            for node in 1, 2, 3:
                status = cluster.status(node)["status"]
                self.assertEqual(status["counters"].get("refused.messages", 0), 0)
                self.assertNotEqual(status["leader"], 0)

    def test_what_the_release_did_not_keep_is_not_missed(self):
        with Cluster(f"--snapshot-every 256 {self.short_retention}", program=self.old) as cluster:
            for node in range(4):
                cluster.start(f"node-{node}", f"{self.old} node --config config.toml --first-start")
            cluster.wait_ready()
            while cluster.status(0)["status"]["executed"] < 1500:
                cluster.run(f"{self.old} bench --cluster client-0 --for 1s --rate 1000")
            for node in range(4):
                self.replace(cluster, node, "twostep")
                last = cluster.status(node)["status"]["executed"]
                status = ["twostep", "status", "--dir", cluster.path / f"node-{node}"]
                eventually("it is healthy", lambda status=status: subprocess.run(status, capture_output=True, check=False).returncode == 0)
                if self.short_retention:
                    cluster.run(f"twostep client follow --from oldest --until {last} --cluster client-0")
            for node in range(4):
                eventually("it has counted", lambda node=node: cluster.status(node)["status"]["counters"].get("storage.copies") == 4)
                self.assertNotIn("LOST", cluster.log(f"node-{node}"))

    def old_recipes_work(self, cluster):
        fences = [int(cluster.run(f"{program} lock job --cluster admin-0 -- printenv FENCING_NUMBER")) for program in self.programs.values()]
        self.assertLess(*fences)
        cluster.run(f"{self.old} client put brief 1 --ttl 1s --cluster admin-0")
        read = f"{self.old} client get brief --cluster admin-0".split()
        eventually("it runs out", lambda: b"has no value" in subprocess.run(read, cwd=cluster.path, capture_output=True).stderr)


class FromFirstRelease(Upgrade, unittest.TestCase):
    release, short_retention = "0.1.0", ""


class FromSecondRelease(Upgrade, unittest.TestCase):
    release, short_retention = "0.2.0", "--order-bytes 65536"

    def begin_readers(self, cluster):
        port = free_port()
        for place, (age, program) in enumerate(self.programs.items()):
            cluster.start(f"{age}-mirror", f"{program} mirror --cluster ../client-5 --dir . --ops 127.0.0.1:{port + place}")
        cluster.start("follower", f"{self.old} client follow --from 1 --json --cluster ../client-5")
        cluster.start("gateway", f"{self.old} gateway --cluster ../client-6 --timeout 30s --http 127.0.0.1:{cluster.http_port}")
        eventually("the gateway listens", lambda: listens(cluster.http_port))

        def append():
            request = urllib.request.Request(f"{cluster.url}/order", b"tea", {"Idempotency-Key": "once"})
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                return json.load(response)

        first = append()

        def check():
            self.assertEqual(append(), first | {"repeat": True})
            if self.has_older_version:
                # A mirror is a replica: it follows the cluster up to the switch, and then needs the new program.
                self.assertEqual(cluster.processes["old-mirror"].wait(PATIENCE_S), 1)
                self.assertIn(f"the cluster needs protocol version {NEWEST_VERSION}", cluster.log("old-mirror"))
            else:
                digest = cluster.status(0)["status"]["digests"]["application"]
                eventually("the old mirror has the state", lambda: digest in get(port, "/digest")[1])
                self.assertEqual(cluster.terminate("old-mirror"), 0)
            cluster.start("old-mirror", f"twostep mirror --cluster ../client-5 --dir . --ops 127.0.0.1:{port}")
            cluster.run("twostep client put last 1 --cluster client-0")
            for mirror in port, port + 1:
                digest = cluster.status(0)["status"]["digests"]["application"]
                eventually("the mirror has the state", lambda mirror=mirror, digest=digest: digest in get(mirror, "/digest")[1])
            cluster.start("reader", "twostep client follow --from 1 --json --cluster ../client-0")

            def lines(name):
                eventually(f"the {name} is current", lambda: b"last".hex() in cluster.log(name)[-500:])
                return [line for line in cluster.log(name).splitlines() if line.startswith("{")]

            self.assertTrue(lines("follower") == lines("reader"), "the old follower got another order")

        return check


class FromThirdRelease(FromSecondRelease):
    release = "0.3.0"

    def test_a_short_wait_does_not_take_old_nodes_for_a_failed_snapshot(self):
        with Cluster(program=self.old) as cluster:
            for node in range(4):
                cluster.start(f"node-{node}", f"{self.old} node --config config.toml")
            cluster.wait_ready()
            self.assertGreater(int(cluster.run("twostep cluster snapshot --wait 1s --cluster admin-0")), 0)


class FromFourthRelease(FromSecondRelease):
    release = "0.4.0"

    def counters(self, cluster, age, command_folder, gateway_folder):
        """Also a named producer, whose count is its next sequence. A named consumer commits each of its cursors."""
        port = free_port()
        listen = f"--timeout 30s --http 127.0.0.1:{port}"
        cluster.start(f"{age}-producer", f"{self.programs[age]} gateway --cluster ../{gateway_folder} {listen}")
        eventually("the gateway is ready", lambda: get(port, "/readyz")[0] == 200)

        def ask(method, path, body):
            request = urllib.request.Request(f"http://127.0.0.1:{port}/order/{path}", body, method=method)
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                return json.load(response)

        generation = ask("POST", f"producers/{age}", b"")["generation"]
        appended = []

        def send(sequence):
            return ask("POST", f"producers/{age}/append?generation={generation}&sequence={sequence}", b"tea")

        def append(_):
            appended.append(send(len(appended)))
            return appended[-1]["next"]

        def repeat_and_commit(_):
            last = appended[-1]
            self.assertEqual(send(len(appended) - 1), last | {"repeat": True})
            committed = ask("PUT", f"consumers/{age}", json.dumps({"cursor": last["cursor"]}).encode())
            self.assertEqual(committed["cursor"], last["cursor"])
            return last["next"]

        producer = Counter(f"{age}-producer", append, repeat_and_commit, is_stored=False)
        self.addCleanup(setattr, producer, "ends", True)
        return [*super().counters(cluster, age, command_folder, gateway_folder), producer]

    def test_its_programs_meet_a_quota(self):
        with Cluster("--order --clients 2") as cluster:
            cluster.start_nodes()
            listed = [json.loads(line) for line in cluster.run(f"{self.old} cluster clients list --json --cluster admin-0").splitlines()]
            for one in listed:
                if not one["admin"]:
                    cluster.run(f"twostep cluster clients add {one['keys']} --quota 100B --cluster admin-0")
            port = cluster.http_port
            cluster.start("gateway", f"{self.old} gateway --cluster ../client-0 --http 127.0.0.1:{port}")
            eventually("the gateway is ready", lambda: get(port, "/readyz")[0] == 200)

            def status_of(method, path, body):
                request = urllib.request.Request(f"{cluster.url}{path}", body, method=method)
                try:
                    return urllib.request.urlopen(request, timeout=PATIENCE_S).status
                except urllib.error.HTTPError as error:
                    return error.code

            self.assertEqual(status_of("POST", "/order", b"t" * 200), 200)
            self.assertIn(status_of("POST", "/order", b"coffee"), (403, 503))
            cluster.run(f"{self.old} consumers set reader oldest --cluster client-0")
            self.assertIn("version = 5", cluster.run(f"{self.old} cluster show --cluster admin-0"))
            self.assertEqual(len(get(port, "/order?from=oldest&until=newest")[1].splitlines()), 1)

    def configure(self, cluster):
        cluster.run(f"{self.old} cluster set retention=30d --yes --cluster admin-0")

    def begin_readers(self, cluster):
        check_others = super().begin_readers(cluster)

        def check():
            check_others()
            self.assertEqual(json.loads(cluster.run("twostep cluster show --json --cluster admin-0"))["retention"], "30d")
            listed = cluster.run("twostep consumers --json --cluster admin-0").splitlines()
            self.assertEqual(sorted(json.loads(line)["name"] for line in listed), ["new", "old"])

        return check
