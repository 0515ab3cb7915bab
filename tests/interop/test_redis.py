"""Redis clients against the gateway."""

import json
import os
import resource
import shutil
import socket
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import redis

from support import HERE, PATIENCE_S, Cluster, eventually


def exchange(port, lines):
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as stream:
        stream.sendall("\r\n".join([*lines, "quit\r\n"]).encode())
        return stream.makefile("rb").read()


class Redis(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster())
        for node in range(4):
            self.cluster.start_node(node)
        self.cluster.start_gateway()
        self.port = self.cluster.redis_port
        self.redis = self.connect()
        self.redis.dbsize()

    def connect(self, **options):
        return self.enterContext(redis.Redis("127.0.0.1", self.port, retry=None, socket_timeout=PATIENCE_S, **options))

    def test_values_up_to_the_limit_and_long_pipelines(self):
        largest = os.urandom((1 << 20) - 1)
        self.redis.set("large", largest)
        pipeline = self.redis.pipeline(transaction=False)
        for _ in range(20):
            pipeline.incr("n").get("large")
        self.assertEqual(pipeline.execute(), [one for n in range(1, 21) for one in (n, largest)])
        for pairs in ({"a": 1, "b": largest + b"!"}, {"a": 1, "": 2}):
            self.assertRaises(redis.ResponseError, self.redis.mset, pairs)
        self.assertIsNone(self.redis.get("a"))
        self.assertEqual(self.redis.mget("large", "large"), [largest] * 2)
        self.assertRaisesRegex(redis.ResponseError, "too many bytes", self.redis.mget, ["large"] * 49)
        for n in range(10_000):
            pipeline.set(f"key:{n}", n)
        pipeline.execute()
        self.assertEqual(self.redis.dbsize(), 10_002)
        self.assertEqual(len(set(self.redis.scan_iter("key:*", 700))), 10_000)
        self.assertEqual(self.redis.keys("key:[1-2]"), [b"key:1", b"key:2"])

    def test_a_lock_excludes_all_others(self):
        def add(_):
            with self.redis.lock("lock", timeout=100, sleep=0.005):
                self.redis.set("sum", int(self.redis.get("sum") or 0) + 1)

        with ThreadPoolExecutor(10) as pool:
            list(pool.map(add, range(200)))
        self.assertEqual(self.redis.get("sum"), b"200")

    def test_the_lock_tests_of_redis_py(self):
        package = self.cluster.path / "locks"
        package.mkdir()
        (package / "__init__.py").touch()
        shutil.copy(HERE / "lock_fixtures.py", package / "conftest.py")
        shutil.copy(f"{os.environ['INTEROP']}/test_lock.py", package)
        report = self.cluster.run(f"env REDIS_PORT={self.port} pytest -q locks")
        print(report.splitlines()[-1])

    def test_a_transaction_of_megabytes_happens_as_a_whole(self):
        for is_disturbed in True, False:
            with self.redis.pipeline() as large:
                large.watch("watched")
                large.multi()
                for key in range(100):
                    large.set(key, "x" * 60_000)
                if is_disturbed:
                    self.redis.incr("watched")
                    self.assertRaises(redis.WatchError, large.execute)
                else:
                    self.assertEqual(large.execute(), [True] * 100)
            self.assertEqual(self.redis.dbsize(), 1 if is_disturbed else 101)

    def test_keys_and_locks_run_out(self):
        self.redis.set("short", 1, px=50)
        time.sleep(0.3)
        self.assertIsNone(self.redis.get("short"))
        with self.redis.lock("lock", timeout=100) as lock:
            self.assertFalse(self.redis.lock("lock").acquire(blocking=False))
            lock.extend(100)
            self.assertAlmostEqual(self.redis.ttl("lock"), 200, delta=20)
            lock.reacquire()
            self.assertAlmostEqual(self.redis.pttl("lock"), 100_000, delta=20_000)
        lock.acquire()
        self.redis.set("lock", "of another one")
        self.assertRaises(redis.exceptions.LockNotOwnedError, lock.release)

    def test_watch_loses_no_update_while_the_leader_dies(self):
        def add_one(pipeline):
            before = int(pipeline.get("n") or 0)
            if before == 50:
                self.cluster.stop("node-0")
            pipeline.multi()
            pipeline.set("n", before + 1)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: self.redis.transaction(add_one, "n"), range(100)))
        self.assertEqual(self.redis.get("n"), b"100")

    def test_a_killed_gateway_loses_and_doubles_nothing(self):
        def count(key):
            with socket.create_connection(("127.0.0.1", self.port), PATIENCE_S) as stream, stream.makefile() as replies:
                answered = 0
                try:
                    while stream.send(f"incr {key}\n".encode()) and (reply := replies.readline()):
                        answered += 1
                        self.assertEqual(reply, f":{answered}\n")
                except ConnectionError:
                    pass
                return answered

        with ThreadPoolExecutor(20) as pool:
            counts = pool.map(count, range(20))
            eventually("all count", lambda: all(int(n or 0) > 20 for n in self.redis.mget(range(20))))
            self.cluster.stop("gateway")
        self.cluster.start_gateway()
        for answered, stored in zip(counts, self.connect().mget(range(20))):
            # One call was under way.
            self.assertIn(int(stored) - answered, (0, 1))

    def test_no_command_follows_one_with_an_unknown_outcome(self):
        self.cluster.stop("gateway")
        self.cluster.start_gateway(timeout="3s")
        self.connect().set("a", 0)
        self.cluster.stop("node-2")
        self.cluster.stop("node-3")
        self.assertRegex(exchange(self.port, ["set a 1", "client id"]), b"^-ERR .* may have been executed\r\n$")

    def connections_max(self):
        _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        return min(10_000, limit - 200)

    def test_idle_connections_and_a_slow_reader_cost_little(self):
        count = self.connections_max()
        for _ in range(count):
            stream = self.enterContext(socket.create_connection(("127.0.0.1", self.port), PATIENCE_S))
            stream.sendall(b"ping\n")
            self.assertEqual(stream.recv(7), b"+PONG\r\n")
        idle = self.cluster.resident_mib("gateway")
        self.redis.set("large", bytes(60_000))
        stream.sendall(b"get large\n" * 5000)
        time.sleep(3)
        slow = self.cluster.resident_mib("gateway") - idle
        print(f"{count} connections: {idle:.0f} MiB; a slow reader: {slow:.0f} MiB more")
        self.assertLess(idle, 200)
        self.assertLess(slow, 32)
        self.assertEqual(self.redis.incr("n"), 1)

    def test_idle_http_connections_cost_little(self):
        for _ in range(self.connections_max()):
            stream = self.enterContext(socket.create_connection(("127.0.0.1", self.cluster.http_port), PATIENCE_S))
            stream.sendall(b"GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n")
            self.assertIn(b"HTTP/1.1", stream.recv(4096))
        idle = self.cluster.resident_mib("gateway")
        print(f"{self.connections_max()} HTTP connections: {idle:.0f} MiB")
        self.assertLess(idle, 200)

    def test_a_password_and_a_browser(self):
        self.assertEqual(exchange(self.port, ["POST / HTTP/1.1", "set a 1"]), b"")
        (self.cluster.path / "password").write_text("secret\n")
        self.cluster.stop("gateway")
        self.cluster.start_gateway("--redis-password-file ../password")
        replies = exchange(self.port, ["get a", "hello 3", "auth wrong", "auth secret", "reset", "get a"])
        codes = [line.split()[0] for line in replies.decode().splitlines()]
        self.assertEqual(codes, ["-NOAUTH", "-NOAUTH", "-WRONGPASS", "+OK", "+RESET", "-NOAUTH", "+OK"])
        for protocol in (2, 3):
            client = self.connect(password="secret", protocol=protocol, client_name="me")
            self.assertEqual((client.get("a"), client.info()["role"]), (None, "master"))
            self.assertEqual(client.command()["get"]["arity"], 2)

    def test_other_clients(self):
        self.assertEqual(self.cluster.run(f"redis-cli -p {self.port} set a hello"), "OK\n")
        self.assertEqual(self.cluster.run("twostep client get a --cluster client-0"), "hello\n")
        self.cluster.run(f"redis-benchmark -p {self.port} -P 16 -t set,get,incr -n 16000 -q")
        self.assertEqual(self.redis.get("counter:__rand_int__"), b"16000")
        self.cluster.run(f"node {HERE}/redis_clients.js {self.port}")

    def test_a_follower_gets_each_operation_once_while_the_leader_dies(self):
        values = [f"<{n}>".encode() * (n * 500) for n in range(1, 31)]
        for n, value in enumerate(values):
            if n == 10:
                self.cluster.start("follower", "twostep client follow --from oldest --json --cluster ../client-0")
            if n == 20:
                self.cluster.stop("node-0")
            self.redis.mset({"a": value, "b": value})
        eventually("it has the last one", lambda: values[-1].hex() in (log := self.cluster.log("follower")) and log[-1] == "\n")
        operations = [bytes.fromhex(json.loads(line)["operation"]) for line in self.cluster.log("follower").splitlines()]
        writes = [one for one in operations if b"<" in one]
        self.assertEqual([one.count(value) for one, value in zip(writes, values, strict=True)], [2] * 30)
