"""The examples, a stock client of events and two mirrors follow a cluster through `twostep chaos`. All but the
mirrors go through nginx. CHAOS_FOR says for how long, such as 10m.
"""

import base64
import contextlib
import itertools
import json
import os
import random
import re
import signal
import sqlite3
import ssl
import subprocess
import sys
import time
import unittest
import urllib.error
import urllib.request
from unittest import mock

from proxy import start_nginx
from support import (
    HERE,
    PATIENCE_S,
    ROOT,
    Cluster,
    eventually,
    free_port,
    get,
    released,
)

EXAMPLES = ROOT / "examples/order"
BATCH = 5


def answer(port, path):
    status, text = get(port, path)
    return json.loads(text) if status == 200 else {}


def whole_lines(path):
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]]


def of_stream(lines):
    return [(*map(int, one["cursor"][9:].split(".")), base64.b64decode(one["operation_base64"])) for one in lines]


class Lines:
    """The whole lines of a file that grows."""

    def __init__(self, path):
        self.path = path
        self.offset = 0
        self.seen = 0
        self.last = b""

    def count(self):
        with open(self.path, "rb") as file:
            file.seek(self.offset)
            for line in itertools.takewhile(lambda line: line.endswith(b"\n"), file):
                self.offset += len(line)
                self.seen += 1
                self.last = line
        return self.seen


def rows_of(database):
    with contextlib.suppress(sqlite3.OperationalError), contextlib.closing(sqlite3.connect(database)) as copy:
        return copy.execute("select count(*) from operations").fetchone()[0]
    return 0


def reach(what, figure, goal):
    """Waits for as long as the figure grows towards its goal."""
    while (before := figure()) < goal:
        time.sleep(1)
        eventually(f"{what} beyond {before}, of {goal}", lambda before=before: figure() > before)


