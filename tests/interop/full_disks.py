"""Clusters on disks of 64 MiB: the disks fill, and the commands of the runbook bring the service back.

This needs root, loop devices, and `twostep` in PATH. Arguments go to unittest.
"""

import contextlib
import itertools
import json
import os
import re
import shutil
import socket
import sqlite3
import struct
import subprocess
import sys
import threading
import time
import unittest
import urllib.request
from collections.abc import Callable, Sequence

import pages
from loop_disk import LoopDisk, isolate
from support import PATIENCE_S, ROOT, Cluster, eventually, free_port, get, listens

NODES = range(4)
LINE_BYTES = 20_000
# More than a disk holds.
DISK_LINES = 4000


def line(number: int) -> bytes:
    return f"{number}-".encode().ljust(LINE_BYTES, b"x")


def commit_for_kafka(port: int, offset: int) -> int:
    """The error of an OffsetCommit in version 2, for the group `g`."""
    request = struct.pack(">hhihh1sihqih5siiqh", 8, 2, 0, 0, 1, b"g", -1, 0, -1, 1, 5, b"order", 1, 0, offset, 0)
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as connection, connection.makefile("rb") as answer:
        connection.sendall(struct.pack(">i", len(request)) + request)
        (length,) = struct.unpack(">i", answer.read(4))
        (error,) = struct.unpack(">h", answer.read(length)[-2:])
        return int(error)


