"""The faults. Each scene heals what it has broken."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

from faults import LIES

from .history import Acked, CommitEnded, Failed, Restored, SawCommit, SawLeader
from .library import METADATA_MS
from .plan import KAFKA_PYTHON, LIBRDKAFKA
from .stage import JUDGE, Stage
from .systems import NODES, Twostep

# The time that a late commit gets to show, while the members commit nothing.
LATE_COMMIT_S = 1


def burst(stage: Stage, random: Random) -> None:
    """Full batches meet at the gateway, so others would land between the parts of a split one."""
    began = time.monotonic()
    names = [stage.start_client(client) for client in stage.plan.bursts]

    def connected() -> set[str]:
        answers = *stage.history.of(Acked), *stage.history.of(Failed)
        return {one.client for one in answers if one.at > began}

    stage.wait_until("the first answers to the bursts", lambda: connected() >= set(names))
    with frozen(stage, stage.leading_gateway()):
        stage.ask_to_finish(*names, command="go")
        stage.pause(random.uniform(1, 1.5))
    stage.wait_for_the_end(*names)


def stall(stage: Stage, random: Random) -> None:
    """Requests time out for lack of a quorum, and run afterwards."""
    system = stage.system
    names = random.sample(NODES, random.randint(2, 4)) if isinstance(system, Twostep) else list(system.gateways)
    with frozen(stage, *names):
        stage.pause(system.timeout_s + random.uniform(0.7, 3))


def freeze_member(stage: Stage, random: Random) -> None:
    """The owner sleeps beyond its session, and commits after its successor has done so."""
    # kafka-python sends that commit, whereas librdkafka mostly notices that its session is over.
    library = random.choice([KAFKA_PYTHON] * 4 + [LIBRDKAFKA])
    [victim] = [name for name, client in stage.members.items() if client.library == library]
    [other] = stage.members.keys() - {victim}
    # The other member leaves and returns, so that the victim owns the partition when it freezes.
    settings = stage.members.pop(other)
    stage.finish(other)
    stage.processes.tell(victim, "freeze")
    stage.wait_until(f"{victim} to commit", lambda: stage.processes.is_frozen(victim))
    successor = stage.start_client(settings)
    stage.wait_for(CommitEnded, f"a commit of {successor}", lambda one: one.client == successor and not one.error)
    with commits_held(stage):
        thawed = time.monotonic()
        stage.processes.thaw(victim)
        stage.wait_for(CommitEnded, "the end of the late commit", lambda one: one.client == victim, since=thawed)


def kill_member(stage: Stage, random: Random) -> None:
    owner = stage.owner()
    stage.processes.kill(owner)
    stage.start_client(stage.members.pop(owner))


def restart_gateway(stage: Stage, random: Random) -> None:
    """The gateway dies with requests in flight, and returns before its lease ends."""
    gateway = some_gateway(stage, random)
    # While the nodes pause, the gateway sends appends whose answers it never gets.
    with frozen(stage, *(running_nodes(stage) if random.random() < 0.7 else [])):
        stage.pause(0.3)
        stage.processes.kill(gateway)
    stage.pause(random.uniform(0, 1.5))
    stage.system.start_gateways(gateway)


def stop_gateway(stage: Stage, random: Random) -> None:
    gateway = some_gateway(stage, random)
    stage.processes.stop(gateway)
    if len(stage.system.gateways) > 1 and random.random() < 0.5:
        stage.settle()
    stage.system.start_gateways(gateway)
    # The manual asks for this, because clients may have dropped the gateway from their brokers.
    stage.pause(1.5 * METADATA_MS / 1000)


def pause_gateway(stage: Stage, random: Random) -> None:
    """The longer pauses end near the end of a session or a lease."""
    with frozen(stage, some_gateway(stage, random)):
        stage.pause(random.uniform(1, 11))


def kill_coordinator(stage: Stage, random: Random) -> None:
    """All clients must continue through the other gateway."""
    gateway = stage.leading_gateway()
    with frozen(stage, *running_nodes(stage)):
        stage.pause(0.3)
        stage.processes.kill(gateway)
    stage.settle()
    stage.system.start_gateways(gateway)


def freeze_coordinator(stage: Stage, random: Random) -> None:
    """The gateway wakes after its successor has taken over, and finds old requests."""
    gateway = stage.leading_gateway()
    stage.processes.freeze(gateway)
    stage.wait_for(SawLeader, "another leader", lambda one: one.address != stage.system.gateways[gateway])
    stage.settle()
    with commits_held(stage):
        stage.processes.thaw(gateway)


def restore(stage: Stage, random: Random) -> None:
    """The backup is older than what the clients have seen. They keep running."""
    system = twostep(stage)
    backups, kept_until = system.back_up_at_a_snapshot(random.choice(NODES))
    stage.settle()
    for name in *NODES, *system.gateways:
        stage.processes.kill(name)
    start_restored(stage, backups, kept_until)


def salvage(stage: Stage, random: Random) -> None:
    """The nodes die under load. The backups of three must have all that the clients have seen."""
    system = twostep(stage)
    for name in *NODES, *system.gateways:
        stage.processes.kill(name)
    backups = system.back_up_stopped(random.sample(NODES, 3))
    start_restored(stage, backups, time.monotonic())


@contextmanager
def node_fault(stage: Stage, fault: str, random: Random) -> Iterator[None]:
    """One node is faulty, which the cluster must tolerate beside any scene."""
    if fault == "none":
        yield
        return
    system, node = twostep(stage), random.choice(NODES)
    if fault == "lying-leader":
        lie = random.choice(LIES)
        stage.did(f"{fault if system.let_the_liar_lead() else 'lying-follower'} {lie}")
        system.lie(lie)
        yield
        system.lie(None)
    elif fault == "killed-node":
        stage.did(f"{fault} {node}")
        stage.processes.kill(node)
        yield
        system.start_nodes(node)
    else:
        stage.did(f"{fault} {node}")
        with frozen(stage, node):
            yield
    system.wait_for_nodes()


@contextmanager
def frozen(stage: Stage, *names: str) -> Iterator[None]:
    for name in names:
        stage.processes.freeze(name)
    yield
    for name in names:
        stage.processes.thaw(name)


@contextmanager
def commits_held(stage: Stage) -> Iterator[None]:
    """Keeps the group's offset still until the observer has read it after the enclosed steps."""
    stage.tell_members("hold")
    stage.pause(0.3)
    yield
    due = time.monotonic() + LATE_COMMIT_S
    stage.wait_for(SawCommit, "the group's offset", lambda one: one.began > due)
    stage.tell_members("release")


def start_restored(stage: Stage, backups: list[str], kept_until: float) -> None:
    system = twostep(stage)
    system.restore(backups)
    stage.history.add(Restored(JUDGE, time.monotonic(), kept_until))
    system.start_gateways(*system.gateways)


def some_gateway(stage: Stage, random: Random) -> str:
    """Mostly the leader, because stock clients send their records only there."""
    return stage.leading_gateway() if random.random() < 0.6 else random.choice(list(stage.system.gateways))


def running_nodes(stage: Stage) -> list[str]:
    return [name for name in NODES if name in stage.processes.running and not stage.processes.is_frozen(name)]


def twostep(stage: Stage) -> Twostep:
    assert isinstance(stage.system, Twostep)
    return stage.system


BY_NAME: dict[str, Callable[[Stage, Random], None]] = {
    "burst": burst,
    "stall": stall,
    "freeze-member": freeze_member,
    "kill-member": kill_member,
    "restart-gateway": restart_gateway,
    "stop-gateway": stop_gateway,
    "pause-gateway": pause_gateway,
    "kill-coordinator": kill_coordinator,
    "freeze-coordinator": freeze_coordinator,
    "restore": restore,
    "salvage": salvage,
}
