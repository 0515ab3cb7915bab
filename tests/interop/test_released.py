"""The routes, file keys, metrics and JSON fields of all releases are still there, and the blocks of 0.1.0 open.

`released.txt` has entries `PLACE: NAME NAME ...;`. They only grow. A nested field is `outer.inner`,
and `a.b,c` stands for `a.b` and `a.c`.
`tests/released/` pins the fields of the public structs, also those that these runs do not print.
`cosmjs.js` uses the WebSocket of the RPC.
"""

import contextlib
import itertools
import json
import re
import socket
import subprocess
import tarfile
import tomllib
import unittest
import urllib.request

from support import (
    HERE,
    NEWEST_VERSION,
    PATIENCE_S,
    ROOT,
    Cluster,
    eventually,
    free_port,
    get,
    listens,
)


def expand(name):
    return map(".".join, itertools.product(*(part.split(",") for part in name.split("."))))


ENTRIES = (entry.split(":") for entry in (HERE / "released.txt").read_text().split(";")[:-1])
RELEASED = {place.strip(): [one for name in names.split() for one in expand(name)] for place, names in ENTRIES}
ALL_KEYS = (
    "--clients 2 --trusted-clients 1 --admins 2 --admins-needed 2 --allow-misbehaviour --tentative"
    " --transport udp --mtu 1400 --encryption on"
)


def fields(value, prefix=""):
    if isinstance(value, list):
        return {name for item in value for name in fields(item, prefix)}
    if isinstance(value, dict):
        inner = (fields(item, f"{prefix}{name}.") for name, item in value.items())
        return {prefix + name for name in value}.union(*inner)
    return set()


def last_line(cluster, command):
    """The JSON of a command, whatever its status."""
    done = subprocess.run(command.split(), cwd=cluster.path, capture_output=True, text=True, timeout=3 * PATIENCE_S)
    assert done.stdout, f"{command}: {done.stderr}"
    return json.loads(done.stdout.splitlines()[-1])


