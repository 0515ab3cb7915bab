"""Runs the commands and the servers of a scene, and keeps their logs."""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from support import PATIENCE_S

COMMAND_S_MAX = 330


class Mishap(Exception):
    """The scene cannot continue."""


async def eventually(what: str, holds: Callable[[], Awaitable[bool]], patience_s: float = PATIENCE_S) -> None:
    deadline = time.monotonic() + patience_s
    while not await holds():
        if time.monotonic() > deadline:
            raise Mishap(f"not within {patience_s:.0f} s: {what}")
        await asyncio.sleep(0.2)


class Processes:
    def __init__(self, directory: Path, logs: Path) -> None:
        self._directory = directory
        self._logs = logs
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self._may_end: set[str] = set()
        logs.mkdir(parents=True)

    def note(self, text: str) -> None:
        """Writes to the scene's own log, with the clock of the nodes' logs."""
        with open(self._logs / "scene.log", "a") as log:
            print(time.strftime("%H:%M:%S", time.gmtime()), text, file=log)

    async def run(self, words: Sequence[str], lasts_s: float = 0, statuses: tuple[int, ...] = (0,), lines: bytes = b"") -> str:
        """The output of a command that reads these lines, and must end with one of these statuses."""
        self.note(" ".join(words))
        pipe = subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*words, cwd=self._directory, stdin=pipe, stdout=pipe, stderr=pipe)
        try:
            output, errors = await asyncio.wait_for(process.communicate(lines), lasts_s + COMMAND_S_MAX)
        except TimeoutError:
            raise Mishap(f"`{' '.join(words)}` did not end") from None
        finally:
            if process.returncode is None:
                process.kill()
        self.note((output + errors).decode())
        if process.returncode not in statuses:
            raise Mishap(f"`{' '.join(words)}` ended with {process.returncode}: {(output + errors).decode()[-600:]}")
        return output.decode().strip()

    def start(self, name: str, words: Sequence[str], variables: Mapping[str, str] | None = None) -> None:
        assert name not in self._servers
        self.note(f"{name} starts")
        with open(self._logs / f"{name}.log", "a") as log:
            environment = {**os.environ, **(variables or {})}
            self._servers[name] = subprocess.Popen(
                words, cwd=self._directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    async def stop(self, name: str, how: signal.Signals) -> None:
        self.note(f"{name} gets {how.name}")
        server = self._servers.pop(name)
        server.send_signal(how)

        async def has_ended() -> bool:
            return server.poll() is not None

        try:
            await eventually(f"{name} ends on {how.name}", has_ended)
        finally:
            server.kill()

    def allow_to_end(self, name: str) -> None:
        """By itself, and with status 0."""
        self._may_end.add(name)

    async def wait_for_end(self, name: str) -> None:
        async def has_ended() -> bool:
            self.check()
            return self._servers[name].returncode == 0

        await eventually(f"{name} ends by itself", has_ended)
        del self._servers[name]
        self._may_end.remove(name)

    def check(self) -> None:
        for name, server in self._servers.items():
            if server.poll() is not None and (server.returncode or name not in self._may_end):
                tail = (self._logs / f"{name}.log").read_text(errors="replace")[-600:]
                raise Mishap(f"{name} ended with {server.returncode}: {tail}")

    def kill_all(self) -> None:
        while self._servers:
            _, server = self._servers.popitem()
            server.kill()
            server.wait()
