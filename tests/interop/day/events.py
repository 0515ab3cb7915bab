"""The things that happen on a day. Each returns when its consequences have ended."""

import asyncio
import itertools
import signal
import time
from collections.abc import Awaitable, Callable

from . import web
from .cluster import ORGANISATIONS
from .history import Kind, Outage, Place
from .lags import Lags
from .members import Members
from .organisations import IMPORTER
from .processes import Mishap
from .readers import SlowConsumer
from .records import Record
from .restore import restore
from .stage import Stage
from .upgrade import upgrade
from .writers import Import

BURST_BYTES = 10_000_000
OUTAGE_S = 15
REPEAT_S = 30

# These can happen in any order, and again and again.
ORDINARY = [Kind.BURST, Kind.REPEAT, Kind.OUTAGE, Kind.RESTART, Kind.BACKUP, Kind.REPLACEMENT, Kind.SLOW, Kind.ROTATION]
# The second rotation shows that the newcomer and the new admins of the restored cluster have their rights.
OF_MEMBERS = [Kind.ROTATION, Kind.ADMISSION, Kind.EXPULSION, Kind.RESTORE, Kind.ROTATION]


class Events:
    def __init__(self, stage: Stage, job: Import, peak: float, rate: float) -> None:
        self._stage = stage
        self._cluster = stage.cluster
        self._ledger = stage.ledger
        self._job = job
        self._draw = stage.ledger.payloads.generator("events")
        self._numbers = itertools.count()
        self._lags = Lags(stage, peak, rate)
        members = Members(stage, self._lags)
        self.all: dict[Kind, Callable[[], Awaitable[None]]] = {
            Kind.BURST: self._burst,
            Kind.REPEAT: self._repeat_the_import,
            Kind.OUTAGE: self._outage,
            Kind.RESTART: self._lags.of_rolling_restart,
            Kind.BACKUP: self._backup,
            Kind.REPLACEMENT: self._replacement,
            Kind.SLOW: self._slow_consumer,
            Kind.ROTATION: members.rotate_all_keys,
            Kind.UPGRADE: lambda: upgrade(stage, self._lags),
            Kind.ADMISSION: members.admit,
            Kind.EXPULSION: members.expel,
            Kind.RESTORE: lambda: restore(stage, self._lags),
        }

    async def _burst(self) -> None:
        organisation = self._draw.choice([name for name in ORGANISATIONS if name != IMPORTER])
        caller = self._stage.caller(organisation, self._cluster.gateways[organisation][0])
        name = f"{organisation}/burst-{next(self._numbers)}"
        batches: dict[str, list[Record]] = {}
        size = 0
        while size < BURST_BYTES:
            key = f"{name}/{len(batches)}"
            batches[key] = self._ledger.payloads.batch(key)
            size += sum(record.size for record in batches[key])
        began = time.monotonic()
        await asyncio.gather(*(caller.append_batch(name, key, records) for key, records in batches.items()))
        caller.close()
        print(f"{name} was acknowledged within {time.monotonic() - began:.1f} s", flush=True)

        async def slowest() -> int:
            nodes = await asyncio.gather(*map(self._lags.executed, self._cluster.nodes))
            return min(self._stage.slowest_reader().decree, *nodes)

        newest = self._ledger.newest.decree
        await self._lags.wait("all nodes and readers", began, size, self._lags.spare_to_append, slowest, newest)

    async def _repeat_the_import(self) -> None:
        """The job starts again from its old keys, and twice as fast, which is still below the peak."""
        deadline = time.monotonic() + REPEAT_S
        keys = itertools.cycle(self._job.acknowledged_keys[-1000:])
        await self._job.repeat(itertools.takewhile(lambda _: time.monotonic() < deadline, keys), 2 * self._job.bytes_per_s)
        if not any(
            one.is_repeat and one.acknowledged > deadline - REPEAT_S for one in reversed(self._stage.history.appends)
        ):
            raise Mishap("no repeat of the import was answered")

    async def _outage(self) -> None:
        await self._lags.of_restart(self._draw.choice(self._cluster.nodes), signal.SIGKILL, OUTAGE_S)

    async def _backup(self) -> None:
        await self._cluster.back_up(self._draw.choice(self._cluster.nodes))

    async def _replacement(self) -> None:
        node = self._draw.choice(self._cluster.nodes)
        stopped = time.monotonic()
        last = self._ledger.newest.decree
        await self._cluster.stop_node(node, signal.SIGKILL)
        successor = await self._cluster.start_successor(node)
        [owner] = (name for name, member in self._cluster.members.items() if member.node == node)
        clauses = (f"node {node} ({owner}) {verb}" for verb in ("leaves", "joins"))
        await self._stage.admins.change(f"replace {node} {successor}", *clauses)
        self._stage.history.outages.append(Outage(node, stopped, time.monotonic()))
        await self._lags.of_new_learner(node, last)
        await self._stage.admins.look_at_the_cluster()
        await self._stage.audit.compare_the_owners()

    async def _slow_consumer(self) -> None:
        organisation = self._draw.choice(ORGANISATIONS)
        gateway = self._cluster.gateways[organisation][0]
        name = f"audit-{next(self._numbers)}"
        cursor, offset = await self._hold_the_oldest(organisation, name)
        slow_until = time.monotonic() + SlowConsumer.SLOW_S
        audience = self._stage.read(name, [SlowConsumer(organisation, name, gateway, cursor, offset, slow_until)])
        await asyncio.sleep(slow_until - time.monotonic())

        async def position() -> int:
            return audience.place.decree

        backlog = self._ledger.bytes_between(max(audience.place, Place.of(cursor)).decree, self._ledger.newest.decree)
        await self._lags.wait(f"{name} of {organisation}", slow_until, backlog, self._lags.spare_to_fetch, position)
        self._stage.history.readings += await self._stage.stop_reading(name)
        client = self._cluster.members[organisation].client_directory
        await self._cluster.run(organisation, f"consumers delete {name} --now --cluster {client}")

    async def _hold_the_oldest(self, organisation: str, name: str) -> tuple[str, int]:
        """Returns the cursor before the oldest operation, and the offset of that operation.

        The oldest operation may expire before the commit arrives, as docs/retention.md says.
        """
        gateway = self._cluster.gateways[organisation][0]
        for _ in range(5):
            ends = await self._stage.ends(gateway, "?details=1")
            cursor = ends["oldest"]
            answer = await web.ask(gateway, "PUT", f"/order/consumers/{name}", f'{{"cursor":"{cursor}"}}'.encode())
            if answer.status == 200:
                if ends["oldest_offset"] is None:
                    raise Mishap(f"the operation after {cursor} is kept, but has no offset")
                return cursor, int(ends["oldest_offset"])
            if answer.status != 410:
                break
        raise Mishap(f"the commit of the oldest cursor got {answer.status} {answer.text}")
