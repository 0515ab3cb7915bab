"""Namespaces and a folder that end with the test, and the commands that run in them."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

# Only a hang reaches this. The guest is emulated, so nothing here judges speed.
PATIENCE_S = 1800
STARTED = time.monotonic()


def enter() -> None:
    """Runs this program again in an empty folder, as process 1 of a network without a way out.

    When that process ends, the kernel removes all other processes, mounts and interfaces.
    """
    if "TWOSTEP_SANDBOX" in os.environ:
        os.chdir(os.environ["TWOSTEP_SANDBOX"])
        run("ip link set lo up")
        return
    if os.geteuid() != 0:
        sys.exit("this test needs root")
    for ending in signal.SIGHUP, signal.SIGTERM:
        signal.signal(ending, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="twostep-deploy-") as folder:
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        environment = {**os.environ, "TWOSTEP_SANDBOX": folder, "TMPDIR": folder}
        inner = subprocess.Popen([*unshare, sys.executable, "-Bu", *sys.argv], env=environment)
        try:
            sys.exit(inner.wait())
        finally:
            if inner.poll() is None:
                # `unshare` returns only after all processes have ended, so none writes into the folder any more.
                subprocess.run(["sh", "-c", f"kill -KILL $(ps -o pid= --ppid {inner.pid})"], check=False)
                inner.wait()


def step(title: str) -> None:
    print(f"-- {title} (after {time.monotonic() - STARTED:.0f} s)")


def attempt(script: str, stdin: str = "", timeout_s: int = PATIENCE_S) -> subprocess.CompletedProcess[str]:
    words = ["timeout", str(timeout_s), "bash", "-e", "-o", "pipefail", "-c", script]
    return subprocess.run(words, input=stdin, capture_output=True, text=True, check=False)


def run(script: str, stdin: str = "", timeout_s: int = PATIENCE_S) -> str:
    done = attempt(script, stdin, timeout_s)
    assert done.returncode == 0, f"status {done.returncode} of\n{script}\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
    return done.stdout.strip()


def start(name: str, command: str) -> subprocess.Popen[bytes]:
    with Path(f"{name}.log").open("ab") as log:
        return subprocess.Popen(["bash", "-c", f"exec {command}"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(3)


def expect(found: object, wanted: object) -> None:
    assert found == wanted, f"expected {wanted!r}, found {found!r}"
