"""A cluster behind a gateway, and a plain client of RESP."""

import socket
import unittest
from typing import Any

import redis
from support import PATIENCE_S, Cluster

# Fills a hash and a sorted set with as many members as its argument says, and removes all but one.
CHANGE_COLLECTIONS = """
    local count = tonumber(ARGV[1])
    for k = 1, count do
        redis.call('hset', KEYS[1], k, k) redis.call('pexpire', KEYS[1], 60000) redis.call('zadd', KEYS[2], -k, k)
    end
    for k = 1, count - 1 do
        redis.call('hdel', KEYS[1], redis.call('zrange', KEYS[2], 0, 0)[1]) redis.call('zrem', KEYS[2], count + 1 - k)
    end
    redis.call('rename', KEYS[1], KEYS[3])
    return redis.pcall('hset', KEYS[3], 1, 2, 3, ('x'):rep(2 ^ 20)).err ~= nil"""


class Error(bytes):
    """An error reply."""


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.replies = self.socket.makefile("rb")

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.socket.close()

    def read(self) -> Any:
        """A reply with its type."""
        line = self.replies.readline()
        assert line, "the connection has ended"
        kind, text = line[:1], line[1:-2]
        if kind in b"$=" and int(text) >= 0:
            return self.replies.read(int(text) + 2)[:-2]
        if kind in b"*%" and int(text) >= 0:
            count = int(text) * (2 if kind == b"%" else 1)
            return [kind, *(self.read() for _ in range(count))]
        return Error(text) if kind == b"-" else (kind, text)

    def pipeline(self, commands: list[list[Any]]) -> list[Any]:
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.read() for _ in commands]

    def __call__(self, *command: Any) -> Any:
        return self.pipeline([list(command)])[0]


def encode(command: list[Any]) -> bytes:
    words = [one if isinstance(one, bytes) else str(one).encode() for one in command]
    strings = (b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
    return b"*%d\r\n" % len(words) + b"".join(strings)


class WithGateway(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Cluster())
        self.cluster.start_nodes()
        self.cluster.start_gateway()
        self.port = self.cluster.redis_port
        self.redis = self.connect(self.port)

    def connect(self, port: int) -> redis.Redis:
        client = redis.Redis("127.0.0.1", port, retry=None, socket_timeout=PATIENCE_S)
        return self.enterContext(client)
