"""Small real file systems on loop devices, for tests that fill a disk or flip bits beneath the page cache.

They need root. Call `isolate()` first, so that no mount outlives the test.
"""

import fcntl
import os
import struct
import subprocess
import sys
import time
from pathlib import Path

BLOCK_BYTES = 4096
FIBMAP = 1
FORMAT = {
    # No blocks are reserved for root, so the disk is as full for the test as for a user.
    "ext4": ["mkfs.ext4", "-q", "-m", "0", "-b", str(BLOCK_BYTES)],
    "btrfs": ["mkfs.btrfs", "-q"],
    "xfs": ["mkfs.xfs", "-q"],
}


def isolate() -> None:
    """Runs this program again with a network and mounts of its own, unless it has them."""
    if os.geteuid() != 0 or not os.path.exists("/dev/loop-control"):
        sys.exit("this test needs root and loop devices")
    if not os.environ.get("ISOLATED"):
        command = ["unshare", "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *sys.orig_argv]
        os.execvpe(command[0], command, {**os.environ, "ISOLATED": "yes"})


class LoopDisk:
    """An empty file system in the new file `image`, mounted at `directory`. btrfs needs 128 MiB, and XFS 300 MiB."""

    def __init__(self, image: Path | str, directory: Path | str, mebibytes: int, kind: str = "ext4") -> None:
        self.image = Path(image)
        self.directory = Path(directory)
        with open(self.image, "xb") as file:
            file.truncate(mebibytes << 20)
        subprocess.run([*FORMAT[kind], str(self.image)], check=True, stdout=subprocess.DEVNULL)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.mount()
        if kind == "ext4":
            (self.directory / "lost+found").rmdir()

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", str(self.image), str(self.directory)], check=True)

    def unmount(self) -> None:
        """Empties the page cache too. The kernel may hold the files of a killed process for a moment."""
        deadline = time.monotonic() + 10
        while (done := subprocess.run(["umount", str(self.directory)], capture_output=True, check=False)).returncode:
            if time.monotonic() > deadline:
                raise OSError(done.stderr.decode())
            time.sleep(0.1)

    def close(self) -> None:
        """Destroys the disk. The loop device goes with its last user."""
        if os.path.ismount(self.directory):
            subprocess.run(["umount", "--lazy", str(self.directory)], check=True)
        self.image.unlink(missing_ok=True)

    def free_bytes(self) -> int:
        space = os.statvfs(self.directory)
        return space.f_bavail * space.f_frsize

    def flip(self, path: Path | str, offset: int) -> None:
        """Flips a bit of a file on the device. The page cache keeps the old byte. Only for ext4."""
        if os.stat(path).st_dev != os.stat(self.directory).st_dev:
            raise ValueError(f"{path} is not on this disk")
        with open(path, "rb") as file, open(self.image, "r+b", buffering=0) as image:
            os.fsync(file.fileno())
            (block,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", offset // BLOCK_BYTES)))
            if block == 0:
                raise ValueError(f"{path} has no block at byte {offset}")
            at = block * BLOCK_BYTES + offset % BLOCK_BYTES
            os.pwrite(image.fileno(), bytes([os.pread(image.fileno(), 1, at)[0] ^ 1]), at)
