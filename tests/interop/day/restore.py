"""The members stop their nodes under load, and form a new cluster from their own backups.

The steps are those of docs/runbook.md, "Salvage the survivors", and docs/backups.md, "Several organisations".
"""

import asyncio
import contextlib
import shutil
import signal
import time

from .cluster import Cluster, node_directory
from .history import Outage, Standstill
from .lags import Lags
from .processes import eventually
from .stage import Stage

FILE = "restored/cluster.toml"


async def restore(stage: Stage, lags: Lags) -> None:
    cluster = stage.cluster
    consumers = {name: await stage.audit.consumers(name) for name in cluster.members}
    old_admins = [member.admin_id for member in cluster.members.values()]

    async def move_the_client(name: str, interruption: contextlib.ExitStack) -> None:
        with interruption:
            await cluster.run(name, f"join {cluster.members[name].client_directory} --cluster {FILE}")
            await stage.audit.compare_the_consumers(name, consumers[name])
            await cluster.restart_gateway(name)

    async with stage.keeping_a_key(*cluster.members):
        interruptions = {name: contextlib.ExitStack() for name in cluster.members}
        for name, interruption in interruptions.items():
            interruption.enter_context(stage.interruption(name))
        await _replace_the_cluster(stage)
        await asyncio.gather(*(move_the_client(name, one) for name, one in interruptions.items()))
    await lags.of_readers("all readers")
    await stage.admins.sign_the_members("restored/members.toml")
    for admin in old_admins:
        await stage.admins.change(f"clients revoke {admin}", admin, "is revoked")
    await _wait_for_the_producers(stage)
    await stage.audit.compare_the_owners()


async def _replace_the_cluster(stage: Stage) -> None:
    cluster = stage.cluster
    standstill = Standstill(time.monotonic())
    stage.history.standstills.append(standstill)
    await asyncio.gather(*(cluster.stop_node(node, signal.SIGTERM) for node in cluster.nodes))
    flags = await asyncio.gather(*(_back_up_and_create_keys(cluster, name) for name in cluster.members))
    (cluster.directory / FILE).parent.mkdir()
    await cluster.run(next(iter(cluster.members)), f"cluster new --encryption on --out {FILE} {' '.join(flags)}")
    cluster.numbered = cluster.nodes
    stage.watch.forget_the_leader()
    for name, member in cluster.members.items():
        for role in "node", "admin":
            await cluster.run(name, f"join {name}/{role} --cluster {FILE}")
        copy = cluster.directory / node_directory(member.node) / "backup"
        await asyncio.to_thread(shutil.copytree, cluster.directory / "restored/cluster.backup", copy)
    for node in cluster.nodes:
        cluster.start_node(node)
        stage.history.outages.append(Outage(node, standstill.began, time.monotonic()))
    await cluster.wait_for_nodes()
    standstill.ended = time.monotonic()


async def _back_up_and_create_keys(cluster: Cluster, name: str) -> str:
    """Returns this member's flags for `cluster new`."""
    member = cluster.members[name]
    await cluster.run_at_node(member.node, f"backup {name}/saved --dir {name}/node")
    for role in "node", "admin":
        (cluster.directory / name / role).rename(cluster.directory / name / f"{role}.old")
    member.node_keys = await cluster.run_at_node(member.node, f"keygen {name}/node --node")
    member.admin_keys = await cluster.run(name, f"keygen {name}/admin --admin")
    member.admin_id = ""
    node = f"{cluster.address(member.node)},{member.node_keys}"
    return f"--backup {name}/saved --member {name}={node} --admin {name}={member.admin_keys}"


async def _wait_for_the_producers(stage: Stage) -> None:
    """A named producer learns with its next append that it is fenced. A Kafka producer must not notice."""
    appends = [one for one in stage.history.appends if one.organisation in stage.cluster.members]
    producers = {one.writer for one in appends if one.sequence is not None or one.uses_kafka} - stage.ledger.retired
    since = len(stage.history.appends)

    async def have_resumed() -> bool:
        return producers <= {one.writer for one in stage.history.appends[since:] if one.acknowledged}

    await eventually("all producers append again", have_resumed)