class Followers(unittest.TestCase):
    def start_piped(self, host, name, command, **pipes):
        with open(host.path / f"{name}.out", "w") as out, open(host.path / f"{name}.log", "w") as log:
            host.processes[name] = subprocess.Popen(command.split(), cwd=host.path, stdout=out, stderr=log, **pipes)
        return host.processes[name]

    def wait_caught_up(self, host, batches, mirrors):
        """Waits until all batches are appended, and all followers have the order up to there. Returns its length."""
        producers = [Lines(host.path / f"{name}-producer.out") for name in ("go", "python")]
        reach("batches are appended", lambda: sum(one.count() for one in producers), batches)
        last = max(int(json.loads(one.last)["first"][9:].split(".")[0]) for one in producers if one.last)
        reference = Lines(host.path / "reference.out")
        reach("the reference advances", lambda: reference.count() and json.loads(reference.last)["decree"], last + 1)
        count, decree = reference.count(), json.loads(reference.last)["decree"]
        for name in "go/copy.jsonl", "events.out":
            reach(f"{name} grows", Lines(host.path / name).count, count)
        reach("copy.db grows", lambda: rows_of(host.path / "python/copy.db"), count)
        for port in mirrors:
            reach("a mirror advances", lambda port=port: answer(port, "/status").get("checked", 0), decree)
        return count

    def test_each_operation_comes_once_although_all_are_killed(self):
        # Its own nodes stay down. It holds the folders and ends the processes.
        with Cluster() as host:
            lasting = os.environ.get("CHAOS_FOR", "40s")
            lasting_s = int(lasting[:-1]) * {"s": 1, "m": 60}[lasting[-1]]
            # The test ends it, once the followers have caught up.
            host.start("chaos", f"env TMPDIR={host.path}/chaos twostep chaos --for {lasting_s + 10 * PATIENCE_S}s --json")
            chaos = host.processes["chaos"]
            self.addCleanup(chaos.wait)
            eventually("chaos begins", lambda: "READY" in host.log("chaos") or "round" in host.log("chaos"))
            (folder,) = host.path.glob("chaos/*/client-0")
            subprocess.run(["cp", "-r", folder, host.path / "client"], check=True)
            (host.path / "token").write_text("s3cret")
            mirrors, gateways = [free_port(), free_port()], [free_port(), free_port()]
            url, certificate = start_nginx(host, gateways), str(host.path / "tls.crt")
            self.enterContext(mock.patch.dict(os.environ, TWOSTEP_TOKEN="s3cret", SSL_CERT_FILE=certificate, NODE_EXTRA_CA_CERTS=certificate))
            commands = {"python": f"{sys.executable} {EXAMPLES}/replica.py {url} copy.db", "go": f"go-replica {url} copy.jsonl"}
            for port in gateways:
                commands[f"gateway-{port}"] = f"twostep gateway --cluster ../client --http 127.0.0.1:{port} --http-token-file ../token"
            for port in mirrors:
                commands[f"mirror-{port}"] = f"twostep mirror --cluster ../client --dir . --ops 127.0.0.1:{port}"
            for name, command in commands.items():
                host.start(name, command)
            steady = {
                "reference": "twostep client follow --from 1 --json --timeout 60s --cluster client",
                "events": f"node {HERE}/events.js {url}/order?from=1",
                "go-producer": f"go-producer {url} go",
                "python-producer": f"{sys.executable} {EXAMPLES}/producer.py {url} python",
            }
            for name, command in steady.items():
                self.enterContext(self.start_piped(host, name, command, stdin=subprocess.PIPE).stdin)

            draw, kills, batches = random.Random(1), 0, 0
            until = time.monotonic() + 0.9 * lasting_s
            while time.monotonic() < until and chaos.poll() is None:
                for _ in range(draw.randrange(40)):
                    time.sleep(0.1)
                    name, batches = draw.choice(["go-producer", "python-producer"]), batches + 1
                    lines = "".join(f"{name} {batches} {place}\n" for place in range(BATCH))
                    os.write(host.processes[name].stdin.fileno(), f"{lines}\n".encode())
                chosen = draw.choice([*([name] for name in commands), [f"gateway-{port}" for port in gateways]])
                for name in chosen:
                    self.assertIsNone(host.processes[name].poll(), host.log(name)[-2000:])
                    (host.terminate if draw.random() < 0.3 else host.stop)(name)
                time.sleep(len(chosen) - 1)
                for name in chosen:
                    host.start(name, commands[name])
                kills += len(chosen)
            count = self.wait_caught_up(host, batches, mirrors)
            chaos.send_signal(signal.SIGINT)
            self.assertEqual(chaos.wait(), 0)
            for name in steady:
                self.assertIsNone(host.processes[name].poll(), host.log(name)[-2000:])

            expected = [(one["decree"], one["index"], bytes.fromhex(one["operation"])) for one in whole_lines(host.path / "reference.out")]
            copy = sqlite3.connect(host.path / "python/copy.db")
            copies = {
                "python": copy.execute("select * from operations order by rowid").fetchall(),
                "go": of_stream(whole_lines(host.path / "go/copy.jsonl")),
                "events": of_stream(whole_lines(host.path / "events.out")),
            }
            copy.close()
            for name, rows in copies.items():
                common = min(len(rows), len(expected))
                self.assertTrue(rows[:common] == expected[:common] and common >= count > 0, (name, len(rows), len(expected)))
                places = [row[:2] for row in rows]
                self.assertTrue(places == sorted(set(places)), name)
            appended = self.check_batches(host, expected)
            self.assertEqual(appended, batches)

            statuses = [answer(port, "/status") for port in mirrors]
            digests = [answer(port, "/digest") for port in mirrors]
            print(f"{kills} kills, {appended} batches, {[len(rows) for rows in copies.values()]} of {len(expected)} operations; {statuses} {digests}")
            print(host.log("chaos").splitlines()[-1])
            for status in statuses:
                self.assertGreaterEqual(status["checked"], expected[count - 1][0])
            if digests[0]["decree"] == digests[1]["decree"]:
                self.assertEqual(digests[0], digests[1])

    def check_batches(self, host, order):
        """Each batch stands whole, once, and where its producer was told. Returns their number."""
        total = 0
        for name in "go-producer", "python-producer":
            rows = [(decree, index, *map(int, text.split()[1:])) for decree, index, text in order if text.startswith(name.encode())]
            firsts = rows[::BATCH]
            whole = [(decree, index + place, number, place) for decree, index, number, _ in firsts for place in range(BATCH)]
            self.assertTrue(rows == whole, name)
            numbers = [first[2] for first in firsts]
            self.assertEqual(numbers, sorted(set(numbers)))
            told = [one["first"][9:] for one in whole_lines(host.path / f"{name}.out")]
            common = min(len(told), len(firsts))
            self.assertEqual(told[:common], [f"{decree}.{index}" for decree, index, *_ in firsts[:common]])
            total += len(firsts)
        return total