class Producer:
    """Appends lines under a name, and starts again whenever the command gives up."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.lines = sys.maxsize
        self.process: subprocess.Popen | None = None
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self._work)

    def _work(self) -> None:
        command = ["twostep", "client", "append", "--cluster", "client-1", "--producer", "lines", "--resume"]
        with open(self.cluster.path / "acknowledged", "ab") as cursors, open(self.cluster.path / "producer.log", "a") as log:
            while not self.ended.wait(0.2):
                self.process = subprocess.Popen(command, cwd=self.cluster.path, stdin=subprocess.PIPE, stdout=cursors, stderr=log)
                assert self.process.stdin
                with contextlib.suppress(BrokenPipeError), self.process.stdin as pipe:
                    for number in itertools.takewhile(lambda number: number < self.lines, itertools.count()):
                        pipe.write(line(number) + b"\n")
                if self.process.wait() == 0:
                    return

    def stop(self) -> None:
        self.ended.set()
        while self.thread.is_alive():
            if self.process:
                self.process.kill()
            self.thread.join(0.1)


class FullDisks(unittest.TestCase):
    def begin(self, flags: str = "", mebibytes: tuple[int, ...] = (64, 64, 64, 64), kind: str = "ext4") -> None:
        self.cluster = cluster = self.enterContext(Cluster(f"--order --clients 2 {flags}"))
        self.disks = []
        for node in NODES:
            (cluster.path / f"node-{node}").rename(cluster.path / "moved")
            self.disks.append(LoopDisk(cluster.path / f"disk-{node}", cluster.path / f"node-{node}", mebibytes[node], kind))
            self.addCleanup(self.disks[node].close)
            cluster.run(f"cp -a moved/. node-{node}")
            shutil.rmtree(cluster.path / "moved")
        cluster.start_nodes()
        self.names_port = free_port()
        self.start_gateways()

    def start_gateways(self) -> None:
        """The replica reads through the first one. The second one shows the producer's name."""
        for client, port in enumerate([self.cluster.http_port, self.names_port]):
            self.cluster.start(f"gateway-{client}", f"twostep gateway --cluster ../client-{client} --timeout 30s --http 127.0.0.1:{port}")
        self.wait("the gateways listen", lambda: listens(self.cluster.http_port) and listens(self.names_port))

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        def ask() -> object:
            # Frequent questions would take the processor from the nodes.
            time.sleep(0.2)
            return holds()

        try:
            eventually(what, ask)
        except AssertionError:
            for name in self.cluster.processes:
                print(f"--- {name}\n{self.cluster.log(name)[-2500:]}")
            subprocess.run("df node-?; du -al node-0", shell=True, cwd=self.cluster.path, check=False)
            raise

    def produce(self, lines: int = sys.maxsize) -> Producer:
        producer = Producer(self.cluster)
        producer.lines = lines
        producer.thread.start()
        self.addCleanup(producer.stop)
        return producer

    def metric(self, node: int, name: str) -> float | None:
        found = re.search(rf"^twostep_{name} (\S+)", get(self.cluster.ops_port + node, "/metrics")[1], re.MULTILINE)
        return float(found[1]) if found else None

    def appended(self) -> int:
        status, text = get(self.names_port, "/order/producers/lines")
        return json.loads(text)["next"] if status == 200 else 0

    def follow(self, heading: str, **variables: str) -> None:
        """Runs the commands of a page of the runbook."""
        blocks = [block for block in pages.blocks("docs/runbook.md") if block.heading == heading]
        self.assertTrue(blocks, heading)
        for block in blocks:
            self.shell(block.text, **variables)

    def shell(self, text: str, **variables: str) -> None:
        usual = {"ADMIN": "admin-0", "NODE": "node-0", "OPS": f"127.0.0.1:{self.cluster.ops_port}"}
        subprocess.run(["bash", "-ec", text], cwd=self.cluster.path, env=os.environ | usual | variables, check=True, timeout=3 * PATIENCE_S)

    def is_full(self) -> bool:
        """Two short disks shut the gates, so the others may keep their reserves."""
        is_shut = all(self.metric(node, "gate_shut") for node in NODES)
        return is_shut and sum(self.metric(node, "disk_reserve_file_bytes") == 0 for node in NODES) >= 2

    def wait_until_full(self) -> None:
        """The disks may fill at any speed, but appends must not stop earlier."""
        lines, since = 0, time.monotonic()
        while not self.is_full():
            if (now := self.appended()) > lines:
                lines, since = now, time.monotonic()
            self.assertLess(time.monotonic() - since, PATIENCE_S, self.cluster.log("node-1")[-2500:])
            time.sleep(0.3)

    def appends_continue(self, lines: int = DISK_LINES) -> None:
        self.wait("the name is readable", self.appended)
        before = self.appended()
        for goal in range(before + 500, before + lines + 1, 500):
            self.wait_for_line(goal)
        self.assertEqual(self.metric(1, "rationed_clients"), 0)

    def wait_for_line(self, number: int) -> None:
        self.wait(f"line {number} is appended", lambda: self.appended() >= number)

    def replica(self, query: str) -> list[tuple]:
        with contextlib.closing(sqlite3.connect(self.cluster.path / "replica/copy.db", timeout=PATIENCE_S)) as database:
            has_tables = database.execute("select 1 from sqlite_master where name = 'position'").fetchall()
            return database.execute(query).fetchall() if has_tables else []

    def commit(self, cursor: str) -> None:
        request = urllib.request.Request(f"{self.cluster.url}/order/consumers/replica", json.dumps({"cursor": cursor}).encode(), method="PUT")
        urllib.request.urlopen(request, timeout=PATIENCE_S).close()

    def drain(self, lines: int) -> None:
        """Commits the replica's position until it has that many lines."""

        def has_all() -> bool:
            for cursor, count in self.replica("select cursor, (select count(*) from operations) from position where cursor != '1'"):
                self.commit(cursor)
                return count >= lines
            return False

        self.wait(f"the replica has {lines} lines", has_all)

    def test_full_disks_and_then_two_destroyed_nodes(self) -> None:
        self.begin()
        cluster, producer = self.cluster, self.produce()
        self.wait_until_full()
        status = subprocess.getoutput(f"twostep status --dir {cluster.path}")
        self.assertRegex(status, "(?s)^orders: NO, .* too few disks have space.*TAKES NO OPERATIONS")
        self.assertEqual([self.metric(1, name) for name in ("orders", "can_append", "safe_to_stop")], [1, 0, 1])
        cluster.start("replica", f"{sys.executable} {ROOT}/examples/order/replica.py {cluster.url} copy.db")
        self.drain(self.appended())
        regency, full = self.metric(0, "regency"), self.appended()
        time.sleep(10)
        self.assertEqual((self.metric(0, "regency"), self.appended()), (regency, full), "a full cluster rests")
        self.follow("All disks fill", RETENTION="2MiB")
        for goal in range(full + 500, full + DISK_LINES + 1, 500):
            self.drain(goal)

        acknowledged = self.appended()
        self.drain(acknowledged + 1)
        for node in 0, 1:
            cluster.stop(f"node-{node}")
            self.disks[node].close()
        producer.stop()
        self.salvage(survivors=(2, 3))
        self.wait("the name is restored", self.appended)
        self.assertGreater(self.appended(), acknowledged)
        restored = self.appended()
        self.drain(restored)
        places = set(self.replica("select decree, idx from operations"))
        cursors = re.findall(r"-(\d+)\.(\d+)\S*\n", (cluster.path / "acknowledged").read_text())
        self.assertTrue(cursors)
        self.assertLessEqual({int(decree) for decree, _ in cursors}, {decree for decree, _ in places}, "an acknowledged line is lost")
        self.produce(restored + 500)
        self.drain(restored + 500)
        found = [operation for (operation,) in self.replica("select bytes from operations order by rowid")]
        self.assertTrue(found == [line(number) for number in range(restored + 500)], "the replica differs from the input")

    def salvage(self, survivors: Sequence[int]) -> None:
        cluster = self.cluster
        blocks = [block for block in pages.blocks("docs/runbook.md") if block.heading in ("Salvage the survivors", "Restore a backup")]
        # The first page has its own `restore`, and then refers to the second one.
        commands = {command.split()[1]: command for block in reversed(blocks) for command in block.commands() if command.startswith("twostep ")}
        for node in survivors:
            cluster.terminate(f"node-{node}")
            self.shell(commands["backup"], K=str(node), NODE=f"node-{node}")
        self.shell(commands["restore"])
        for node in NODES:
            cluster.start(f"restored-{node}", f"twostep node --config ../restored/node-{node}/config.toml")
        for client in 0, 1:
            cluster.stop(f"gateway-{client}")
            self.shell(commands["join"], CLIENT=f"client-{client}")
        self.start_gateways()

    def test_a_foreign_file_takes_the_last_byte_and_all_nodes_restart(self) -> None:
        self.begin("--journal-quota-bytes 64000000", mebibytes=(96,) * 4)
        self.produce()
        self.wait_for_line(1800)
        for node in NODES:
            self.cluster.stop(f"node-{node}")
        self.fill_with_foreign_files()
        self.cluster.start_nodes()
        self.wait_until_full()
        self.follow("All disks fill", RETENTION="2MiB")
        self.appends_continue(2000)

    def fill_with_foreign_files(self) -> None:
        for disk in self.disks:
            with open(disk.directory / "foreign", "wb", buffering=0) as file:
                for step in 16 << 20, 1 << 20, 4096:
                    with contextlib.suppress(OSError):
                        while True:
                            os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)

    def test_xfs_fills_and_a_shorter_retention_frees_it(self) -> None:
        self.begin(mebibytes=(300, 300, 300, 300), kind="xfs")
        self.produce()
        self.wait_until_full()
        self.follow("All disks fill", RETENTION="2MiB")
        self.appends_continue(1000)

    def test_a_foreign_file_fills_large_disks_under_load(self) -> None:
        self.begin(mebibytes=(512,) * 4)
        self.produce()
        self.appends_continue(1500)
        self.fill_with_foreign_files()
        self.wait_until_full()
        self.follow("All disks fill", RETENTION="2MiB")
        self.appends_continue(1000)

    def test_nodes_restart_after_they_have_released_their_reserves(self) -> None:
        self.begin()
        self.produce()
        self.wait_until_full()
        for node in NODES:
            self.cluster.stop(f"node-{node}")
        self.cluster.start_nodes(NODES[1:])
        self.follow("All disks fill", RETENTION="2MiB", OPS=f"127.0.0.1:{self.cluster.ops_port + 1}")
        self.appends_continue(1000)

    def test_space_returns_when_operations_expire_by_age(self) -> None:
        self.begin()
        self.cluster.run("twostep cluster set retention=20s --yes --cluster admin-0")
        self.produce()
        self.wait_until_full()
        self.appends_continue(1000)

    def test_a_gateway_for_kafka_orders_only_its_commits_while_the_disks_are_full(self) -> None:
        self.begin("--kafka", mebibytes=(256,) * 4)
        port = free_port()
        self.cluster.start("kafka", f"twostep gateway --cluster ../client-0 --kafka 127.0.0.1:{port}")
        self.wait("the gateway is ready", lambda: "READY" in self.cluster.log("kafka"))
        producer = self.produce()
        self.wait_until_full()
        producer.stop()

        def rests() -> bool:
            """A gateway would renew its lease twice in this time."""
            before = self.metric(1, "executed_decree")
            time.sleep(7)
            return before is not None and self.metric(1, "executed_decree") == before

        self.wait("the gateway stops renewing", rests)
        self.assertEqual(commit_for_kafka(port, 1), 0)

    def test_one_full_disk_stops_nobody_else(self) -> None:
        self.begin(mebibytes=(64, 256, 256, 256))
        self.produce(DISK_LINES)
        self.wait_for_line(DISK_LINES)
        self.assertEqual([self.metric(0, name) for name in ("journal_low_space", "gate_shut")], [1, 0])

    def test_refused_appends_do_not_fill_the_disks(self) -> None:
        self.begin()
        cluster, port = self.cluster, free_port()
        keys = re.findall("[0-9a-f]{64,}", cluster.run("twostep keygen reader --cluster client-0/cluster.toml"))[0]
        cluster.run(f"twostep cluster clients add {keys} --read-only --yes --cluster admin-0")
        cluster.start("reader", f"twostep gateway --cluster . --timeout 1s --http 127.0.0.1:{port}")
        self.wait("the gateway listens", lambda: listens(port))

        def try_append() -> None:
            with self.assertRaises(OSError):
                urllib.request.urlopen(f"http://127.0.0.1:{port}/order", b"x" * 250_000, timeout=PATIENCE_S)

        for _ in range(100):
            try_append()
            if self.metric(0, "rationed_clients"):
                break
        self.assertIn("rations client", subprocess.getoutput(f"twostep status --dir {cluster.path}"))
        regency = self.metric(0, "regency")
        for _ in range(10):
            try_append()
        self.assertLess(self.metric(0, "order_wasted_bytes_total") or sys.maxsize, 12 << 20)
        self.assertEqual(self.metric(0, "regency"), regency)
        self.produce(100)
        self.wait_for_line(100)
        self.follow("Wasteful client", CLIENT_ID=re.findall(r"client (\w+) is rationed", cluster.log("node-0"))[0])
        self.wait("the finding ends", lambda: self.metric(0, "rationed_clients") == 0)


if __name__ == "__main__":
    isolate()
    unittest.main(verbosity=2)
