"""A running system with its clients, and the ways to wait for them."""

import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict, replace
from pathlib import Path
from typing import BinaryIO

from .history import CommitEnded, Did, Event, History, SawLeader, parse
from .plan import Client
from .processes import POLL_S
from .progress import GROUP, Progress
from .systems import System

JUDGE = "judge"


class Stage:
    def __init__(self, system: System) -> None:
        self.system, self.plan, self.processes = system, system.plan, system.processes
        self.history = History(retention_s=self.plan.retention_s)
        # The settings of each member that runs, by the name of its process.
        self.members: dict[str, Client] = {}
        # Those that must make progress.
        self.working: set[str] = set()
        self._starts: Counter[str] = Counter()
        self._outputs: dict[BinaryIO, bytes] = {}

    def start_client(self, client: Client) -> str:
        """Returns the name of the process, which is new after each start."""
        self._starts[client.name] += 1
        name = client.name + "+" * (self._starts[client.name] - 1)
        settings = json.dumps(asdict(replace(client, name=name)))
        command = [
            sys.executable,
            "-B",
            "-m",
            f"{__package__}.worker",
            settings,
            ",".join(self.system.gateways.values()),
        ]
        path = self.processes.folder / f"{name}.events"
        with open(path, "wb") as output:
            self.processes.start(name, command, stdin=subprocess.PIPE, stdout=output, cwd=Path(__file__).parent.parent)
        self._outputs[open(path, "rb")] = b""
        if client.role == "member":
            self.members[name] = client
        if client.role != "burst":
            self.working.add(GROUP if client.role == "member" else name)
        return name

    def finish(self, *names: str) -> None:
        self.ask_to_finish(*names, command="finish")
        self.wait_for_the_end(*names)

    def ask_to_finish(self, *names: str, command: str) -> None:
        for name in names:
            self.working.discard(name)
            self.processes.expect_end(name)
            self.processes.tell(name, command)

    def wait_for_the_end(self, *names: str) -> None:
        self.wait_until(f"{', '.join(names)} to finish", lambda: self.processes.running.keys().isdisjoint(names))

    def tell_members(self, command: str) -> None:
        for name in self.members:
            self.processes.tell(name, command)

    def did(self, step: str) -> None:
        self.history.add(Did(JUDGE, time.monotonic(), step))

    def leading_gateway(self) -> str:
        address = self.wait_for(SawLeader, "a leader").address
        return next(name for name, found in self.system.gateways.items() if found == address)

    def owner(self) -> str:
        return self.wait_for(CommitEnded, "a commit", lambda one: not one.error and one.client in self.members).client

    def settle(self) -> None:
        """Waits until each client has done new work."""
        progress, noticed = Progress(time.monotonic(), self.working), len(self.history.events)

        def has_settled() -> bool:
            nonlocal noticed
            self.collect()
            progress.notice(self.history.events[noticed:])
            noticed = len(self.history.events)
            return not progress.laggards

        self.processes.wait_until("no-progress", lambda: ", ".join(sorted(progress.laggards)), has_settled)

    def wait_for[E: Event](
        self, kind: type[E], what: str, fits: Callable[[E], object] = lambda _: True, since: float | None = None
    ) -> E:
        """Returns the first event that fits, and comes after this time or the present one."""
        after, events = since or time.monotonic(), self.history.of(kind)
        found: list[E] = []
        checked = 0

        def is_found() -> bool:
            nonlocal checked
            found.extend(one for one in events[checked:] if one.at > after and fits(one))
            checked = len(events)
            return bool(found)

        self.wait_until(what, is_found)
        return found[0]

    def wait_until(self, what: str, is_reached: Callable[[], object]) -> None:
        def check() -> object:
            self.collect()
            return is_reached()

        self.processes.wait_until("no-progress", lambda: f"still waiting for {what}", check)

    def pause(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.processes.reap()
            time.sleep(POLL_S)

    def collect(self) -> None:
        """Adds the clients' new events to the history. A last line may still be incomplete."""
        for output, rest in self._outputs.items():
            *lines, self._outputs[output] = (rest + output.read()).split(b"\n")
            for line in lines:
                self.history.add(parse(line))

    def close(self) -> None:
        self.processes.kill_all()
        self.collect()
        for output in self._outputs:
            output.close()
