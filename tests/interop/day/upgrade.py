"""Upgrades the cluster of an earlier release as docs/upgrading.md says, and begins to use what is new."""

from .cluster import LABEL
from .kafka_users import KAFKA_USER
from .lags import Lags
from .organisations import move_to_kafka
from .stage import Stage


async def upgrade(stage: Stage, lags: Lags) -> None:
    async with stage.keeping_a_key(*stage.cluster.members):
        await _replace_the_binary(stage, lags)
        await stage.admins.change("set version=5")
    stage.cluster.has_history = True
    await _name_the_members(stage)
    await stage.admins.change("set compression=on", "compression is on")
    stage.ledger.has_records = True
    await _serve_kafka(stage, lags)


async def _replace_the_binary(stage: Stage, lags: Lags) -> None:
    cluster = stage.cluster
    await cluster.back_up(cluster.nodes[-1])
    cluster.program = stage.setting.program
    await lags.of_rolling_restart()
    for name in cluster.members:
        with stage.interruption(name):
            await cluster.restart_gateway(name)
        await lags.of_readers(f"the readers of {name}")


async def _serve_kafka(stage: Stage, lags: Lags) -> None:
    """docs/kafka.md, "Run the gateways"."""
    await stage.admins.change("set request_bytes_max=2097152", "request_bytes_max = 2097152")
    await stage.admins.change("set operation_bytes_max=8388608", "an operation has at most")
    stage.cluster.kafka_user = KAFKA_USER
    with stage.interruption(KAFKA_USER):
        await stage.cluster.restart_gateway(KAFKA_USER)
    await lags.of_readers(f"the readers of {KAFKA_USER}")
    await move_to_kafka(stage)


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
