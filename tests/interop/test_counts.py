"""What a decree costs a real node: copies, system calls, thread switches and bytes on the disk."""

import contextlib
import json
import os
import signal
import subprocess
import unittest
from collections import Counter
from pathlib import Path

from support import HERE, ROOT, Cluster, eventually

LEADER, FOLLOWER = 0, 1
OPERATION_BYTES = 4096
LONE = "--clients 1 --pipeline 1"


def field(path, name):
    return next(int(line.split()[1]) for line in Path(path).read_text().splitlines() if line.startswith(name))


class Counts(unittest.TestCase):
    def setUp(self):
        if subprocess.run([ROOT / ".ci/machine-has", "io_uring"]).returncode:
            self.skipTest("this machine refuses io_uring")
        self.cluster = cluster = self.enterContext(Cluster())
        cluster.run(f"cc -O2 -shared -fPIC -fno-builtin -o copies.so {HERE}/count_copies.c -ldl")
        for node in range(4):
            (cluster.path / f"copies-{node}").write_bytes(bytes(8))
            preload = f"env LD_PRELOAD=../copies.so COPIES=../copies-{node}"
            cluster.start(f"node-{node}", f"{preload} twostep node --config config.toml")
        cluster.wait_ready()
        self.assertRegex(cluster.status(LEADER)["status"]["driver"], "^io_uring")

    def counts(self, node):
        status = self.cluster.status(node)["status"]
        process = Path(f"/proc/{status['pid']}")
        counts = Counter(
            decrees=status["learned"],
            operations=status["operations"],
            copied=int.from_bytes((self.cluster.path / f"copies-{node}").read_bytes(), "little"),
            written=field(process / "io", "write_bytes"),
            carried=status["counters"]["net.bytes_in"] + status["counters"]["net.bytes_out"],
        )
        for thread in (process / "task").iterdir():
            # The thread of a status request may have ended.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = "journal" if "journal" in (thread / "comm").read_text() else "others"
                counts[f"switches of {name}"] += field(thread / "status", "voluntary_ctxt_switches")
        return counts

    def during(self, flags):
        """The counts of the leader and of a follower for a load."""
        before = [self.counts(node) for node in (LEADER, FOLLOWER)]
        report = self.cluster.run(f"twostep bench --cluster client-0 --json {flags}")
        self.assertGreater(json.loads(report.splitlines()[-1])["operations"], 0)
        return [self.counts(node) - was for node, was in zip((LEADER, FOLLOWER), before, strict=True)]

    def with_whole_bodies(self, load):
        """The counts for a load in which the follower got each body once. On busy processors the leader tries shards."""
        for _ in range(8):
            leader, follower = self.during(load)
            if follower["carried"] < follower["operations"] * OPERATION_BYTES * 1.03:
                return leader, follower
        self.fail(f"the links always carried more than the bodies: {follower}")

    def test_a_leader_copies_a_body_twice_and_a_follower_once_and_each_writes_it_once(self):
        load = f"--op-bytes {OPERATION_BYTES} --clients 8 --pipeline 32"
        self.during(f"{load} --for 500ms")
        for counts, most in zip(self.with_whole_bodies(f"{load} --for 2s"), (2, 1), strict=True):
            body = counts["operations"] * OPERATION_BYTES
            copies, writes = counts["copied"] / body, counts["written"] / body
            print(f"{copies:.2f} copies, {writes:.2f} writes of each byte; {dict(counts)}")
            # The first 4 KiB of a message arrive in a buffer of the link.
            self.assertTrue(0.9 < copies < most * 1.2, copies)
            self.assertLess(writes, 1.2)

    def test_a_lone_decree_takes_seven_system_calls_and_no_other_thread(self):
        self.during(f"{LONE} --for 500ms")
        tracers = []
        for node in (LEADER, FOLLOWER):
            pid, log = self.cluster.processes[f"node-{node}"].pid, self.cluster.path / f"calls-{node}"
            tracer = subprocess.Popen(["strace", "-qq", "-f", "-c", "-U", "calls,name", "-o", log, "-p", str(pid)])
            self.addCleanup(tracer.kill)
            eventually("strace begins", lambda: tracer.poll() or field(f"/proc/{pid}/status", "TracerPid"))  # noqa: B023
            if tracer.poll():
                self.skipTest("this machine refuses to trace processes")
            tracers.append((tracer, log))
        for counts, (tracer, log) in zip(self.during(f"{LONE} --for 3s"), tracers, strict=True):
            os.kill(tracer.pid, signal.SIGINT)
            tracer.wait()
            calls = int(log.read_text().split()[-2]) / counts["decrees"]
            print(f"{calls:.1f} system calls for each decree; {dict(counts)}")
            self.assertTrue(1 < calls <= 7, log.read_text())
            self.assertLess(counts["switches of journal"], counts["decrees"] / 2)
