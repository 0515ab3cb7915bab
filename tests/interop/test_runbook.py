"""Each page of docs/runbook.md: a fault, its alert in Prometheus, the commands of the page, and service again.

The test plays systemd and chrony. It cannot move the clock of the machine, so it moves that of a node.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import time
import unittest

from support import ROOT, Cluster, eventually, free_port, get, isolated


def steps(page):
    """The blocks of commands under a heading."""
    text = (ROOT / "docs/runbook.md").read_text().split(f"\n## {page}\n")[1].split("\n## ")[0]
    return [[line.split(" # ")[0].strip() for line in block.strip().splitlines()] for block in re.findall("```sh(.*?)```", text, re.S)]


class Runbook(unittest.TestCase):
    def setUp(self):
        self.cluster = cluster = self.enterContext(Cluster("--faults true"))
        self.prometheus, self.calls = free_port(), 0
        (cluster.path / "alerts.yml").write_text(re.sub(r"for: \w+", "for: 1s", (ROOT / "deploy/alerts.yml").read_text()))
        targets = [f"127.0.0.1:{cluster.ops_port + node}" for node in range(4)]
        (cluster.path / "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [
                {"job_name": "twostep", "static_configs": [{"targets": targets}]},
                {"job_name": "twostep-gateway", "file_sd_configs": [{"files": ["gateways.json"], "refresh_interval": "1s"}]},
            ],
        }))
        listen = f"--web.listen-address 127.0.0.1:{self.prometheus}"
        cluster.start("prometheus", f"prometheus --config.file ../prometheus.yml --storage.tsdb.path . {listen}")
        cluster.start_nodes()
        self.serves()
        eventually("all are scraped", lambda: len(self.query("count_over_time(twostep_ready[1m])>2")) == 4)
        eventually("a healthy cluster has no alert", lambda: not self.query("ALERTS"))

    def query(self, expression):
        code, body = get(self.prometheus, f"/api/v1/query?query={expression}")
        return json.loads(body)["data"]["result"] if code == 200 else []

    def alert(self, name, fires=True):
        expression = f'ALERTS{{alertname="Twostep{name}",alertstate="firing"}}'
        eventually(f"{name} fires: {fires}", lambda: bool(self.query(expression)) == fires)

    def serves(self):
        self.calls += 1
        self.assertEqual(self.cluster.run("twostep client incr calls --cluster client-0 --timeout 40s"), f"{self.calls}\n")

    def recovered(self):
        self.cluster.wait_ready()
        self.serves()
        digests = lambda: {json.dumps(self.cluster.status(node)["status"]["digests"]) for node in range(4)}
        eventually("all learners agree", lambda: len(digests()) == 1)

    def load(self):
        self.cluster.run("twostep bench --cluster client-0 --for 2s --clients 1 --pipeline 1")

    def follow(self, node, *blocks):
        return "".join(self.command(node, line) or "" for block in blocks for line in block)

    def command(self, node, line):
        cluster, name = self.cluster, f"node-{node}"
        match line.split():
            case ["systemctl", "reload", "twostep"]:
                cluster.processes[name].send_signal(signal.SIGHUP)
                eventually("it reloads", lambda: "SIGHUP" in cluster.log(name))
            case ["systemctl", "start" | "stop" | "restart" as verb, *_, "twostep"]:
                cluster.terminate(name)
                if verb != "stop":
                    cluster.start_node(node)
            case ["journalctl", "-u", "twostep", "-n", lines]:
                return "\n".join(cluster.log(name).splitlines()[-int(lines):])
            case ["chronyc", "makestep"]:
                cluster.control(node, request="clock-offset", ms=0)
            case _:
                variables = {"NODE": name, "K": str(node), "OPS": f"127.0.0.1:{cluster.ops_port + node}", "ADMIN": "admin-0"}
                variables["CLIENT"] = "client-0"
                done = subprocess.run(
                    line, shell=True, cwd=cluster.path, env=os.environ | variables, capture_output=True, text=True, timeout=150
                )
                self.assertEqual(done.returncode, 0, f"{line}: {done.stdout}{done.stderr}{cluster.log(name)[-2000:]}")
                return done.stdout

    def test_quota(self) -> None:
        run = self.cluster.run
        keys = run("twostep keygen limited --cluster client-0/cluster.toml").strip()
        run(f"twostep cluster clients add {keys} --quota 10kB --cluster admin-0")
        run(f"twostep client put key {'v' * 9_500} --cluster limited")
        self.alert("ClientNearQuota")
        self.assertIn("NEAR ITS QUOTA", self.follow(0, *steps("Client near quota")))
        run(f"twostep cluster clients add {keys} --quota 1MB --cluster admin-0")
        self.alert("ClientNearQuota", fires=False)

    def test_consumers(self) -> None:
        run = self.cluster.run
        run("twostep cluster set retention=1kB consumer_hold=50kB --yes --cluster admin-0")
        run("twostep consumers set index newest --cluster client-0")
        for key in range(4):
            run(f"twostep client put {key} {'v' * 10_000} --cluster client-0")
        self.alert("ConsumerBehind")
        self.assertIn("index", self.follow(0, *steps("Consumer behind")))
        self.alert("ConsumerBehind", fires=False)

        run("twostep consumers set index newest --digest right --cluster client-0")
        for digest in "wrong", "right":
            run(f"twostep consumers set index newest --digest {digest} --cluster admin-0")
            self.alert("ConsumerDiverged", fires=digest == "wrong")

    def test_nodes_down(self):
        self.cluster.stop("node-0")
        self.alert("NodeDown")
        self.assertIn('See "Node down"', self.follow(1, *steps("First look")))
        self.follow(0, *steps("Node down"))
        self.alert("NodeDown", fires=False)
        self.recovered()

        start, wait = steps("More than f nodes down")
        self.cluster.stop("node-1")
        self.cluster.stop("node-2")
        self.alert("NoQuorum")
        self.alert("CannotAppend")
        self.follow(1, start)
        self.follow(2, start, wait)
        self.alert("NoQuorum", fires=False)
        self.recovered()

    @isolated
    def test_disk_full(self):
        cluster = self.cluster
        cluster.stop("node-2")
        for command in "mv node-2 moved", "mkdir node-2", "mount -t tmpfs -o size=1g tmpfs node-2":
            cluster.run(command)
        self.addCleanup(cluster.run, "umount --lazy node-2")
        cluster.run("cp -a moved/. node-2")
        cluster.start_nodes([2])
        cluster.run("fallocate -l 850M node-2/ballast")
        self.alert("DiskNearlyFull")
        subprocess.run("cat /dev/zero > node-2/ballast", shell=True, cwd=cluster.path, capture_output=True)
        cluster.run("twostep bench --cluster client-0 --for 2s --op-bytes 4096")
        self.alert("DiskFull")
        self.assertIn("100%", self.follow(2, *steps("Disk full")))
        self.alert("DiskFull", fires=False)
        self.alert("DiskNearlyFull", fires=False)
        self.recovered()

    def test_process_keeps_restarting(self):
        uptime = f'twostep_uptime_seconds{{instance="127.0.0.1:{self.cluster.ops_port + 2}"}}'
        for restarts in 1, 2, 3:
            eventually("it has run for a while", lambda: self.query(f"{uptime}>3"))
            self.assertFalse(self.query('ALERTS{alertname="TwostepRestarting"}'))
            self.cluster.stop("node-2")
            self.cluster.start_node(2)
            eventually("the restart is scraped", lambda count=restarts: self.query(f"resets({uptime}[15m])>={count}"))
        self.alert("Restarting")
        self.assertTrue(self.follow(2, *steps("Process keeps restarting")))
        self.recovered()

    def test_gateway_down(self):
        cluster = self.cluster
        cluster.start_gateway()
        (cluster.path / "gateways.json").write_text(json.dumps([{"targets": [f"127.0.0.1:{cluster.http_port}"]}]))
        eventually("it is scraped", lambda: self.query("twostep_gateway_ready==1"))
        self.alert("GatewayDown", fires=False)
        cluster.stop("gateway")
        self.alert("GatewayDown")

    def test_disk_lost(self):
        self.cluster.stop("node-2")
        self.cluster.run("rm -r node-2/journal node-2/snapshots")
        self.cluster.start_node(2)
        self.alert("DiskLost")
        self.follow(2, *steps("Disk lost"))
        self.recovered()

    def test_too_few_copies(self):
        cluster = self.cluster
        self.load()
        notes = min(cluster.path.glob("node-2/order/*.notes"))
        with open(notes, "r+b") as file:
            os.pwrite(file.fileno(), b"rot", 200)
        self.alert("FewCopies")
        self.assertIn("at least 4 of 4", self.follow(2, *steps("Too few copies")))
        self.recovered()

    def test_snapshots_stalled(self) -> None:
        find, repeat = steps("Snapshots stalled")
        obstacle = self.cluster.path / f"node-2/snapshots/snapshot-{128:020}.chunks"
        obstacle.mkdir()
        self.assertEqual(self.follow(2, repeat), "128\n")
        self.alert("SnapshotsStalled")
        self.assertIn("no snapshot after decree 128", self.follow(2, find))
        obstacle.rmdir()
        self.follow(2, repeat)
        self.alert("SnapshotsStalled", fires=False)
        self.recovered()

    def test_restored_from_a_vm_snapshot(self):
        cluster = self.cluster
        cluster.stop("node-2")
        cluster.run("cp -a node-2 copy")
        cluster.start_nodes([2])
        self.load()
        cluster.stop("node-2")
        shutil.rmtree(cluster.path / "node-2")
        cluster.run("mv copy node-2")
        cluster.start_node(2)
        self.alert("OldCopy")
        self.follow(2, *steps("Restored from a VM snapshot"))
        self.recovered()

    def test_diverged(self):
        compare, repair = steps("Diverged")
        # A node that has a record takes its word.
        record = self.cluster.path / "node-2/state-machine.toml"
        record.write_text('state_machine = "null"')
        self.cluster.configure(2, "state_machine", "null")
        self.command(2, "systemctl restart twostep")
        self.load()
        self.alert("Diverged")
        self.assertIn('state_machine = "null"', self.follow(2, compare))
        self.cluster.configure(2, "state_machine", "key-value")
        record.unlink()
        self.follow(2, repair)
        self.recovered()

    def test_clock_wrong(self):
        repair, check = steps("Clock wrong")
        self.cluster.control(2, request="clock-offset", ms=-60_000)
        self.alert("ClockWrong")
        self.assertRaisesRegex(AssertionError, "FAIL +clock", self.follow, 2, check)
        self.follow(2, repair)
        self.alert("ClockWrong", fires=False)
        # The alert also ends while the node doubts the clocks of the others, and compares none.
        eventually("the clock is right", lambda: re.search("ok +clock", self.follow(2, check)))
        self.recovered()

    def test_time_ran_ahead(self):
        cluster = self.cluster
        ports = ",".join(f"127.0.0.1:{cluster.ops_port + node}" for node in range(4))
        status = ["twostep", "status", "--ops", ports]
        is_ahead = lambda: b"THE AGREED TIME IS AHEAD" in subprocess.run(status, capture_output=True).stdout
        for node in range(4):
            cluster.control(node, request="clock-offset", ms=3_600_000)
        self.serves()
        for node in range(4):
            self.command(node, "chronyc makestep")
        eventually("the time is ahead", is_ahead)
        self.follow(0, *steps("Time ran ahead"))
        self.recovered()
        eventually("the time is right", lambda: not is_ahead())

    def test_key_leaked(self):
        self.cluster.run("cp -a node-0 thief")
        self.cluster.start("thief", "twostep node --config config.toml --listen 127.0.0.1:0 --ops 127.0.0.1:0")
        self.alert("KeyLeaked")
        self.follow(0, *steps("Key leaked"))
        self.recovered()

    @isolated
    def test_split_network(self):
        find, wait = steps("Split network")
        ip = lambda words: subprocess.run(["ip", "rule", *words.split()], check=True)
        ports = f"{self.cluster.base_port + 2}-{self.cluster.base_port + 3}"
        # Rules can only come before the local routes if those move back.
        ip("add priority 9 table local")
        ip("del priority 0")
        for end in "sport", "dport":
            ip(f"add priority 1 {end} {ports} unreachable")
        self.alert("SplitNetwork")
        self.assertEqual(re.findall(r"FAIL +node (\d)", self.follow(0, find)), ["2", "3"])
        for _ in range(2):
            ip("del priority 1")
        self.follow(0, wait)
        self.alert("SplitNetwork", fires=False)
        self.recovered()

    def test_overload(self):
        cluster, (find, reload) = self.cluster, steps("Overload")
        refused = lambda node: cluster.control(node, request="status")["status"]["refusals"].get("full", 0)
        for node in range(4):
            cluster.control(node, request="limits", in_flight_max=1, waiting_bundles_max=1, waiting_bytes_max=1 << 20)
        cluster.start("load", "twostep bench --cluster ../client-0 --for 100s --op-bytes 4096")
        self.alert("Overload")
        self.assertIn("stage batch", self.follow(max(range(4), key=refused), find))
        for node in range(4):
            cluster.configure(node, "waiting_bundles", 32768)
            self.assertIn("waiting_bundles = 32768 from now on", self.follow(node, reload))
        before = list(map(refused, range(4)))
        time.sleep(2)
        self.assertEqual(list(map(refused, range(4))), before)
        cluster.stop("load")
        self.recovered()

    def test_backup_and_restore(self):
        self.follow(1, *steps("Make a backup"), *steps("Restore a backup"))
        self.check_restored()

    def test_salvage(self) -> None:
        back_up, restore = steps("Salvage the survivors")
        for node in 0, 2:
            self.cluster.stop(f"node-{node}")
        for node in 1, 3:
            self.follow(node, back_up)
        self.follow(1, restore, *steps("Restore a backup")[1:])
        self.check_restored()

    def check_restored(self) -> None:
        for node in range(4):
            self.cluster.stop(f"node-{node}")
            self.cluster.start(f"node-{node}", f"twostep node --config ../restored/node-{node}/config.toml")
        self.assertEqual(self.cluster.run("twostep client incr calls --cluster client-0"), "2\n")
