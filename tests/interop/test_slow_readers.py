"""A gateway and the nginx of `deploy/` wait for a slow reader, but not for a dead one."""

import ctypes
import http.client
import socket
import ssl
import struct
import time
import unittest

from proxy import start_nginx
from support import Cluster, eventually, free_port, get

# Longer than nginx's default `send_timeout`, and than the gateway's search for a dead peer.
PAUSE_S = 80
# Together they exceed the buffers of both connections.
OPERATIONS = 100
SO_ATTACH_FILTER = 26
BPF_RETURN = 6


def ignore_all_packets(stream: socket.socket) -> None:
    """Its peer sees a machine that has died."""
    program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN, 0, 0, 0))
    stream.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))


class SlowReaders(unittest.TestCase):
    def test_a_paused_reader_gets_everything_and_dead_ones_lose_their_streams(self):
        cluster, port = self.enterContext(Cluster("--order")), free_port()
        cluster.start_nodes()
        cluster.start("gateway", f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{port}")
        eventually("it is ready", lambda: get(port, "/readyz")[0] == 200)
        address = start_nginx(cluster, [port]).removeprefix("https://")
        proxy = http.client.HTTPSConnection(address, timeout=30, context=ssl.create_default_context(cafile=cluster.path / "tls.crt"))
        self.addCleanup(proxy.close)
        for _ in range(OPERATIONS):
            proxy.request("POST", "/order", bytes(250_000))
            self.assertIn(b"cursor", proxy.getresponse().read())
        proxy.request("GET", "/order?from=1&until=newest")
        paused = proxy.getresponse()
        # Only the second one has bytes in flight.
        for query in "from=newest", "progress=1":
            dead = self.enterContext(socket.create_connection(("127.0.0.1", port), 30))
            dead.sendall(f"GET /order?{query} HTTP/1.1\r\n\r\n".encode())
            self.assertIn(b"200 OK", dead.recv(4096))
            ignore_all_packets(dead)
        time.sleep(PAUSE_S)
        self.assertEqual(sum(1 for _ in paused), OPERATIONS)
        eventually("all streams end", lambda: "gateway_streams 0\n" in get(port, "/metrics")[1])
