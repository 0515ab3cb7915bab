"""Waits until nodes and readers have caught up, and records how long that took."""

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable

from . import watch
from .cluster import node_directory
from .history import Lag, Outage, Place
from .organisations import IMPORTER
from .payloads import STORED_SHARE
from .processes import Mishap, eventually
from .stage import Stage

REPAIR_S_MAX = 300
POLL_S = 0.25
# A node or reader that has all that was acknowledged this long ago is current. Polls and round trips take that long.
CURRENT_S = 0.5
# A lag may last this much longer than twice its need. The scene then stops, because one thing happens at a time.
PATIENCE_S = 120


class Lags:
    def __init__(self, stage: Stage, peak: float, rate: float) -> None:
        self._stage = stage
        self._cluster = stage.cluster
        self._ledger = stage.ledger
        # New operations need the whole cluster. Old ones need only the link of the machine that fetches them.
        self.spare_to_append = peak - rate
        # Backlogs and rates count the bytes of operations, but a link carries them compressed.
        link = stage.setting.network.link_bytes_per_s
        self.spare_to_fetch = (link / STORED_SHARE if link else peak) - rate

    async def of_restart(self, node: int, how: signal.Signals, down_s: float) -> None:
        stopped = time.monotonic()
        last = self._ledger.newest.decree
        await self._cluster.stop_node(node, how)
        await asyncio.sleep(down_s)
        self._cluster.start_node(node)
        self._stage.history.outages.append(Outage(node, stopped, time.monotonic()))
        await self._of_node(node, f"node {node}", last)

    async def of_rolling_restart(self) -> None:
        """docs/restarts.md"""
        for node in self._cluster.nodes:
            await self._cluster.run_at_node(node, f"safe-to-stop --dir {node_directory(node)} --wait 5m")
            await self.of_restart(node, signal.SIGTERM, 0)

    async def of_new_learner(self, node: int, last_decree: int) -> None:
        """Call it when the change is complete. The node must become current, and then copy the older order."""
        joined = time.monotonic()
        oldest = Place.of(await self._stage.cursor(self._cluster.gateways[IMPORTER][0], "oldest")).decree
        backlog = self._ledger.bytes_between(oldest, self._ledger.newest.decree)
        await self._of_node(node, f"the new node {node}", last_decree)

        async def is_repaired() -> bool:
            now = await watch.metrics(self._cluster.ops[node])
            return now.get("ready") == 1 and now.get("order_lacking_decrees") == 0

        await eventually(f"node {node} copies the order", is_repaired, REPAIR_S_MAX)
        self._stage.history.repairs.append(Lag(f"node {node}", joined, time.monotonic(), backlog, self.spare_to_fetch))

    async def of_readers(self, who: str) -> None:
        """Call it when their gateway is back."""

        async def slowest() -> int:
            return self._stage.slowest_reader().decree

        newest = self._ledger.newest.decree
        backlog = self._ledger.bytes_between(await slowest(), newest)
        await self.wait(who, time.monotonic(), backlog, self.spare_to_fetch, slowest, newest)

    async def executed(self, node: int) -> int:
        return (await watch.metrics(self._cluster.ops[node])).get("executed_decree", 0)

    async def wait(
        self, who: str, began: float, backlog: int, spare: float, position: Callable[[], Awaitable[int]], at_least: int = 0
    ) -> None:
        """Waits until the decree that `position` returns is current."""
        patience_s = 2 * backlog / spare + PATIENCE_S
        silent_s = 0.0
        while (reached := await position()) < max(at_least, self._ledger.newest_decree_before(time.monotonic() - CURRENT_S)):
            if not reached:
                silent_s = time.monotonic() - began
            if time.monotonic() > began + patience_s:
                self._stage.history.lags.append(Lag(who, began, None, backlog, spare, silent_s))
                raise Mishap(f"{who}: {self._ledger.newest.decree - reached} decrees behind after {patience_s:.0f} s")
            await asyncio.sleep(POLL_S)
        self._stage.history.lags.append(Lag(who, began, time.monotonic(), backlog, spare, silent_s))

    async def _of_node(self, node: int, who: str, last_decree: int) -> None:
        began = time.monotonic()
        backlog = self._ledger.bytes_between(last_decree, self._ledger.newest.decree)
        await self.wait(who, began, backlog, self.spare_to_fetch, lambda: self.executed(node))
        await self._cluster.wait_ready(self._cluster.ops[node])
