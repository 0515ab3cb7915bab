"""The processes of one seed, by name. Each appends to its own log."""

import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .progress import BOUND_S

POLL_S = 0.05


class Stuck(Exception):
    """The seed is wrong, and cannot continue. The arguments are a rule's name and the evidence."""


class Processes:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self._ending: set[str] = set()

    def run(self, command: list[str], must_succeed: bool = True) -> str | None:
        """Returns the output, or None after a permitted failure."""
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=2 * BOUND_S)
        with open(self.folder / "commands.log", "a") as log:
            log.write(f"$ {' '.join(command)}\n{done.stdout}{done.stderr}")
        if done.returncode and must_succeed:
            raise Stuck("command-failed", f"{' '.join(command)}: {done.stderr.strip()}")
        return None if done.returncode else done.stdout

    def start(self, name: str, command: list[str], **options: Any) -> None:
        assert name not in self.running, f"{name} already runs"
        with open(self.log(name), "a") as log:
            defaults: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "cwd": self.folder}
            self.running[name] = subprocess.Popen(command, **defaults | options)

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def tell(self, name: str, line: str) -> None:
        pipe = self.running[name].stdin
        assert pipe
        os.write(pipe.fileno(), f"{line}\n".encode())

    def freeze(self, name: str) -> None:
        self.running[name].send_signal(signal.SIGSTOP)

    def is_frozen(self, name: str) -> bool:
        return os.waitid(os.P_PID, self.running[name].pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) is not None

    def thaw(self, name: str) -> None:
        self.running[name].send_signal(signal.SIGCONT)

    def kill(self, name: str) -> None:
        with self.running.pop(name) as process:
            process.kill()
        self._ending.discard(name)

    def stop(self, name: str) -> None:
        """Ends a server in an orderly way."""
        process = self.running[name]
        self._ending.add(name)
        process.terminate()
        try:
            process.wait(BOUND_S)
        except subprocess.TimeoutExpired:
            raise Stuck("does-not-stop", name) from None
        self.kill(name)

    def expect_end(self, name: str) -> None:
        """From now on the process may exit with the status 0."""
        self._ending.add(name)

    def wait_until(self, rule: str, evidence: Callable[[], str], is_reached: Callable[[], object]) -> None:
        deadline = time.monotonic() + BOUND_S
        while not is_reached():
            self.reap()
            if time.monotonic() > deadline:
                raise Stuck(rule, f"after {BOUND_S} s: {evidence()}")
            time.sleep(POLL_S)

    def reap(self) -> None:
        for name, process in list(self.running.items()):
            if (status := process.poll()) is not None:
                is_expected = status == 0 and name in self._ending
                self.kill(name)
                if not is_expected:
                    raise Stuck("process-ended", f"{name} has ended with the status {status}")

    def kill_all(self) -> None:
        for name in reversed(list(self.running)):
            self.kill(name)
