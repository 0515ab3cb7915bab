"""The admins of the members sign changes. Each change is recorded, for comparison with the cluster's history."""

import json
import random
import time
from typing import Any

from .cluster import Cluster
from .history import Change, History, Signer

# More than half of four admins, and of five.
NEEDED = 3


class Admins:
    def __init__(self, cluster: Cluster, history: History, draw: random.Random) -> None:
        self._cluster = cluster
        self._history = history
        self._draw = draw

    async def run(self, name: str, command: str) -> str:
        return await self._cluster.run(name, f"cluster {command} --cluster {name}/admin")

    async def ask(self, name: str, command: str) -> list[Any]:
        """The lines of a command that reads."""
        return [json.loads(line) for line in (await self.run(name, f"{command} --json")).splitlines()]

    async def change(self, command: str, *says: str, without: str | None = None) -> None:
        """docs/membership.md, "Several admins". The change's entry in the history must have the words of `says`."""
        await self.submit("change.toml", await self.propose(command, without), *says, without=without)

    async def propose(self, command: str, without: str | None = None) -> list[str]:
        """Returns who has signed change.toml."""
        first, *others = self._draw.sample(self._members(without), NEEDED)
        await self.run(first, f"{command} --yes --out change.toml")
        for name in others:
            await self.run(name, "sign change.toml")
        return [first, *others]

    async def submit(self, file: str, signers: list[str], *says: str, without: str | None = None) -> None:
        """The admin who submits need not have signed."""
        is_noted = self._cluster.has_history
        await self.run(self._draw.choice(self._members(without)), f"submit {file} --timeout 5m")
        (self._cluster.directory / file).unlink()
        if is_noted:
            self._record(signers, True, says)

    async def change_alone(self, name: str, command: str, *says: str) -> None:
        await self.run(name, command)
        self._record([name], False, says)

    async def sign_the_members(self, file: str) -> None:
        """docs/forming.md. `cluster new` has written the file."""
        await self.learn_the_ids()
        signers = self._draw.sample(self._members(), NEEDED)
        for name in signers:
            await self.run(name, f"sign {file}")
        await self.submit(file, signers, *(f"node {k} belongs to {name}" for k, name in enumerate(self._members())))

    async def learn_the_ids(self) -> None:
        """A client's id is that of its first keys, so a known one is never looked up again."""
        ids = {one["keys"]: one["client"] for one in await self.ask(self._members()[0], "clients list")}
        for member in self._cluster.members.values():
            member.admin_id = member.admin_id or ids[member.admin_keys]
            member.client_id = member.client_id or ids[member.client_keys]

    async def look_at_the_cluster(self) -> None:
        """A directory that is unused while all nodes are replaced would know no current address."""
        for name in self._members():
            await self.run(name, "show")

    def _members(self, without: str | None = None) -> list[str]:
        return [name for name in self._cluster.members if name != without]

    def _record(self, names: list[str], is_signed: bool, says: tuple[str, ...]) -> None:
        signers = [Signer(self._cluster.members[name].admin_id, name) for name in names]
        self._history.changes.append(Change(time.monotonic(), signers, is_signed, says))
