"""The events in which members change their keys, come and go: docs/members.md."""

import asyncio
import itertools
import time

from .cluster import LABEL, NEWCOMER, ORGANISATIONS
from .history import Expulsion, Place
from .kafka_users import KAFKA_USER
from .lags import Lags
from .organisations import IMPORTER, start_readers, start_writers
from .stage import Stage

# docs/scripting.md. All of them say that the command has failed.
FAILED = (1, 65, 69, 74, 78)
# The applications of an expelled member go on trying for this long.
TRESPASS_S = 3


class Members:
    def __init__(self, stage: Stage, lags: Lags) -> None:
        self._stage = stage
        self._cluster = stage.cluster
        self._admins = stage.admins
        self._lags = lags
        self._draw = stage.ledger.payloads.generator("members")
        self._numbers = itertools.count(1)

    async def rotate_all_keys(self) -> None:
        for name in self._cluster.members:
            await self._rotate(name)
        await self._stage.audit.compare_the_owners()

    async def admit(self) -> None:
        cluster = self._cluster
        helper = self._draw.choice(list(cluster.members))
        fingerprint = await cluster.fingerprint(helper)
        member = await cluster.create_keys(NEWCOMER)
        source = cluster.address(cluster.members[helper].node)
        for role in "admin", "client":
            await cluster.run(NEWCOMER, f"join {NEWCOMER}/{role} --from {source} --id {fingerprint}")
        cluster.start_joining(member.node, cluster.members[helper].node, fingerprint)
        learners = await self._learners()
        last = self._stage.ledger.newest.decree
        await self._admins.change(
            f"members add {NEWCOMER} --node {cluster.address(member.node)},{member.node_keys} "
            f"--admin {member.admin_keys} --client {member.client_keys}={LABEL}",
            f"{NEWCOMER} is a member",
            f"node {member.node} belongs to {NEWCOMER}",
        )
        cluster.members[NEWCOMER] = member
        cluster.numbered.append(member.node)
        await self._wait_for_new_learners(learners, last)
        await self._admins.learn_the_ids()
        gateway = await cluster.start_gateway(NEWCOMER)
        self._stage.monitor_the_members()
        cursor = await self._stage.cursor(gateway, "newest")
        start_readers(self._stage, NEWCOMER, cursor)
        await self._stage.wait_for_readers(Place.of(cursor))
        start_writers(self._stage, NEWCOMER)
        await self._lags.of_readers(f"the readers of {NEWCOMER}")
        await self._stage.audit.compare_the_owners()

    async def expel(self) -> None:
        """The member does not help: its node and its applications run on."""
        stage = self._stage
        # The import and Kafka's clients must live through the restore.
        name = self._draw.choice([name for name in ORGANISATIONS if name not in (IMPORTER, KAFKA_USER)])
        member = self._cluster.members[name]
        learners = await self._learners()
        signers = await self._admins.propose(f"members expel {name}", without=name)
        last = stage.ledger.newest.decree
        stage.processes.allow_to_end(f"node-{member.node}")
        expulsion = Expulsion(name, time.monotonic())
        stage.history.expulsions.append(expulsion)
        await self._admins.submit("change.toml", signers, f"{name} is expelled", without=name)
        expulsion.ended = time.monotonic()
        del self._cluster.members[name]
        await asyncio.gather(
            self._wait_for_new_learners(learners, last),
            self._append_in_vain(name, member.client_directory),
            self._append_in_vain(name, f"{name}/admin"),
            asyncio.sleep(TRESPASS_S),
        )
        await stage.dismiss(name)
        await stage.processes.wait_for_end(f"node-{member.node}")
        # Its consumers would hold the order for the grace period.
        await self._admins.change(f"clients release {member.client_id}", member.client_id, "loses all consumers")
        await stage.audit.compare_the_owners()

    async def _rotate(self, name: str) -> None:
        stage = self._stage
        member = self._cluster.members[name]
        old, new = member.client_directory, f"{name}/client-{next(self._numbers)}"
        offer = await self._cluster.run(name, f"keygen {new} --cluster {old}/cluster.toml --for {member.client_id}")
        keys = offer.partition(":")[0]
        consumers = await stage.audit.consumers(name)
        async with stage.keeping_a_key(name):
            with stage.interruption(name, replaces_keys=True):
                await self._admins.change_alone(
                    name, f"clients rekey {member.client_id} {offer}", member.client_id, f"gets the keys {keys}"
                )
                member.client_directory, member.client_keys = new, keys
                await stage.audit.compare_the_consumers(name, consumers)
                await self._cluster.restart_gateway(name)
        await asyncio.gather(self._lags.of_readers(f"the readers of {name}"), self._append_in_vain(name, old))

    async def _append_in_vain(self, name: str, directory: str) -> None:
        """The append is not recorded, so the judge takes it for an invention if it is in the order."""
        line = f'{{"id":"forbidden/{directory}"}}\n'.encode()
        await self._cluster.run(name, f"client append --timeout 2s --cluster {directory}", statuses=FAILED, lines=line)

    async def _learners(self) -> set[int]:
        [shown] = await self._admins.ask(IMPORTER, "show")
        return {self._cluster.numbered[one["node"]] for one in shown["nodes"] if "learner" in one["roles"]}

    async def _wait_for_new_learners(self, before: set[int], last_decree: int) -> None:
        await asyncio.gather(*(self._lags.of_new_learner(node, last_decree) for node in await self._learners() - before))
        await self._cluster.wait_for_nodes()
