"""Reads the nodes' metrics, and records changes of the leader, punishments and the work of the retention."""

import asyncio
import re
import time
from collections import Counter

from . import web
from .history import History, Incident, Place
from .web import Endpoint

PERIOD_S = 1
EXPIRY_PERIOD_S = 5
PUNISHMENTS = {"rationed_clients": "rations a client", "wasteful_leaders_total": "suspects a leader of waste"}
OF_A_RUNNING_NODE = ["epoch", "regency", "leader", "ready", "executed_decree", *PUNISHMENTS]
NAMES = [*OF_A_RUNNING_NODE, "oldest_decree", "order_lacking_decrees", "can_append", "tolerated_faults"]
SAMPLE = re.compile(rf"\ntwostep_({'|'.join(NAMES)})(?:{{[^}}]*}})? (\S+)".encode())


async def metrics(ops: Endpoint) -> dict[str, int]:
    """Empty if the node is down or does not respond."""
    answer = await web.ask(ops, "GET", "/metrics", timeout_s=5)
    found: Counter[str] = Counter()
    for name, value in SAMPLE.findall(answer.body):
        found[name.decode()] += int(float(value))
    return dict(found) if all(name in found for name in OF_A_RUNNING_NODE) else {}


class Watch:
    def __init__(self, history: History, nodes: int) -> None:
        self._history = history
        self._term: tuple[int, int] | None = None
        self._oldest = 1
        self._leader = 0
        self._denying: set[int] = set()
        self.executed = [0] * nodes

    def forget_the_leader(self) -> None:
        """A restored cluster counts its epochs anew."""
        self._term = None

    async def follow(self, node: int, ops: Endpoint) -> None:
        before: dict[str, int] = {}
        while True:
            now = await metrics(ops)
            self._see_health(node, now)
            if now:
                self.executed[node] = now["executed_decree"]
                self._see_leader(now)
                self._see_deletion(now)
                for name, text in PUNISHMENTS.items():
                    if now[name] > before.get(name, 0):
                        self._history.punishments.append(Incident(time.monotonic(), f"node {node} {text}"))
                before = now
            await asyncio.sleep(PERIOD_S)

    async def follow_expiry(self, gateway: Endpoint) -> None:
        oldest = None
        while True:
            answer = await web.ask(gateway, "GET", "/order/end")
            if answer.status == 200:
                place = Place.of(answer.json()["oldest"])
                if oldest and place > oldest:
                    self._history.expiries.append(time.monotonic())
                oldest = place
            await asyncio.sleep(EXPIRY_PERIOD_S)

    def _see_health(self, node: int, now: dict[str, int]) -> None:
        self._denying.discard(node)
        if now.get("can_append") == 0:
            self._denying.add(node)
            if len(self._denying) > now["tolerated_faults"]:
                self._history.denials.append(Incident(time.monotonic(), f"nodes {sorted(self._denying)}"))

    def _see_leader(self, now: dict[str, int]) -> None:
        term = (now["epoch"], now["regency"])
        if self._term and term <= self._term:
            return
        if self._term:
            text = f"from node {self._leader} to node {now['leader']}, epoch {now['epoch']}, regency {now['regency']}"
            self._history.leader_changes.append(Incident(time.monotonic(), text))
        self._term = term
        self._leader = now["leader"]

    def _see_deletion(self, now: dict[str, int]) -> None:
        # A node that still fetches the order serves less than the retention keeps.
        if now["ready"] and not now.get("order_lacking_decrees") and now.get("oldest_decree", 0) > self._oldest:
            self._oldest = now["oldest_decree"]
            self._history.deletions.append(time.monotonic())
