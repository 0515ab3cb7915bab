"""Plays one seed: starts the system and its clients, runs the scenes, and reads the whole log."""

import time
import traceback
from dataclasses import replace
from random import Random

from . import scenes
from .history import Acked, Audited, Read, SawEnds, Sought
from .plan import Client
from .processes import Stuck
from .stage import JUDGE, Stage


def play(stage: Stage, seed: int) -> dict[str, str]:
    """Returns what has kept the seed from its end."""
    try:
        start(stage)
        sleeper = put_a_reader_to_sleep(stage, Random(seed)) if stage.plan.retention_s else None
        for number, act in enumerate(stage.plan.acts):
            random = Random(f"{seed} {number}")
            with scenes.node_fault(stage, act.node_fault, random):
                stage.did(act.scene)
                scenes.BY_NAME[act.scene](stage, random)
                stage.settle()
        if sleeper:
            wake(stage, *sleeper)
        hand_over(stage)
        audit(stage)
        stage.processes.reap()
        return {}
    except Stuck as stuck:
        rule, evidence = stuck.args
        return {rule: evidence}
    except Exception:
        return {"judge-crashed": traceback.format_exc()}
    finally:
        stage.close()


def start(stage: Stage) -> None:
    stage.system.start()
    for client in stage.plan.producers:
        stage.start_client(client)
    stage.wait_for(Acked, "the first acknowledgement")
    for client in *stage.plan.readers, *stage.plan.members, Client("observer", "observer"):
        stage.start_client(client)
    stage.settle()


def put_a_reader_to_sleep(stage: Stage, random: Random) -> tuple[str, int]:
    """Returns the reader, and an offset beyond all that its last fetch can bring."""
    name = stage.start_client(replace(random.choice(stage.plan.readers), name="sleeper"))
    stage.wait_for(Read, "a read of the sleeper", lambda one: one.client == name)
    stage.processes.freeze(name)
    stage.working.remove(name)
    stage.settle()
    return name, stage.wait_for(SawEnds, "the latest offset").latest


def wake(stage: Stage, sleeper: str, offset: int) -> None:
    stage.wait_for(SawEnds, f"offset {offset} to expire", lambda one: one.oldest > offset)
    stage.processes.thaw(sleeper)
    stage.working.add(sleeper)


def hand_over(stage: Stage) -> None:
    """The owner leaves, because only then can the other member show that it still works."""
    owner = stage.owner()
    del stage.members[owner]
    stage.finish(owner)
    stage.settle()


def audit(stage: Stage) -> None:
    stage.finish(*(client.name for client in stage.plan.producers))
    finished = time.monotonic()
    end = stage.wait_for(SawEnds, "the latest offset", lambda one: one.began > finished).latest
    auditor = stage.start_client(Client("auditor", "reader"))
    behind, checked = {auditor, *(client.name for client in stage.plan.readers)}, 0

    def have_arrived() -> bool:
        nonlocal checked
        for event in stage.history.events[checked:]:
            match event:
                case Read() if event.offset + 1 >= end:
                    behind.discard(event.client)
                case Sought() if event.offset >= end:
                    behind.discard(event.client)
        checked = len(stage.history.events)
        return not behind

    stage.wait_until(f"all readers to reach offset {end}", have_arrived)
    stage.history.add(Audited(JUDGE, time.monotonic()))
