"""The nginx of `deploy/`, with its real timeouts, in front of gateways that freeze."""

import base64
import http.client
import json
import signal
import ssl
import time
import unittest

from proxy import start_nginx
from support import Cluster, eventually, free_port, get

# It covers nginx's wait for one gateway, but not for a second one.
ANSWER_WITHIN_S = 50


class FrozenGateways(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster("--order"))
        self.cluster.start_nodes()
        self.ports = [free_port(), free_port()]
        for port in self.ports:
            self.cluster.start(str(port), f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{port}")
        self.wait_ready()
        self.address = start_nginx(self.cluster, self.ports).removeprefix("https://")
        self.tls = ssl.create_default_context(cafile=self.cluster.path / "tls.crt")

    def wait_ready(self):
        eventually("both are ready", lambda: all(get(port, "/readyz")[0] == 200 for port in self.ports))

    def signal_gateways(self, number):
        for port in self.ports:
            self.cluster.processes[str(port)].send_signal(number)

    def send(self, method, path, body=None, **headers):
        connection = http.client.HTTPSConnection(self.address, timeout=ANSWER_WITHIN_S, context=self.tls)
        self.addCleanup(connection.close)
        connection.request(method, path, body, headers)
        return connection

    def append_for(self, seconds):
        """The statuses of appends one after the other."""
        until, statuses = time.monotonic() + seconds, []
        while time.monotonic() < until:
            connection = self.send("POST", "/order", "tea")
            statuses.append(connection.getresponse().status)
            connection.close()
        return set(statuses)

    def test_no_append_goes_to_a_frozen_gateway(self):
        self.cluster.processes[str(self.ports[0])].send_signal(signal.SIGSTOP)
        self.assertEqual(self.append_for(12), {200})

    def test_no_append_fails_while_the_gateways_restart_in_turn(self):
        for port in self.ports:
            self.cluster.terminate(str(port))
            self.assertEqual(self.append_for(1), {200})
            self.cluster.start(str(port), f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{port}")
            self.wait_ready()
        self.assertEqual(self.append_for(1), {200})

    def test_history_stays_readable_without_a_quorum_and_appends_return_with_it(self):
        self.append_for(0.2)
        self.cluster.stop("node-2")
        self.cluster.stop("node-3")
        eventually("no gateway is ready", lambda: all(get(port, "/readyz")[0] == 503 for port in self.ports))
        for _ in range(4):
            self.assertIn(b"dGVh", self.send("GET", "/order?from=oldest").getresponse().readline())
        failed = json.load(self.send("POST", "/order", "tea").getresponse())
        self.assertEqual(failed["reason"], "no_quorum")
        self.cluster.start_nodes([2, 3])
        self.wait_ready()
        self.assertEqual(self.append_for(1), {200})

    def test_only_a_silent_stream_keeps_waiting_and_no_append_is_repeated(self):
        generation = json.load(self.send("POST", "/order/producers/p").getresponse())["generation"]
        silent = self.send("GET", "/order?from=oldest").getresponse()
        with_progress = self.send("GET", "/order?progress=1").getresponse()
        self.signal_gateways(signal.SIGSTOP)
        reads = "order?progress=1 order?from=oldest&until=newest order/end order/page order/producers order/consumers readyz openapi.json"
        requests = [
            ("POST", "/order", "tea"),
            ("POST", "/order/batch", '{"operation_base64":"bWlsaw=="}'),
            ("POST", f"/order/producers/p/append?generation={generation}&sequence=0", "scone"),
            ("POST", "/order/producers/q"),
            ("DELETE", "/order/producers/q"),
            ("PUT", "/order/consumers/c", "{}"),
            ("DELETE", "/order/consumers/c"),
            *(("GET", f"/{path}") for path in reads.split()),
        ]
        sent = {request: self.send(*request) for request in requests}
        events = self.send("GET", "/order", Accept="text/event-stream")
        for request, connection in sent.items():
            self.assertEqual(connection.getresponse().status, 504, request)
        self.assertEqual(events.getresponse().read(), b"retry: 1000\n")
        self.assertRaises(http.client.IncompleteRead, with_progress.read)
        # nginx logs each try. The two further ones are `events` and `with_progress`.
        tries = [line for line in self.cluster.log("nginx").splitlines() if "upstream timed out" in line and "subrequest" not in line]
        self.assertEqual(len(tries), len(requests) + 2)

        self.signal_gateways(signal.SIGCONT)
        self.wait_ready()
        eventually("nginx serves again", lambda: self.send("POST", "/order", "last").getresponse().status == 200)
        earlier = list(iter(lambda: base64.b64decode(json.loads(silent.readline())["operation_base64"]), b"last"))
        self.assertCountEqual(earlier, set(earlier))
