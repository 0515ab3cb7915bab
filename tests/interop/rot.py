"""Flips bits beneath the file system, in each kind of file that a node keeps. It needs root, and `twostep` in PATH."""

import mmap
import os
import re
import shutil
import subprocess
import time
import unittest
from collections.abc import Callable
from pathlib import Path

from loop_disk import BLOCK_BYTES, LoopDisk, isolate
from support import PATIENCE_S, Cluster, eventually

OPTIONS = "--window 16 --checkpoint-every 8 --journal-segment-bytes 1048576 --order-bytes 0 --state disk"
VALUE = "precious" * 100
# The node whose disk rots.
NODE = 1
NAME = f"node-{NODE}"
SNAPSHOTS = "epoch-1/snapshots"
# A pattern of files, which of them rots, and at which byte.
REPAIRED: list[tuple[str, Callable[[list[Path]], Path], int]] = [
    ("order/*.notes", max, 40),
    ("order/*.bodies", min, 100),
    ("order/holdings", min, 6),
    (f"{SNAPSHOTS}/*.certificate", max, 60),
    (f"{SNAPSHOTS}/*.manifest", max, 10),
    (f"{SNAPSHOTS}/*.chunks", max, 200),
    ("epoch-1/birth", min, 50),
    ("state/key-value.sums", min, 100),
    ("identity", min, 60),
    ("config.toml", min, 30),
    ("cluster.toml", min, 300),
    ("state-machine.toml", min, 5),
    ("epoch-1/journal/manifest", min, 20),
    ("epoch-1/journal/manifest", min, BLOCK_BYTES + 20),
    ("epoch-1/journal/segment-*", min, 20),
    ("epoch-1/journal/segment-*", min, BLOCK_BYTES + 40),
]


