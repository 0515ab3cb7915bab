"""The limits and promises that docs/redis.md states."""

import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import redis
from redis_support import CHANGE_COLLECTIONS, Connection, Error, WithGateway, encode
from support import eventually, free_port, listens

VALUE_BYTES_MAX = (1 << 20) - 1
ADD = "local sum = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], sum) return sum"


class Limits(WithGateway):
    def another_gateway(self, command):
        port = free_port()
        self.cluster.start(str(port), f"{command} --redis 127.0.0.1:{port} --http 127.0.0.1:{port + 1}")
        eventually("it listens", lambda: listens(port + 1))
        return port

    def test_each_limit_holds_exactly_and_one_command_raises_that_of_values(self):
        user, keys = self.enterContext(Connection(self.port)), [f"key-{number}" for number in range(4097)]
        largest = os.urandom(VALUE_BYTES_MAX)
        self.redis.set("large", largest)
        self.assertEqual(self.redis.mget("large", *keys[:4095]), [largest] + [None] * 4095)
        self.assertEqual(self.redis.pipeline().get("large").get("large").delete("none").execute(), [largest, largest, 0])
        self.assertRaisesRegex(redis.RedisError, "invalid bulk length", self.redis.set, "huge", bytes(17 << 20))
        self.assertTrue(self.redis.rename("large", "moved"))
        self.assertEqual(self.redis.getdel("moved"), largest)
        self.assertEqual(user.pipeline([["watch", *keys[:4095]], ["multi"], ["incr", "n"], ["exec"]])[3], [b"*", (b":", b"1")])
        self.assertEqual(self.redis.pipeline().dbsize().set("m", 1).dbsize().execute(), [1, True, 2])
        self.assertIn(b"no lists", user("lpush", "list", 1))
        self.cluster.run("twostep cluster set reply_bytes_max=2MiB --yes --cluster admin-0")
        eventually("the gateway knows", lambda: user("incr", "n") and not isinstance(user("set", "large", largest + b"!"), Error))
        self.assertEqual(self.redis.get("large"), largest + b"!")
        # Without a quorum, only the gateway itself can refuse.
        self.cluster.stop("node-2")
        self.cluster.stop("node-3")
        for words, *command in [
            (b"one transaction", "mget", *keys),
            (b"at most 2097151 bytes", "set", "large", bytes(2 << 20)),
            (b"at most 2097151 bytes", "append", "n", bytes(2 << 20)),
            (b"1 to 1024 bytes", "get", "k" * 1025),
        ]:
            self.assertIn(words, user(*command))

    def test_watch_notices_a_key_that_changed_back(self):
        self.redis.set("key", "a")
        with self.redis.pipeline() as watcher:
            watcher.watch("key")
            for value in "ba":
                self.cluster.run(f"twostep client put key {value} --cluster client-0")
            watcher.multi()
            self.assertRaises(redis.WatchError, watcher.set("key", "c").execute)
            watcher.watch("absent")
            self.redis.eval("redis.call('set', KEYS[1], 1) redis.call('del', KEYS[1])", 1, "absent")
            watcher.multi()
            self.assertRaises(redis.WatchError, watcher.set("key", "c").execute)

    def test_scripts_lose_no_update_against_other_gateways_and_plain_commands(self):
        clients = [self.redis, self.connect(self.another_gateway("twostep gateway --cluster ../client-0"))]

        def add(number):
            return self.redis.incr("n") if number % 5 == 0 else clients[number % 2].eval(ADD, 1, "n")

        with ThreadPoolExecutor(16) as pool:
            self.assertEqual(sorted(pool.map(add, range(2000))), list(range(1, 2001)))

    def test_a_script_is_executed_while_another_gateway_writes_its_key_without_a_pause(self):
        busy, ended = self.connect(self.another_gateway("twostep gateway --cluster ../client-0")), threading.Event()
        large = "redis.call('set', KEYS[2], ('x'):rep(600000)) " + ADD

        many = "for k = 0, 49 do redis.call('get', 'n/' .. k) end " + ADD

        def count(number):
            counted = 0
            while not ended.is_set():
                counted += busy.incr("n") > 0
                busy.incr(f"n/{number}")
            return counted

        with ThreadPoolExecutor(50) as pool:
            counters = [pool.submit(count, number) for number in range(50)]
            try:
                for script in [ADD] * 20 + [many] * 10 + [large] * 3:
                    self.redis.eval(script, 2, "n", "large")
            finally:
                ended.set()
        self.assertEqual(int(self.redis.get("n")), 33 + sum(counter.result() for counter in counters))

    def test_a_script_changes_large_collections_in_a_loop(self):
        """`measure_speeds.py` runs ten times as many rounds, which a busy machine cannot within the time limit."""
        self.assertEqual(self.redis.eval(CHANGE_COLLECTIONS, 3, "hash", "set", "renamed", 3000), 1)
        self.assertEqual((self.redis.hgetall("renamed"), self.redis.zrange("set", 0, -1)), ({b"1": b"1"}, [b"1"]))
        self.assertGreater(self.redis.pttl("renamed"), 0)

    def test_an_endless_script_changes_nothing_and_holds_up_no_command(self):
        with Connection(self.port) as user:
            user.socket.sendall(encode(["eval", "redis.call('set', 'n', 9) while true do end", 0]))
            self.assertEqual(self.redis.incr("other"), 1)
            self.assertIn(b"it has changed nothing", user.read())
        self.assertEqual(self.redis.eval(ADD, 1, "n"), 1)

    def test_the_gateway_of_a_read_only_client(self):
        self.redis.pipeline().hset("hash", "a", 1).set("timed", 1, ex=100).execute()
        keys = self.cluster.run("twostep keygen reader --cluster client-0/cluster.toml").strip()
        self.cluster.run(f"twostep cluster clients add {keys} --read-only --yes --cluster admin-0")
        user = self.enterContext(Connection(self.another_gateway("twostep gateway --cluster ../reader")))
        self.assertEqual(user("hget", "hash", "a"), b"1")
        refusals = [user(*command).split()[0] for command in (["set", "a", 1], ["hset", "b", 1, 1], ["get", "timed"])]
        self.assertEqual(refusals, [b"READONLY", b"READONLY", b"NOPERM"])

    def test_greedy_connections_of_each_kind_leave_room_for_a_good_one(self):
        count = int(os.environ.get("GREEDY", 200))
        self.redis.set("large", bytes(VALUE_BYTES_MAX))
        (self.cluster.path / "password").write_text("secret")
        gateway = f"prlimit --data={512 << 20} twostep gateway --cluster ../client-0"
        port = self.another_gateway(f"{gateway} --redis-password-file ../password")
        known, value, post = b"auth secret\r\n", bytes(1_000_000), b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: %d\r\n\r\n"
        upgrade = b"GET /websocket HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
        upgrade += b"sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        many_values = b'{"params":[' + b'{"a":0},' * 250_000 + b"0]}"
        kinds = {
            "strangers": (port, b"x" * 16_000),
            "strangers that do not read": (port, b"get a\r\n" * 5000),
            "half a command": (port, known + b"*2\r\n$4\r\necho\r\n$16000000\r\n" + value * 2),
            "queued commands": (port, known + b"multi\r\n" + encode(["set", "a", value]) * 2),
            "unread replies": (port, known + b"get large\r\n" * 8),
            "scripts": (port, known + encode(["eval", "return ('a'):rep(8e6)", 0])),
            "half a head": (port + 1, b"GET /" + b"a" * 390_000),
            "half a body": (port + 1, post % 14_000_000 + value * 2),
            "many values": (port + 1, post % len(many_values) + many_values),
            "half a message": (port + 1, upgrade, b"\x82\xff" + (14_000_000).to_bytes(8) + value),
        }
        for kind, (at, *requests) in kinds.items():
            with self.subTest(kind), ThreadPoolExecutor(8) as pool:
                greedy = list(pool.map(self.greedy, [at] * count, [requests] * count))
                with Connection(port) as good:
                    self.assertEqual(good.pipeline([["auth", "secret"], ["set", "a", kind], ["get", "a"]])[2], kind.encode())
                with socket.create_connection(("127.0.0.1", port + 1)) as good:
                    good.sendall(b"POST /order HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\na")
                    self.assertIn(b"200 OK", good.recv(100))
                resident = self.cluster.resident_mib(str(port))
                print(f"{count} with {kind}: {resident:.0f} MiB")
                self.assertLess(resident, 512)
                for one in greedy:
                    one.close()

    def greedy(self, port, requests):
        stream = socket.create_connection(("127.0.0.1", port), 5)
        try:
            for place, request in enumerate(requests):
                if place > 0:
                    stream.recv(4096)
                stream.sendall(request)
        except OSError:
            pass
        return stream
