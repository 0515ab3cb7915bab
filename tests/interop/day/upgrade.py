"""Upgrades the cluster of an earlier release as docs/upgrading.md says, names its members and allows compression."""

from .cluster import LABEL
from .lags import Lags
from .stage import Stage


async def upgrade(stage: Stage, lags: Lags) -> None:
    async with stage.keeping_a_key(*stage.cluster.members):
        await _replace_the_binary(stage, lags)
        await stage.admins.change("set version=5")
    stage.cluster.has_history = True
    await _name_the_members(stage)
    await stage.admins.change("set compression=on", "compression is on")
    stage.ledger.has_records = True


async def _replace_the_binary(stage: Stage, lags: Lags) -> None:
    cluster = stage.cluster
    await cluster.back_up(cluster.nodes[-1])
    cluster.program = stage.setting.program
    await lags.of_rolling_restart()
    for name in cluster.members:
        with stage.interruption(name):
            await cluster.restart_gateway(name)
        await lags.of_readers(f"the readers of {name}")


async def _name_the_members(stage: Stage) -> None:
    """docs/members.md, "Name the members of an existing cluster"."""
    cluster, admins = stage.cluster, stage.admins
    await admins.learn_the_ids()
    unnamed = set(cluster.members)
    for name, member in cluster.members.items():
        unnamed.remove(name)
        await admins.change(
            f"members add {name} --node {member.node} --client {member.admin_id} --client {member.client_id}={LABEL}",
            f"{name} is a member",
            f"node {member.node} belongs to {name}",
        )
        # An entry has the names of its time.
        signers = stage.history.changes[-1].signers
        signers[:] = [one._replace(member=None) if one.member in unnamed else one for one in signers]
    await stage.audit.compare_the_owners()
