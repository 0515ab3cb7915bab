"""What each scene needs: a new cluster, its monitoring, and a beginning and an end for its users."""

import asyncio
import contextlib
import itertools
import os
import shutil
import time
import traceback
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterator,
    Sequence,
)
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import PATIENCE_S

from . import cpu, web
from .admins import Admins
from .audience import Audience, Reader
from .audit import Audit
from .cluster import Cluster
from .history import Group, History, Incident, Interruption, Place, Reading
from .network import Network
from .payloads import Payloads
from .processes import Mishap, Processes, eventually
from .prometheus import Prometheus
from .readers import Consumer, place_of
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
    # The program of an earlier release, which forms the cluster and runs it until the upgrade.
    founder: Path | None = None


class Stage:
    def __init__(self, setting: Setting, name: str) -> None:
        self.directory = setting.directory / name
        self.directory.mkdir()
        self.setting = setting
        self.history = History()
        self._logs = setting.directory / "logs" / name
        self.processes = Processes(self.directory, self._logs)
        self.cluster = Cluster(setting.founder or setting.program, setting.network, self.directory, self.processes)
        self.cluster.has_history = not setting.founder
        self.ledger = Ledger(self.history, Payloads(setting.seed))
        self.ledger.has_records = not setting.founder
        self.admins = Admins(self.cluster, self.history, self.ledger.payloads.generator("admins"))
        self.audit = Audit(self.cluster, self.admins, self.history)
        self.watch = Watch(self.history, len(self.cluster.ops))
        self._prometheus = Prometheus(self.cluster)
        self._audiences: dict[str, Audience[Reading]] = {}
        self._groups: Audience[Group] | None = None
        self._numbers = itertools.count()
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
            for audience in self._all_audiences():
                audience.kill()
            for caller in self._callers:
                caller.close()
            self.processes.kill_all()
        return self.history

    async def form(self, retention_s: int) -> None:
        await self.cluster.form()
        if self.cluster.has_history:
            await self.admins.sign_the_members("members.toml")
            await self.audit.compare_the_owners()
        await self.admins.change(f"set retention={retention_s}s", "the retention is")
        self.history.retention_s = retention_s

    async def begin(self) -> str:
        """Starts the monitoring of all nodes and gateways. Returns the cursor at which readers begin."""
        await self._prometheus.start(self.directory, self.processes)
        monitors = [self.watch.follow(node, ops) for node, ops in enumerate(self.cluster.ops)]
        gateway = next(iter(self.cluster.gateways.values()))[0]
        monitors += [self.watch.follow_expiry(gateway), self._supervise(), self._bound_the_disk()]
        for monitor in monitors:
            self.monitor(monitor)
        self.history.began = time.monotonic()
        self._cpu_s_before = cpu.seconds()
        self.processes.note("the scene begins")
        return await self.cursor(gateway, "newest")

    def monitor(self, monitor: Coroutine[Any, Any, None]) -> None:
        """It runs until the scene ends."""
        self._monitors.append(self._group.create_task(monitor))

    def monitor_the_members(self) -> None:
        self._prometheus.list_the_targets()

    async def cursor(self, gateway: Endpoint, end: str) -> str:
        return str((await self.ends(gateway))[end])

    async def ends(self, gateway: Endpoint, query: str = "") -> Any:
        answer = await web.ask(gateway, "GET", f"/order/end{query}")
        if answer.status != 200:
            raise Mishap(f"/order/end answers {answer.status} {answer.text}")
        return answer.json()

    def caller(self, organisation: str, gateway: Endpoint) -> Caller:
        self._callers.append(Caller(self.ledger, organisation, gateway))
        return self._callers[-1]

    def write(self, writer: Coroutine[Any, Any, None]) -> None:
        """The writer must return soon after the ledger begins to close."""
        self._writers.append(self._group.create_task(writer))

    def read(self, name: str, readers: Sequence[Consumer], committers: int | None = None) -> Audience[Reading]:
        """All readers commit, or the first `committers`."""
        self._audiences[name] = Audience(self.directory / f"readers-{name}", readers, readers[:committers], place_of)
        return self._audiences[name]

    def join_groups(self, members: Sequence[Reader[Group]], locate: Callable[[int], Place]) -> None:
        self._groups = Audience(self.directory / "readers-groups", members, [], locate)

    async def stop_reading(self, name: str) -> list[Reading]:
        readings = await self._audiences[name].finish()
        del self._audiences[name]
        return readings

    async def dismiss(self, organisation: str) -> None:
        """Ends the applications and the gateway of an organisation that is no member any more."""
        self.ledger.dismissed.add(organisation)
        self.history.readings += await self.stop_reading(organisation)
        await self.cluster.remove_gateway(organisation)
        self.monitor_the_members()

    @contextlib.contextmanager
    def interruption(self, organisation: str, replaces_keys: bool = False) -> Iterator[None]:
        interruption = Interruption(organisation, time.monotonic(), replaces_keys=replaces_keys)
        self.history.interruptions.append(interruption)
        yield
        interruption.ended = time.monotonic()

    @contextlib.asynccontextmanager
    async def keeping_a_key(self, *organisations: str) -> AsyncIterator[None]:
        """Each organisation appends with an idempotency key before the block, and repeats that after it."""
        callers = [self.caller(name, self.cluster.gateways[name][0]) for name in organisations]
        number = next(self._numbers)

        async def append(is_repeat: bool) -> None:
            for caller in callers:
                key = f"{caller.organisation}/kept-{number}"
                await caller.append_with_key(key, key, f'{{"id":"{key}"}}'.encode(), time.monotonic(), is_repeat)
                caller.close()

        await append(is_repeat=False)
        yield
        await append(is_repeat=True)

    async def wait_for_readers(self, place: Place) -> None:
        async def have_arrived() -> bool:
            return self.slowest_reader() >= place

        await eventually(f"all readers reach {place}", have_arrived, PATIENCE_S)

    def slowest_reader(self) -> Place:
        return min(audience.place for audience in self._all_audiences())

    async def end(self) -> None:
        """Lets the writers finish, and the readers reach a last operation that follows all others."""
        self.ledger.is_closing = True
        self.history.ended = time.monotonic()
        await asyncio.wait(self._writers)
        caller = self._callers[0]
        await caller.append_with_key(f"{caller.organisation}/last", "last", b'{"id":"last"}', time.monotonic())
        await self.wait_for_readers(self.ledger.newest)
        await self.audit.read_the_history()

    def remove(self) -> None:
        shutil.rmtree(self.directory)

    def _all_audiences(self) -> list[Audience[Any]]:
        return [*self._audiences.values(), *([self._groups] if self._groups else [])]

    async def _collect_readings(self) -> None:
        results = await asyncio.gather(*(one.finish() for one in self._audiences.values()), return_exceptions=True)
        for result in reversed(results):
            if isinstance(result, BaseException):
                self.history.mishaps.append(Incident(time.monotonic(), str(result)))
            else:
                self.history.readings[:0] = result
        try:
            self.history.groups = await self._groups.finish() if self._groups else []
        except Mishap as mishap:
            self.history.mishaps.append(Incident(time.monotonic(), str(mishap)))

    async def _supervise(self) -> None:
        timeline = Timeline(self._logs / "timeline.log")
        while True:
            await asyncio.sleep(SUPERVISION_S)
            audiences = self._all_audiences()
            timeline.add(self.ledger.newest.decree, self.watch.executed, [one.place.decree for one in audiences])
            self.processes.check()
            for audience in audiences:
                audience.check()
            self.history.alerts += await self._prometheus.new_alerts()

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
