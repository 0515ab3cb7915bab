"""Gives a scene its own network, mounts, processes and directory, and removes them however it ends."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

VARIABLE = "DAY_DIRECTORY"
# The kernel ends all processes of a PID namespace with its first one.
UNSHARE = "setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc".split()


def enter(keeps_logs: bool) -> Path:
    """Runs this program again in a sandbox, and exits with its status. In there, returns the directory."""
    if VARIABLE in os.environ:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        return Path(os.environ[VARIABLE])
    if os.geteuid() != 0:
        sys.exit("the day needs root, for its namespaces")
    directory = Path(tempfile.mkdtemp(prefix="day-"))
    scene = subprocess.Popen(
        [*UNSHARE, *sys.orig_argv], env={**os.environ, VARIABLE: str(directory)}, start_new_session=True
    )
    interruptions: list[int] = []

    def interrupt(number: int, _: object) -> None:
        interruptions.append(number)
        if len(interruptions) == 1:
            _end_first_process(scene)

    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, interrupt)
    status = scene.wait()
    if interruptions:
        status = -interruptions[0]
    logs = directory / "logs"
    if (keeps_logs or status == 1) and logs.exists():
        kept = tempfile.mkdtemp(prefix="day-logs-")
        shutil.copytree(logs, kept, dirs_exist_ok=True)
        print(f"The logs are in {kept}")
    shutil.rmtree(directory)
    sys.exit(status if status >= 0 else 128 - status)


def _end_first_process(unshare: subprocess.Popen[bytes]) -> None:
    """`unshare` then returns once the namespace is empty, so that nothing writes to the directory any more."""
    children = subprocess.run(["ps", "-o", "pid=", "--ppid", str(unshare.pid)], capture_output=True, check=False)
    for pid in children.stdout.split() or [b"%d" % unshare.pid]:
        os.kill(int(pid), signal.SIGKILL)
