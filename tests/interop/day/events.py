"""The seven things that happen on an ordinary day. Each returns when its consequences have ended."""

import asyncio
import itertools
import signal
import time
from collections.abc import Awaitable, Callable

from . import watch, web
from .cluster import NODES, ORGANISATIONS, node_directory
from .history import Kind, Lag, Outage, Place
from .organisations import IMPORTER
from .processes import Mishap, eventually
from .readers import SlowConsumer
from .stage import Stage
from .writers import Import

BURST_BYTES = 10_000_000
OUTAGE_S = 15
REPEAT_S = 30
REPAIR_S_MAX = 300
LAG_POLL_S = 0.25
# A node or reader that has all that was acknowledged this long ago is current. Polls and round trips take that long.
CURRENT_S = 0.5
# A lag may last this much longer than twice its need. The scene then stops, because one thing happens at a time.
LAG_PATIENCE_S = 120


class Events:
    def __init__(self, stage: Stage, job: Import, peak: float, rate: float) -> None:
        self._stage = stage
        self._cluster = stage.cluster
        self._ledger = stage.ledger
        self._job = job
        self._draw = stage.ledger.payloads.generator("events")
        self._numbers = itertools.count()
        # New operations need the whole cluster. Old ones need only the link of the machine that fetches them.
        self._spare_to_append = peak - rate
        self._spare_to_fetch = (stage.setting.network.link_bytes_per_s or peak) - rate
        self.all: dict[Kind, Callable[[], Awaitable[None]]] = {
            Kind.BURST: self._burst,
            Kind.REPEAT: self._repeat_the_import,
            Kind.OUTAGE: self._outage,
            Kind.RESTART: self._rolling_restart,
            Kind.BACKUP: self._backup,
            Kind.REPLACEMENT: self._replacement,
            Kind.SLOW: self._slow_consumer,
        }

    async def _burst(self) -> None:
        organisation = self._draw.choice([name for name in ORGANISATIONS if name != IMPORTER])
        caller = self._stage.caller(organisation, self._cluster.gateways[organisation][0])
        name = f"{organisation}/burst-{next(self._numbers)}"
        batches: dict[str, list[bytes]] = {}
        size = 0
        while size < BURST_BYTES:
            key = f"{name}/{len(batches)}"
            batches[key] = self._ledger.payloads.batch(key)
            size += sum(map(len, batches[key]))
        began = time.monotonic()
        await asyncio.gather(*(caller.append_batch(name, key, events) for key, events in batches.items()))
        caller.close()
        print(f"{name} was acknowledged within {time.monotonic() - began:.1f} s", flush=True)

        async def slowest() -> int:
            nodes = await asyncio.gather(*map(self._executed, NODES))
            return min(self._stage.slowest_reader().decree, *nodes)

        await self._lag("all nodes and readers", began, size, self._spare_to_append, slowest, self._ledger.newest.decree)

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
        await self._restart(self._draw.choice(NODES), signal.SIGKILL, OUTAGE_S)

    async def _rolling_restart(self) -> None:
        """docs/restarts.md"""
        for node in NODES:
            await self._cluster.run_at_node(node, f"safe-to-stop --dir {node_directory(node)} --wait 5m")
            await self._restart(node, signal.SIGTERM, 0)

    async def _backup(self) -> None:
        await self._cluster.back_up(self._draw.choice(NODES))

    async def _replacement(self) -> None:
        node = self._draw.choice(NODES)
        stopped = time.monotonic()
        last = self._ledger.newest.decree
        await self._cluster.stop_node(node, signal.SIGKILL)
        await self._cluster.change(f"replace {node} {await self._cluster.start_successor(node)}")
        joined = time.monotonic()
        self._stage.history.outages.append(Outage(node, stopped, joined))
        gateway = self._cluster.gateways[IMPORTER][0]
        oldest = Place.of(await self._stage.cursor(gateway, "oldest")).decree
        backlog = self._ledger.bytes_between(oldest, self._ledger.newest.decree)
        await self._catch_up(node, f"the new node {node}", last)

        async def is_repaired() -> bool:
            now = await watch.metrics(self._cluster.ops[node])
            return now.get("ready") == 1 and now.get("order_lacking_decrees") == 0

        await eventually(f"node {node} copies the order", is_repaired, REPAIR_S_MAX)
        self._stage.history.repairs.append(Lag(f"node {node}", joined, time.monotonic(), backlog, self._spare_to_fetch))
        await self._cluster.show_to_admins()

    async def _slow_consumer(self) -> None:
        organisation = self._draw.choice(ORGANISATIONS)
        gateway = self._cluster.gateways[organisation][0]
        name = f"audit-{next(self._numbers)}"
        cursor = await self._hold_the_oldest(organisation, name)
        slow_until = time.monotonic() + SlowConsumer.SLOW_S
        audience = self._stage.read(name, [SlowConsumer(organisation, name, gateway, cursor, slow_until)])
        await asyncio.sleep(slow_until - time.monotonic())

        async def position() -> int:
            return audience.place.decree

        backlog = self._ledger.bytes_between(max(audience.place, Place.of(cursor)).decree, self._ledger.newest.decree)
        await self._lag(f"{name} of {organisation}", slow_until, backlog, self._spare_to_fetch, position)
        self._stage.audiences.remove(audience)
        self._stage.history.readings += await audience.finish()
        await self._cluster.run(organisation, f"consumers delete {name} --cluster {organisation}/client")

    async def _hold_the_oldest(self, organisation: str, name: str) -> str:
        """The oldest operation may expire before the commit arrives, as docs/retention.md says."""
        gateway = self._cluster.gateways[organisation][0]
        for _ in range(5):
            cursor = await self._stage.cursor(gateway, "oldest")
            answer = await web.ask(gateway, "PUT", f"/order/consumers/{name}", f'{{"cursor":"{cursor}"}}'.encode())
            if answer.status == 200:
                return cursor
            if answer.status != 410:
                break
        raise Mishap(f"the commit of the oldest cursor got {answer.status} {answer.text}")

    async def _restart(self, node: int, how: signal.Signals, down_s: float) -> None:
        stopped = time.monotonic()
        last = self._ledger.newest.decree
        await self._cluster.stop_node(node, how)
        await asyncio.sleep(down_s)
        self._cluster.start_node(node)
        self._stage.history.outages.append(Outage(node, stopped, time.monotonic()))
        await self._catch_up(node, f"node {node}", last)

    async def _catch_up(self, node: int, who: str, last_decree: int) -> None:
        began = time.monotonic()
        backlog = self._ledger.bytes_between(last_decree, self._ledger.newest.decree)
        await self._lag(who, began, backlog, self._spare_to_fetch, lambda: self._executed(node))
        await self._cluster.wait_ready(self._cluster.ops[node])

    async def _executed(self, node: int) -> int:
        return (await watch.metrics(self._cluster.ops[node])).get("executed_decree", 0)

    async def _lag(
        self, who: str, began: float, backlog: int, spare: float, position: Callable[[], Awaitable[int]], at_least: int = 0
    ) -> None:
        """Waits until the decree that `position` returns is current, and records how long that took."""
        patience_s = 2 * backlog / spare + LAG_PATIENCE_S
        silent_s = 0.0
        while (reached := await position()) < max(at_least, self._ledger.newest_decree_before(time.monotonic() - CURRENT_S)):
            if not reached:
                silent_s = time.monotonic() - began
            if time.monotonic() > began + patience_s:
                self._stage.history.lags.append(Lag(who, began, None, backlog, spare, silent_s))
                raise Mishap(f"{who}: {self._ledger.newest.decree - reached} decrees behind after {patience_s:.0f} s")
            await asyncio.sleep(LAG_POLL_S)
        self._stage.history.lags.append(Lag(who, began, time.monotonic(), backlog, spare, silent_s))
