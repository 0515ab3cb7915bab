"""What each scene needs: a new cluster, its monitoring, and a beginning and an end for its users."""

import asyncio
import os
import shutil
import time
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import PATIENCE_S

from . import cpu, web
from .audience import Audience
from .cluster import Cluster
from .history import History, Incident, Place
from .network import Network
from .payloads import Payloads
from .processes import Mishap, Processes, eventually
from .prometheus import Prometheus
from .readers import Consumer
from .timeline import Timeline
from .watch import Watch
from .web import Endpoint
from .writers import Caller, Ledger

# By docs/disks.md, this suffices for four nodes and a backup at 20 MB/s.
DISK_BYTES_MAX = 24 << 30
DISK_CHECK_S = 15
SUPERVISION_S = 2


@dataclass(frozen=True)
class Setting:
    program: Path
    network: Network
    directory: Path
    seed: int
    # Divides the number of consumers and the pace of light producers. Only 1 plays the real day.
    thinning: int = 1


class Stage:
    def __init__(self, setting: Setting, name: str) -> None:
        self.directory = setting.directory / name
        self.directory.mkdir()
        self.setting = setting
        self.history = History()
        self._logs = setting.directory / "logs" / name
        self.processes = Processes(self.directory, self._logs)
        self.cluster = Cluster(setting.program, setting.network, self.directory, self.processes)
        self.ledger = Ledger(self.history, Payloads(setting.seed))
        self.watch = Watch(self.history)
        self.audiences: list[Audience] = []
        self._cpu_s_before = cpu.seconds()
        self._callers: list[Caller] = []
        self._group = asyncio.TaskGroup()
        self._writers: list[asyncio.Task[None]] = []
        self._monitors: list[asyncio.Task[None]] = []

    async def play(self, scene: Callable[[], Awaitable[None]]) -> History:
        """After a mishap, the history still has all that happened before."""
        self.history.began = time.monotonic()
        try:
            try:
                async with self._group:
                    await scene()
                    for monitor in self._monitors:
                        monitor.cancel()
            except* Exception as errors:
                self.history.mishaps += [Incident(time.monotonic(), text) for text in _describe(errors)]
            self.history.ended = self.history.ended or time.monotonic()
            self.history.cpu_s = cpu.seconds() - self._cpu_s_before
            await self._collect_readings()
        finally:
            for audience in self.audiences:
                audience.kill()
            for caller in self._callers:
                caller.close()
            self.processes.kill_all()
        return self.history

    async def set_retention(self, seconds: int, *others: str) -> None:
        await self.cluster.change(" ".join([f"set retention={seconds}s", *others]))
        self.history.retention_s = seconds

    async def begin(self) -> str:
        """Starts the monitoring of all nodes and gateways. Returns the cursor at which readers begin."""
        prometheus = Prometheus(self.cluster)
        await prometheus.start(self.directory, self.processes)
        monitors = [self.watch.follow(node, ops) for node, ops in enumerate(self.cluster.ops)]
        gateway = next(iter(self.cluster.gateways.values()))[0]
        monitors += [self.watch.follow_expiry(gateway), self._supervise(prometheus), self._bound_the_disk()]
        self._monitors = [self._group.create_task(monitor) for monitor in monitors]
        self.history.began = time.monotonic()
        self._cpu_s_before = cpu.seconds()
        self.processes.note("the scene begins")
        return await self.cursor(gateway, "newest")

    async def cursor(self, gateway: Endpoint, end: str) -> str:
        answer = await web.ask(gateway, "GET", "/order/end")
        if answer.status != 200:
            raise Mishap(f"/order/end answers {answer.status} {answer.text}")
        return str(answer.json()[end])

    def caller(self, organisation: str, gateway: Endpoint) -> Caller:
        self._callers.append(Caller(self.ledger, organisation, gateway))
        return self._callers[-1]

    def write(self, writer: Coroutine[Any, Any, None]) -> None:
        """The writer must return soon after the ledger begins to close."""
        self._writers.append(self._group.create_task(writer))

    def read(self, name: str, readers: Sequence[Consumer], committers: int | None = None) -> Audience:
        self.audiences.append(Audience(self.directory / f"readers-{name}", readers, committers))
        return self.audiences[-1]

    async def wait_for_readers(self, place: Place) -> None:
        async def have_arrived() -> bool:
            return self.slowest_reader() >= place

        await eventually(f"all readers reach {place}", have_arrived, PATIENCE_S)

    def slowest_reader(self) -> Place:
        return min(audience.place for audience in self.audiences)

    async def end(self) -> None:
        """Lets the writers finish, and the readers reach a last operation that follows all others."""
        self.ledger.is_closing = True
        self.history.ended = time.monotonic()
        await asyncio.wait(self._writers)
        caller = self._callers[0]
        await caller.append_with_key(f"{caller.organisation}/last", "last", b'{"id":"last"}', time.monotonic())
        await self.wait_for_readers(self.ledger.newest)

    def remove(self) -> None:
        shutil.rmtree(self.directory)

    async def _collect_readings(self) -> None:
        results = await asyncio.gather(*(audience.finish() for audience in self.audiences), return_exceptions=True)
        for result in reversed(results):
            if isinstance(result, BaseException):
                self.history.mishaps.append(Incident(time.monotonic(), str(result)))
            else:
                self.history.readings[:0] = result

    async def _supervise(self, prometheus: Prometheus) -> None:
        timeline = Timeline(self._logs / "timeline.log")
        while True:
            await asyncio.sleep(SUPERVISION_S)
            timeline.add(self.ledger.newest.decree, self.watch.executed, [one.place.decree for one in self.audiences])
            self.processes.check()
            for audience in self.audiences:
                audience.check()
            self.history.alerts += await prometheus.new_alerts()

    async def _bound_the_disk(self) -> None:
        while True:
            used = await asyncio.to_thread(_disk_bytes, self.directory)
            if used > DISK_BYTES_MAX:
                raise Mishap(f"the scene uses {used >> 20} MiB of disk")
            await asyncio.sleep(DISK_CHECK_S)


def _disk_bytes(directory: Path) -> int:
    blocks = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            try:
                status = os.lstat(f"{parent}/{name}")
            except FileNotFoundError:
                continue
            blocks[status.st_dev, status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())


def _describe(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [text for inner in error.exceptions for text in _describe(inner)]
    return [str(error) if isinstance(error, Mishap) else "".join(traceback.format_exception(error))]
