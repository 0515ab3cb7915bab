"""Records what the cluster says of its members, consumers and history, beside what the operators know."""

import json
import time

from .admins import Admins
from .cluster import LABEL, Cluster
from .history import Comparison, Entry, History, Place, Signer


class Audit:
    def __init__(self, cluster: Cluster, admins: Admins, history: History) -> None:
        self._cluster = cluster
        self._admins = admins
        self._history = history

    async def read_the_history(self) -> None:
        for name in self._cluster.members:
            self._history.entries[name] = [
                Entry([Signer(one["client"], one["member"]) for one in line["signers"]], line["is_signed"], line["changes"])
                for line in await self._admins.ask(name, "history")
            ]

    async def compare_the_owners(self) -> None:
        expected = set()
        for name, member in self._cluster.members.items():
            expected |= {
                f"member {name}",
                f"node {self._cluster.numbered.index(member.node)} of {name}",
                f"admin {member.admin_id} of {name}",
                f"client {member.client_id} of {name}, {LABEL}, with the keys {member.client_keys}",
            }
        asker = next(reversed(self._cluster.members))
        [shown] = await self._admins.ask(asker, "show")
        found = {f"member {name}" for name in shown["members"]}
        found |= {f"node {one['node']} of {one['member']}" for one in shown["nodes"]}
        found |= {f"admin {one['client']} of {one['member']}" for one in shown["admins"]}
        for one in await self._admins.ask(asker, "clients list"):
            if one["node"] is None and not one["admin"]:
                found.add(f"client {one['client']} of {one['member']}, {one['label']}, with the keys {one['keys']}")
        self._history.comparisons.append(Comparison(time.monotonic(), expected, found))

    async def consumers(self, name: str) -> dict[str, Place]:
        """Those of this member's client, as its present keys see them."""
        member = self._cluster.members[name]
        lines = await self._cluster.run(name, f"consumers list --json --cluster {member.client_directory}")
        own = [one for one in map(json.loads, lines.splitlines()) if one["client"] == member.client_id]
        return {f"consumer {one['name']} of {name}": Place.of(one["cursor"]) for one in own}

    async def compare_the_consumers(self, name: str, before: dict[str, Place]) -> None:
        """Call it while they cannot commit, because a commit would create a lost one again."""
        now = await self.consumers(name)
        kept = {consumer for consumer, place in before.items() if consumer in now and now[consumer] >= place}
        self._history.comparisons.append(Comparison(time.monotonic(), set(before), kept))