class Released(unittest.TestCase):
    def has(self, place, names):
        with self.subTest(place):
            self.assertEqual([name for name in RELEASED[place] if name not in names], [])

    def has_fields(self, place, value):
        self.has(place, fields(value))

    def has_soon(self, place, names):
        """For what background tasks report some time after the start. If a name never comes, `has` says which."""
        with contextlib.suppress(AssertionError):
            eventually(place, lambda: set(names()) >= set(RELEASED[place]))
            return
        self.has(place, names())

    def has_metrics(self, place, port):
        self.has_soon(place, lambda: re.findall(r"# TYPE (\w+)", get(port, "/metrics")[1]))

    def test_the_keys_of_files(self):
        def keys(cluster, file):
            return fields(tomllib.loads((cluster.path / file).read_text()))

        with Cluster(ALL_KEYS) as cluster:
            self.has("cluster.toml", keys(cluster, "node-0/cluster.toml"))
            cluster.start_nodes()
            client = cluster.run("twostep keygen new --cluster client-0/cluster.toml").strip()
            node = cluster.run("twostep keygen node-4 --node --cluster client-0/cluster.toml").strip()
            listed = cluster.run("twostep cluster clients list --cluster admin-0")
            known = re.search(r"\b[0-9a-f]{32}\b", listed)[0]
            changes = {
                "add-client": f"clients add {client} --read-only --sessions 9",
                "revoke-client": f"clients revoke {known}",
                "set": "set window=512",
                "rekey": f"rekey 3 {node}",
                "admins": f"admins --add {client}",
                "retention": "set retention=30d",
            }
            for name, change in changes.items():
                cluster.run(f"twostep cluster {change} --out {name} --yes --cluster admin-0")
                self.has(f"change {name}", keys(cluster, name))

    def test_a_node_and_its_gateway(self):
        with Cluster() as cluster:
            cluster.start_nodes()
            cluster.start("gateway", f"twostep gateway --cluster ../client-0 --redis 127.0.0.1:{cluster.redis_port}")
            cluster.run("twostep client put a 1 --cluster client-0")
            cluster.start("follow", "twostep client follow --from 1 --json --cluster ../client-0")
            self.has_fields("follow", json.loads(eventually("a line", lambda: re.search("{.*}", cluster.log("follow")))[0]))
            self.has_fields("bench --cluster", last_line(cluster, "twostep bench --json --for 1s --rate 100 --history calls --cluster client-0"))
            self.has_fields("check", last_line(cluster, "twostep check calls --json"))

            # With a node that is down, the lists of findings have entries.
            cluster.stop("node-3")
            port = cluster.ops_port
            eventually("a finding", lambda: json.loads(get(port, "/overview")[1])["findings"])
            self.has("routes of a node", [route for route in RELEASED["routes of a node"] if get(port, route)[0] == 200])
            overview = json.loads(get(port, "/overview")[1])
            self.has_fields("/overview", overview)
            self.has_fields("status", overview["witness"])
            self.has_fields("status", json.loads(get(port, "/status")[1]))
            self.has_fields("status", last_line(cluster, "twostep status --json --dir node-0"))
            self.has_fields("status of a node that is down", last_line(cluster, "twostep status --json --dir node-3"))
            self.has_metrics("/metrics", port)
            known = [name for name in RELEASED["control"] if "unknown variant" not in str(cluster.control(0, request=name))]
            self.has("control", known)

            eventually("the gateway listens", lambda: listens(cluster.redis_port))
            self.has("redis", [name for name in RELEASED["redis"] if b"unknown command" not in self.redis(cluster, name)])

    def test_the_order_over_http_and_a_mirror(self):
        with Cluster("--state-machine null --window 16 --checkpoint-every 8") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            mirror = free_port()
            cluster.start("mirror", f"twostep mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{mirror}")
            for route in "/order", "/order/batch":
                with urllib.request.urlopen(cluster.url + route, b'{"operation_base64":"dGVh"}', PATIENCE_S) as response:
                    self.has_fields(f"POST {route}", json.load(response))
            lines = get(cluster.http_port, "/order?from=oldest&until=newest&limit=9&progress=1")[1].splitlines()
            self.has_fields("GET /order", list(map(json.loads, lines)))
            for name, port in ("gateway", cluster.http_port), ("mirror", mirror):
                eventually("it is ready", lambda port=port: get(port, "/readyz")[0] == 200)
                self.has(f"routes of a {name}", [route for route in RELEASED[f"routes of a {name}"] if get(port, route)[0] == 200])
                self.has_metrics(f"/metrics of a {name}", port)
            self.has("state-machine.toml", tomllib.loads((cluster.path / "mirror/state-machine.toml").read_text()))

    def test_named_producers_over_http(self) -> None:
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()

            def check(place: str, query: str = "", body: bytes | None = None) -> dict[str, object]:
                method, path = place.split()
                request = urllib.request.Request(cluster.url + path + query, body, method=method)
                with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                    answer = json.load(response)
                self.has_fields(place, answer)
                return answer

            generation = check("POST /order/producers/NAME")["generation"]
            for sequence, route in enumerate(["append", "batch"]):
                query = f"?generation={generation}&sequence={sequence}"
                check(f"POST /order/producers/NAME/{route}", query, b'{"operation_base64":"dGVh"}')
            for place in "GET /order/producers", "GET /order/producers/NAME", "DELETE /order/producers/NAME":
                check(place)

    def test_consumers_pages_and_the_retention(self):
        with Cluster("--order") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()

            def check(place, query="", body=None, status=200):
                method, path = place.split()[:2]
                code, answer = cluster.http(method, path + query, body)
                self.assertEqual(code, status, answer)
                self.has_fields(place, answer)
                return answer

            def append(sequence, operation):
                return f"?generation={generation}&sequence={sequence}", operation

            generation = check("POST /order/producers/NAME")["generation"]
            first, last = (check("POST /order/producers/NAME/append", *append(sequence, b"tea"))["cursor"] for sequence in (0, 1))
            check("POST /order/producers/NAME/append that is refused", *append(1, b"milk"), status=422)
            check("GET /order/end")
            check("GET /order/page", "?from=oldest&until=newest&details=1")
            lines = get(cluster.http_port, "/order?from=oldest&limit=2&details=1")[1].splitlines()
            self.has_fields("GET /order with details", list(map(json.loads, lines)))

            check("PUT /order/consumers/NAME", body=json.dumps({"cursor": last, "digest": "abc"}).encode())
            check("PUT /order/consumers/NAME that is refused", body=json.dumps({"cursor": first}).encode(), status=409)
            check("GET /order/consumers")
            for command in "consumers", "cluster show":
                self.has_fields(command, last_line(cluster, f"twostep {command} --json --cluster admin-0"))
            port = cluster.ops_port

            def counters():
                return fields(json.loads(re.sub("@[0-9a-f]{32}", "@CLIENT", get(port, "/status")[1]))["counters"])

            self.has_soon("later counters", counters)
            for route in RELEASED["routes of a node that may stop"]:
                eventually(route, lambda route=route: get(port, route)[0] == 200)
            check("DELETE /order/consumers/NAME")

    def redis(self, cluster, command):
        with socket.create_connection(("127.0.0.1", cluster.redis_port), PATIENCE_S) as stream:
            stream.sendall(f"{command}\r\n".encode())
            return stream.recv(4096)

    def test_the_reports_of_commands(self):
        commands = [
            "sim --seeds 0..3 --faults all",
            "sim --seed 1",
            "sim --rules s1-literal --seeds 0..5000",
            "bench --for 1s --rate 100",
            "bench --order --for 1s --rate 100",
            "bench --producers 1 --for 1s --rate 100",
            "bench --baseline --rounds 1 --for 200ms",
            "bench --laggard --missed 1000 --for 1s --rate 1000",
            "dev --for 2s --rate 100 --misbehave double-voter",
            "chaos --only kill-one --rounds 1 --seed 1",
        ]
        with Cluster() as cluster:
            for command in commands:
                self.has_fields(command, last_line(cluster, f"twostep {command} --json"))

    def test_the_routes_of_dev(self):
        port = free_port()
        with Cluster() as cluster:
            cluster.start("dev", f"twostep dev --rate 100 --no-browser --page 127.0.0.1:{port}")
            eventually("the page", lambda: get(port, "/")[0] == 200)
            self.assertEqual(get(port, "/overview")[0], 200)
            button = urllib.request.Request(f"http://127.0.0.1:{port}/keys/h", b"", {"twostep-buttons": "yes"})
            urllib.request.urlopen(button, timeout=PATIENCE_S).close()
            cluster.terminate("dev")

    def test_the_routes_of_the_development_server(self):
        page = free_port()
        with Cluster() as cluster:
            cluster.start("dev", f"twostep dev --order --no-browser --port {page + 1}")
            eventually("the gateway is ready", lambda: get(page + 1, "/readyz")[0] == 200)
            for route in RELEASED["routes of dev --order"]:
                eventually(route, lambda route=route: get(page, route)[0] == 200)
            cluster.terminate("dev")

    def test_blocks_of_the_release_open_and_the_rpc_has_its_fields(self):
        with Cluster() as cluster:
            with tarfile.open(ROOT / "tests/processes/formats/0.1.0-all.tar.gz") as archive:
                archive.extractall(cluster.path / "old", filter="data")
            cluster.path /= "old/abci"
            for file in cluster.path.glob("*/cluster.toml"):
                ports = iter(range(cluster.base_port, cluster.base_port + 4))
                file.write_text(re.sub(r"127\.61\.0\.2:\d+", lambda _, ports=ports: f"127.0.0.1:{next(ports)}", file.read_text()))
            # The applications are empty, so they get a snapshot and all blocks since.
            digests = json.loads((cluster.path / "digests.json").read_text())
            for node in range(4):
                port = free_port()
                cluster.start(f"app-{node}", f"abci-store {port}")
                cluster.start_node(node, f"--state-machine abci --abci tcp://127.0.0.1:{port} --ops 127.0.0.1:{cluster.ops_port + node}")
                if node == 0:
                    eventually("the state of the release", lambda: cluster.status(0).get("status", {}).get("digests") == digests)
            cluster.start_gateway()

            blocks = json.loads((cluster.path / "blocks.json").read_text())
            done = cluster.rpc("broadcast_tx_commit", tx="new=1")
            self.assertEqual(int(done["height"]), max(map(int, blocks)) + 1)
            for height, answers in blocks.items():
                self.assertEqual(cluster.rpc("block", height=int(height))["block_id"], answers["block"]["block_id"])
                results = cluster.rpc("block_results", height=int(height))
                self.assertEqual(results["app_hash"], answers["block_results"]["app_hash"])
            self.assertEqual(cluster.rpc("abci_query", data="k7")["response"]["value"], "Nw==")

            self.has_fields("rpc broadcast_tx_commit", done)
            self.has_fields("rpc tx", json.loads(get(cluster.http_port, f"/tx?hash=0x{done['hash']}")[1]))
            self.assertEqual(cluster.rpc("health"), {})
            for method in "status", "abci_info", "abci_query", "block", "block_results":
                self.has_fields(f"rpc {method}", cluster.rpc(method))
            for method in "broadcast_tx_sync", "broadcast_tx_async":
                self.has_fields(f"rpc {method}", cluster.rpc(method, tx=f"{method}=1"))
            request = json.dumps({"id": 1, "method": "nothing"}).encode()
            with urllib.request.urlopen(cluster.url, request, PATIENCE_S) as response:
                self.has_fields("rpc error", json.load(response))
            cluster.run(f"twostep cluster set version={NEWEST_VERSION} --yes --timeout 40s --cluster admin-0")
            self.assertEqual(cluster.rpc("broadcast_tx_commit", tx="newer=1")["tx_result"]["code"], 0)
            self.has_metrics("/metrics with a chain", cluster.ops_port)
            self.has_metrics("/metrics of a gateway with a chain", cluster.http_port)
