"""A cluster of real processes in a temporary folder, with a gateway."""

import itertools
import json
import os
import random
import socket
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PATIENCE_S = 60
COMMITS = {"0.2.0": "ddb22770", "0.3.0": "e06cae16", "0.4.0": "09e33fe5"}
# The newest protocol version of each release, and of today's program.
VERSIONS = {"0.1.0": 1, "0.2.0": 2, "0.3.0": 3, "0.4.0": 4}
NEWEST_VERSION = 5
SWITCH = f"twostep cluster set version={NEWEST_VERSION} --yes --timeout 30s --cluster admin-0"
# Below the ports that the kernel gives to outgoing connections.
_ports = itertools.count(random.randrange(10_000, 20_000), 4)
isolated = unittest.skipUnless(os.environ.get("ISOLATED"), "this machine permits no namespaces")


def released(version):
    """The program of a release, which `run` builds."""
    program = f"{os.environ['RELEASES']}/{version}/twostep"
    assert os.path.exists(program), f"this test needs release {version}, so start tests/interop/run without --alone"
    return program


def extract_examples(release: str, folder: Path) -> Path:
    """Copies the directory `examples` of a release into the folder."""
    archive = subprocess.check_output(["git", "archive", COMMITS[release], "examples"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return folder / "examples"


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port():
    """The first of four free ports."""
    return next(port for port in _ports if not any(map(listens, range(port, port + 4))))


def eventually(what, ask):
    until = time.monotonic() + PATIENCE_S
    while not (answer := ask()):
        assert time.monotonic() < until, f"never: {what}"
        time.sleep(0.05)
    return answer


def get(port, path):
    """The status code and the body. The code is 0 if nothing answers."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=PATIENCE_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return 0, ""


class Cluster:
    def __init__(self, flags="", make="testnet", program="twostep"):
        self._folder = tempfile.TemporaryDirectory()
        self.path = Path(self._folder.name)
        self.processes, self.supervised = {}, {}
        self._lock, self._ended = threading.RLock(), threading.Event()
        self.redis_port, self.http_port = free_port(), free_port()
        self.url = f"http://127.0.0.1:{self.http_port}"
        self.base_port, _, self.ops_port, _ = (free_port() for _ in range(4))
        self.run(f"{program} {make} --dir . --base-port {self.base_port} --ops 127.0.0.1:{self.ops_port} {flags}")
        threading.Thread(target=self._supervise, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self._ended.set()
        for name in list(self.processes):
            self.stop(name)
            if failure:
                print(f"--- {name}\n{self.log(name)[-1500:]}")
        self._folder.cleanup()

    def run(self, command):
        done = subprocess.run(command.split(), cwd=self.path, capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def start(self, name, command, supervised=False):
        """Runs a process in the folder of this name. A supervised one starts again whenever it ends."""
        (self.path / name).mkdir(exist_ok=True)
        with self._lock, open(self.path / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command.split(), cwd=self.path / name, stdout=log, stderr=log)
            if supervised:
                self.supervised[name] = command

    def stop(self, name):
        with self._lock:
            self.supervised.pop(name, None)
            self.processes[name].kill()
            self.processes[name].wait()

    def _supervise(self):
        while not self._ended.wait(0.1):
            with self._lock:
                for name, command in self.supervised.items():
                    if self.processes[name].poll() is not None:
                        self.start(name, command)

    def log(self, name):
        return (self.path / f"{name}.log").read_text(errors="replace")

    def start_node(self, node, flags=""):
        self.start(f"node-{node}", f"twostep node --config config.toml {flags}")

    def start_nodes(self, nodes=range(4)):
        for node in nodes:
            self.start_node(node)
        self.wait_ready(nodes)

    def wait_ready(self, nodes=range(4)):
        for node in nodes:
            eventually(f"node {node} is ready", lambda: get(self.ops_port + node, "/readyz")[0] == 200)

    def terminate(self, name):
        self.processes[name].terminate()
        return self.processes[name].wait(PATIENCE_S)

    def configure(self, node, key, value):
        path = self.path / f"node-{node}/config.toml"
        others = [line for line in path.read_text().splitlines() if not line.startswith(f"{key} =")]
        path.write_text("\n".join([*others, f"{key} = {json.dumps(value)}", ""]))

    def start_gateway(self, flags="", timeout="30s"):
        listen = f"--redis 127.0.0.1:{self.redis_port} --http 127.0.0.1:{self.http_port}"
        self.start("gateway", f"twostep gateway --cluster ../client-0 --timeout {timeout} {listen} {flags}")
        eventually("the gateway listens", lambda: listens(self.http_port))

    def status(self, node):
        return self.control(node, request="status", digests=True)

    def control(self, node, **request):
        """The answer of a node's control socket."""
        with socket.socket(socket.AF_UNIX) as control:
            if control.connect_ex(str(self.path / f"node-{node}/control.sock")):
                return {}
            control.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(control.makefile().readline())

    def http(self, method: str, path: str, body: bytes | None = None) -> tuple[int, Any]:
        """The status code and the JSON of the gateway's answer."""
        request = urllib.request.Request(self.url + path, body, method=method)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    def rpc(self, method, attempts=300, **params):
        query = urllib.parse.urlencode({name: json.dumps(value) for name, value in params.items()})
        with urllib.request.urlopen(f"{self.url}/{method}?{query}", timeout=PATIENCE_S) as response:
            answer = json.load(response)
        if "the applications give no answer" in str(answer) and attempts:
            # They start. Nothing was ordered.
            time.sleep(0.1)
            return self.rpc(method, attempts - 1, **params)
        assert "result" in answer, answer
        return answer["result"]

    def resident_mib(self, name):
        pages = Path(f"/proc/{self.processes[name].pid}/statm").read_text().split()[1]
        return int(pages) / 256
