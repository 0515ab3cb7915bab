"""What operators connect to a node: Prometheus, a browser, systemd, Kubernetes, and a reader of the network."""

import json
import os
import pty
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from support import HERE, PATIENCE_S, ROOT, Cluster, eventually, free_port, get, isolated


def rolling_restart(cluster, load, nodes=range(4)):
    """Restarts the nodes with SIGTERM, one after the other. Returns the report of the load."""
    cluster.start("load", f"twostep bench --cluster ../client-0 --for 200s --json {load}")
    time.sleep(1.5)
    for node in nodes:
        cluster.run(f"twostep safe-to-stop --dir node-{node} --wait 20s")
        assert cluster.terminate(f"node-{node}") == 0
        time.sleep(0.3)
        cluster.start_nodes([node])
    cluster.processes["load"].send_signal(signal.SIGINT)
    cluster.processes["load"].wait(PATIENCE_S)
    return json.loads(cluster.log("load").splitlines()[-1])


class Operations(unittest.TestCase):
    def check(self, command, **more):
        done = subprocess.run(command.split(), capture_output=True, text=True, timeout=5 * PATIENCE_S, **more)
        self.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def test_metrics_and_health_despite_idle_connections(self):
        with Cluster() as cluster:
            port = cluster.ops_port
            cluster.start_node(0)
            eventually("it is alive", lambda: get(port, "/healthz") == (200, "ok\n"))
            self.assertRegex(str(get(port, "/readyz")), "503, 'no quorum: . of 4 acceptors")
            self.assertRaisesRegex(AssertionError, "orders: NO", cluster.run, f"twostep status --ops 127.0.0.1:{port}")
            cluster.start_nodes([1, 2, 3])
            for _ in range(100):
                self.enterContext(socket.create_connection(("127.0.0.1", port)))
            cluster.run("twostep client put a b --cluster client-0")
            eventually("it counts", lambda: "twostep_operations_total 1" in get(port, "/metrics")[1])
            metrics = get(port, "/metrics")[1]
            self.assertEqual(self.check("promtool check metrics", input=metrics), "")
            self.assertRegex(metrics, r'twostep_stage_duration_seconds_bucket\{.*le="\+Inf".*\} [1-9]')

    @unittest.skipUnless(os.geteuid() == 0, "only root may stop a thread of another process")
    def test_a_stuck_loop_shows_as_stuck(self):
        with Cluster() as cluster:
            cluster.start_nodes()
            # PTRACE_SEIZE and PTRACE_INTERRUPT stop one thread: that of the loop.
            freeze = "import ctypes,time; [ctypes.CDLL(None).ptrace(call, %d, 0, 0) for call in (0x4206, 0x4207)]; time.sleep(99)"
            with subprocess.Popen(["python", "-c", freeze % cluster.processes["node-0"].pid]) as debugger:
                try:
                    eventually("it is stuck", lambda: get(cluster.ops_port, "/healthz")[1].startswith("stuck"))
                    self.assertIn("twostep_responsive 0", get(cluster.ops_port, "/metrics")[1])
                finally:
                    debugger.kill()
            cluster.wait_ready([0])

    def test_top_shows_rates_until_q(self):
        with Cluster() as cluster:
            cluster.start_nodes()
            terminal, child = pty.openpty()
            command = f"timeout --foreground {PATIENCE_S} twostep top --ops 127.0.0.1:{cluster.ops_port}"
            top = subprocess.Popen(command.split(), stdin=child, stdout=child)
            os.close(child)
            shown = b""
            while not re.search(b"orders: yes.*operations/s.* 3  ready", shown, re.S):
                shown += os.read(terminal, 4096)
            os.write(terminal, b"q")
            self.assertEqual(top.wait(), 0)
            os.close(terminal)

    def test_each_leader_of_a_rolling_restart_hands_over(self):
        with Cluster() as cluster:
            cluster.start_nodes()
            report = rolling_restart(cluster, "--rate 2000")
            self.assertEqual([report[name] for name in ("errors", "unknown", "gaps", "duplicates")], [0] * 4)
            logs = "".join(cluster.log(f"node-{node}") for node in range(4))
            self.assertIn("leads now", logs)
            self.assertNotIn("no hand-over", logs)

    def test_a_node_reports_to_systemd(self):
        with Cluster() as cluster, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(str(cluster.path / "notify"))
            systemd.settimeout(PATIENCE_S)
            cluster.start("node-0", f"env NOTIFY_SOCKET={cluster.path}/notify twostep node --config config.toml")
            for _ in range(2):
                self.assertRegex(systemd.recv(4096), b"READY=1\nWATCHDOG=1\nSTATUS=no quorum")

    def test_the_files_for_deployment(self):
        deploy, folder = ROOT / "deploy", Path(self.enterContext(tempfile.TemporaryDirectory()))
        for unit in folder / "twostep.service", folder / "twostep-gateway.service":
            unit.write_text((deploy / unit.name).read_text().replace("/usr/local/bin/twostep", shutil.which("twostep")))
            self.assertNotIn(unit.name, self.check(f"systemd-analyze verify {unit}"))
            self.check(f"systemd-analyze security --offline=true --threshold=20 {unit}")
        self.check(f"systemd-sysusers --dry-run {deploy}/sysusers.conf")
        self.check(f"promtool check rules {deploy}/alerts.yml")
        self.check(f"promtool test rules {HERE}/alerts_of_space.yml {HERE}/alerts_of_stalls.yml {HERE}/alerts_of_trouble.yml")
        self.check(f"kubernetes-validate --strict {deploy}/kubernetes.yaml {deploy}/kubernetes-gateway.yaml {deploy}/kubernetes-admin.yaml")
        self.check("bash -n", input=self.check("twostep completions bash"))
        self.check(f"twostep man {folder}")
        self.assertIn("operations port", (folder / "twostep-node.1").read_text())

    @isolated
    def test_a_capture_holds_operations_only_without_encryption(self):
        for flags, readable in ("off", True), ("on", False), ("on --transport udp", False):
            with Cluster(f"--encryption {flags}") as cluster:
                cluster.start("tcpdump", "tcpdump -i lo -Z root -B 65536 --immediate-mode -U -w capture")
                eventually("it captures", lambda: "listening" in cluster.log("tcpdump"))
                cluster.start_nodes()
                for value in "top-secret", "top-secret" * 1000:
                    cluster.run(f"twostep client put key {value} --cluster client-0")
                    self.assertEqual(cluster.run("twostep client get key --cluster client-0").strip(), value)
                capture = (cluster.path / "tcpdump/capture").read_bytes
                eventually("all is captured", lambda: get(cluster.ops_port, "/the-end") and b"the-end" in capture())
                self.assertGreater(len(capture()), 50_000)
                self.assertEqual(b"top-secret" in capture(), readable, flags)

    def test_the_live_page_in_a_browser(self):
        for story in "kill", "lie":
            port = free_port()
            command = f"twostep dev --page 127.0.0.1:{port} --rate 2000"
            with subprocess.Popen(command.split(), stdout=subprocess.DEVNULL) as dev:
                try:
                    eventually("dev serves its page", lambda: get(port, "/")[0] == 200)
                    self.check(f"node {HERE}/page.js {shutil.which('chromium')} http://127.0.0.1:{port} {story}")
                finally:
                    dev.terminate()