class Producers(unittest.TestCase):
    def test_each_example_is_one_page(self):
        lines = [len(path.read_text().splitlines()) for path in EXAMPLES.glob("*.*")]
        self.assertEqual(len(lines), 4)
        self.assertLessEqual(max(lines), 80)

    def test_the_examples_take_files_as_people_save_them(self):
        operations = ["tea", *["a" * 900] * 100, "x" * 200_000, "milk"]
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            for command in ["go-producer", cluster.url], [sys.executable, EXAMPLES / "producer.py", cluster.url]:
                subprocess.run(command, input="\r\n".join(operations).encode("utf-8-sig"), check=True, capture_output=True, timeout=60)
                refused = subprocess.run(command, input="tea\r\n".encode("utf-16"), check=False, capture_output=True, timeout=60)
                self.assertTrue(refused.returncode == 1 and b"UTF-16" in refused.stderr, refused)
            with urllib.request.urlopen(f"{cluster.url}/order?from=oldest&until=newest") as stream:
                followed = [operation.decode() for *_, operation in of_stream(map(json.loads, stream))]
            self.assertTrue(followed == operations * 2)


class Routes(unittest.TestCase):
    def test_the_gateway_keeps_to_its_description(self):
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            (cluster.path / "token").write_text("s3cret")
            cluster.start_gateway("--http-token-file ../token")
            # Without `until` no stream would end.
            settings = '[[operations]]\ninclude-operation-id = "stream"\nparameters = { until = "newest" }\n'
            (cluster.path / "schemathesis.toml").write_text(settings)
            # schemathesis has no serializer for lines of JSON.
            (cluster.path / "hooks.py").write_text('import schemathesis\nschemathesis.serializer.alias("application/x-ndjson", "text/plain")\n')
            self.enterContext(mock.patch.dict(os.environ, SCHEMATHESIS_HOOKS="hooks"))
            checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,unsupported_method"
            command = [f"{os.environ['INTEROP']}/schemathesis/bin/schemathesis", "run", f"{cluster.url}/openapi.json", "--seed", "1"]
            command += ["--checks", checks, "--max-examples", "50", "--header", "Authorization: Bearer s3cret"]
            # An append behind a gap waits for the gateway's timeout of 30 s before it is refused.
            command += ["--request-timeout", "60"]
            done = subprocess.run(command, cwd=cluster.path, capture_output=True, text=True, timeout=600)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_proxy_serves_a_name_through_each_gateway(self) -> None:
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            ports = [free_port(), free_port()]
            for port in ports:
                cluster.start(str(port), f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{port}")
            eventually("both are ready", lambda: all(get(port, "/readyz")[0] == 200 for port in ports))
            url = start_nginx(cluster, ports)
            tls = ssl.create_default_context(cafile=cluster.path / "tls.crt")

            def ask(method: str, path: str) -> dict[str, object]:
                with urllib.request.urlopen(urllib.request.Request(url + path, method=method), timeout=60, context=tls) as response:
                    return json.load(response)

            def served(route: str) -> list[int]:
                return [port for port in ports if f'route="{route}"' in get(port, "/metrics")[1]]

            name = "/order/producers/a%2Fb"
            generation = ask("POST", name)["generation"]
            for sequence in range(4):
                ask("POST", f"{name}/append?generation={generation}&sequence={sequence}")
            self.assertEqual(served("producer_append"), ports)
            self.assertEqual(ask("GET", "/order/consumers"), {"consumers": []})
            self.assertEqual(set(ask("GET", "/order/end")), {"oldest", "newest"})
            cluster.stop(str(ports[0]))
            listed, deleted = ask("GET", "/order/producers"), ask("DELETE", name)
            self.assertEqual((listed, deleted["name"], deleted["next"]), ({"producers": [deleted]}, "a/b", 4))

    def test_names_get_501_until_the_cluster_switches_to_version_4(self) -> None:
        with Cluster("--state-machine null", program=released("0.3.0")) as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            names, query = f"{cluster.url}/order/producers", f"?generation={'0' * 32}&sequence=0"
            requests = [urllib.request.Request(f"{names}/p", method=method) for method in ("GET", "POST", "DELETE")]
            requests += [urllib.request.Request(f"{names}/p/{route}{query}", b'{"operation_base64":""}') for route in ("append", "batch")]
            requests += [urllib.request.Request(f"{cluster.url}/order/{route}") for route in ("end", "consumers")]
            commit = b'{"cursor":"00000000-1.0"}'
            requests += [urllib.request.Request(f"{cluster.url}/order/consumers/c", commit, method=method) for method in ("PUT", "DELETE")]
            for request in urllib.request.Request(names), *requests:
                with self.assertRaises(urllib.error.HTTPError) as refusal:
                    urllib.request.urlopen(request, timeout=60)
                with refusal.exception as error:
                    self.assertEqual((error.code, b"version=4" in error.read()), (501, True))
            retain = "twostep cluster set retention=forever --cluster admin-0"
            early = subprocess.run(retain.split(), cwd=cluster.path, capture_output=True, timeout=60)
            self.assertEqual((early.returncode, b"version=4" in early.stderr), (65, True))
            cluster.run("twostep cluster set version=4 --yes --timeout 30s --cluster admin-0")
            cluster.run(retain)
            with urllib.request.urlopen(f"{names}/p", b"", 60) as response:
                self.assertEqual(json.load(response)["next"], 0)

    def test_a_follower_of_the_second_release_gets_the_operations_of_a_batch(self):
        old = released("0.2.0")
        with Cluster("--state-machine null", program=old) as cluster:
            cluster.start_nodes()
            cluster.run("cp -r client-0 old-client")
            cluster.run("twostep cluster set version=3 --yes --timeout 30s --cluster admin-0")
            cluster.start_gateway()
            lines = b'{"operation_base64":"dGVh"}\n{"operation_base64":"bWlsaw=="}'
            request = urllib.request.Request(f"{cluster.url}/order/batch", lines, {"Idempotency-Key": "k"})
            for _ in range(2):
                with urllib.request.urlopen(request) as response:
                    places = json.load(response)
            until = cluster.status(1)["status"]["executed"]
            followed = cluster.run(f"{old} client follow --from 1 --until {until} --json --cluster old-client").splitlines()
            followed = [(one["cursor"], bytes.fromhex(one["operation"])) for one in map(json.loads, followed)]
            self.assertEqual(followed, [(places["first"], b"tea"), (places["last"], b"milk")])

    def test_a_proof_that_the_second_release_writes_in_version_3_verifies_without_marks(self):
        old = released("0.2.0")
        with Cluster("--state-machine null", program=old) as cluster:
            cluster.start_nodes()
            cluster.run("cp -r client-0 old-client")
            name = re.findall(r"^cluster (\S+)", cluster.run("twostep cluster show --cluster admin-0"), re.MULTILINE)[0]
            cluster.run("twostep cluster set version=3 --yes --timeout 30s --cluster admin-0")
            cluster.start_gateway()
            with urllib.request.urlopen(f"{cluster.url}/order", b"tea") as response:
                first = json.load(response)["decree"]
            for program, is_marked in (old, False), ("twostep", True):
                cluster.run(f"{program} client follow --from {first} --proof {is_marked} --cluster old-client")
                proven = json.loads(cluster.run(f"twostep check {is_marked} --id {name} --json"))
                self.assertEqual((proven["operations"], proven["unmarked_decrees"] == 0), (1, is_marked))