def evict(path: Path) -> None:
    with open(path, "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Rot(unittest.TestCase):
    def begin(self, kind: str = "ext4", make: str = "testnet") -> None:
        self.cluster = self.enterContext(Cluster(OPTIONS, make))
        self.folder = self.cluster.path / NAME
        self.folder.rename(self.cluster.path / "moved")
        self.disk = LoopDisk(self.cluster.path / "image", self.folder, 256, kind)
        self.addCleanup(self.disk.close)
        self.cluster.run(f"cp -a moved/. {NAME}")
        self.cluster.configure(NODE, "scrub_period_s", 1)
        self.cluster.start_nodes()
        self.cluster.run(f"twostep client put cold {VALUE} --cluster client-0")
        self.cluster.run("twostep cluster set sessions_per_client_max=100 --cluster admin-0 --yes")
        self.snapshot()
        eventually("the first journal is gone", lambda: not (self.folder / "journal").exists())
        self.wait_healthy()
        # The scrub must have seen the renewed keys before they rot.
        time.sleep(3)
        self.assertEqual(self.figure("damage_found"), 0)

    def snapshot(self) -> str:
        return str(self.cluster.run("twostep cluster snapshot --cluster admin-0")).strip()

    def figure(self, name: str) -> int:
        return int(self.cluster.control(NODE, request="status")["status"]["counters"].get(f"storage.{name}", -1))

    def is_healthy(self) -> bool:
        status = subprocess.run(["twostep", "status", "--dir", self.folder], capture_output=True, check=False)
        return status.returncode == 0

    def wait_healthy(self) -> None:
        eventually("the node is healthy", lambda: self.is_healthy() and self.figure("copies") == 4)

    def rot(self, path: Path, offset: int, then: Callable[[Path], None] | None) -> None:
        """Flips a bit, and waits until the log names the file and the status counts it."""
        found, logged = self.figure("damage_found"), len(self.cluster.log(NAME))
        self.disk.flip(path, offset)
        if then:
            then(path)
        named = re.compile(f"WARN.*{re.escape(path.stem)}")
        eventually(f"the log names {path}", lambda: named.search(self.cluster.log(NAME), logged))
        eventually(f"the status counts {path}", lambda: self.figure("damage_found") > found)

    def restart_from_device(self) -> None:
        """The node must need no cached page, and have the state and the whole order."""
        cluster = self.cluster
        cluster.stop(NAME)
        self.disk.unmount()
        self.disk.mount()
        cluster.start_nodes([NODE])
        decree = self.snapshot()
        self.wait_healthy()
        eventually(
            "it has the state of node 0",
            lambda: cluster.status(NODE)["status"]["digests"] == cluster.status(0)["status"]["digests"] is not None,
        )
        cluster.run(f"twostep backup saved --dir {NAME} --decree {decree}")

    def rot_each_kind(self, then: Callable[[Path], None] | None) -> None:
        for pattern, choose, offset in REPAIRED:
            path = choose(list(self.folder.glob(pattern)))
            sound = path.read_bytes()
            self.rot(path, offset, then)
            self.wait_healthy()
            if path.parent.name not in ("order", "journal") and path.suffix != ".certificate":
                evict(path)
                self.assertTrue(path.read_bytes() == sound, path)

    def value_in_database(self) -> tuple[Path, int]:
        path = self.folder / "state/key-value.redb"
        return path, path.read_bytes().index(VALUE.encode())

    def test_the_page_cache_hides_nothing(self) -> None:
        self.begin()
        self.rot_each_kind(then=None)
        self.restart_from_device()
        self.assertEqual(list(self.folder.rglob("*.damaged")), [])

    def test_a_start_takes_a_database_that_was_repaired_from_the_page_cache(self) -> None:
        self.begin()
        self.rot(self.folder / "state/key-value.sums", 100, then=None)
        self.rot(*self.value_in_database(), then=None)
        self.restart_from_device()
        self.assertIn("begins on disk", self.cluster.log(NAME))
        self.assertEqual(list(self.folder.rglob("*.damaged")), [])

    def test_no_repair_needs_the_page_cache(self) -> None:
        self.begin()
        self.rot_each_kind(then=evict)
        path, offset = self.value_in_database()
        os.sync()
        evict(path)
        self.disk.flip(path, offset)
        self.assertNotEqual(self.cluster.processes[NAME].wait(PATIENCE_S), 0)
        self.assertIn("nothing is lost: start the node again", self.cluster.log(NAME))
        self.restart_from_device()

    def test_an_edit_stays_and_is_guarded_unless_a_start_would_refuse_it(self) -> None:
        self.begin()
        path = self.folder / "config.toml"
        sound, before = path.read_text(), path.stat()
        wrong = sound.replace("scrub_period_s = 1", "scrub_period_z = 1")
        path.write_text(wrong)
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        eventually("a warning", lambda: "the next start may refuse it" in self.cluster.log(NAME))
        self.assertEqual(path.read_text(), wrong)
        path.write_text(f"{sound}# edited\n")
        time.sleep(4)
        self.rot(path, 30, evict)
        self.assertEqual(path.read_text(), f"{sound}# edited\n")

    def test_the_operator_replaces_a_file_that_the_node_cannot_write(self) -> None:
        self.begin()
        path = self.folder / "cluster.toml"
        self.cluster.run(f"mount --bind -o ro {path} {path}")
        self.rot(path, 300, evict)
        self.assertIn("replace it with your copy", self.cluster.log(NAME))
        self.assertFalse(self.is_healthy())
        self.cluster.run(f"umount --lazy {path}")
        shutil.copy(self.cluster.path / "node-0/cluster.toml", path)
        self.wait_healthy()

    def test_the_operator_replaces_the_backup_that_the_cluster_began_with(self) -> None:
        self.begin()
        old = self.cluster
        old.run(f"twostep backup saved --dir {NAME} --decree {self.snapshot()}")
        for node in range(4):
            old.stop(f"node-{node}")
        self.begin(make=f"restore {old.path}/saved")
        backup = self.folder / "backup"
        for pattern in "snapshots/*.chunks", "epoch-1/birth", "state-machine.toml", "manifest", "tail":
            self.rot(max(backup.glob(pattern)), 5, then=None)
            self.assertIn("replace this directory with a copy from another node", self.cluster.log(NAME))
            self.assertFalse(self.is_healthy())
            shutil.rmtree(backup)
            shutil.copytree(self.cluster.path / "node-0/backup", backup)
            self.wait_healthy()

    @unittest.skipUnless(shutil.which("mkfs.btrfs"), "it needs btrfs-progs")
    def test_a_start_rebuilds_a_database_with_an_unreadable_page(self) -> None:
        self.begin("btrfs")
        self.cluster.stop(NAME)
        path, _ = self.value_in_database()
        content = path.read_bytes()
        pages = [content[at : at + BLOCK_BYTES] for at in range(0, len(content), BLOCK_BYTES)]
        self.disk.unmount()
        # btrfs has checksums, so it fails each read of such a page.
        with open(self.disk.image, "r+b") as file, mmap.mmap(file.fileno(), 0) as image:
            for page in pages:
                while VALUE.encode() in page and (at := image.find(page)) >= 0:
                    image[at] ^= 1
        self.disk.mount()
        self.cluster.start_node(NODE)
        eventually("it meets the page", lambda: "Input/output error" in self.cluster.log(NAME))
        self.restart_from_device()


if __name__ == "__main__":
    isolate()
    unittest.main(verbosity=2)
