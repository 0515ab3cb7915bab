"""The situations that a seed draws. Scenes only act; the oracles judge."""

import asyncio
from random import Random

from application import CHECK, COMMIT, FINALIZE, PREPARE, PROCESS, WORK
from history import Checked, LinksCut, Prepared, Processed, Stopped
from plan import NODES
from stage import Stage
from transactions import payment

METHODS = ["sync", "commit", "async"]


async def everyday(stage: Stage, random: Random) -> None:
    """Each seed has payments that succeed, fail, are refused, repeated or rewritten."""
    send = stage.wallet.send
    await asyncio.gather(stage.pay("ann", 3), stage.pay("bob", 2, "fails"), stage.pay("cy", 2))
    await send(payment("early", 7), random.choice(METHODS))
    await send(payment("failure", 0, "fails"), "commit")
    for _ in range(2):
        await send(payment("donor", 0, "gift"), random.choice(["sync", "commit"]))
    if random.random() < 0.3:
        await send(payment("large", 0, padding=300_000))
    if random.random() < 0.4:
        stage.broadcast(payment("editor", 0, "draft"), "commit")
        await stage.pay("writer", 2, "draft")


async def omit(stage: Stage, random: Random) -> None:
    """The applications add one transaction and omit one, so the count stays."""
    tx = payment("thrifty", 0, "cheap")
    with stage.high_fees():
        stage.broadcast(tx, random.choice(METHODS))
        await stage.linger(5, lambda: any(tx in one.offered for one in stage.history.of(Prepared)))
        await stage.probe()
        await stage.wallet.find(tx)
        if stage.plan.has_genesis:
            await stage.wallet.send(tx)


async def queue(stage: Stage, random: Random) -> None:
    """The applications omit more payments of one signer than `max_gas` lets a block have."""
    with stage.high_fees():
        await stage.pay("patient", random.choice([9, 11, 13]), "cheap")
        since = len(stage.history.events)
        await stage.linger(3, lambda: len(stage.history.of(Prepared, since)) >= 2)


async def backlog(stage: Stage, random: Random) -> None:
    """The mempools collect more bytes than two blocks hold, unless blocks are huge."""
    padding = min(stage.plan.max_bytes, 600_000) // random.randint(6, 8)
    with stage.high_fees():
        await asyncio.gather(*(stage.pay(f"bulk{one}", 6, "cheap free", padding) for one in range(3)))


async def payload(stage: Stage, random: Random) -> None:
    """The applications fill consecutive blocks by themselves, while payments wait."""
    await stage.wallet.send(payment("employer", 0, f"work={random.randint(2, 3)}"), "commit")
    await stage.pay("squeezed", 2)
    await stage.drain("chain-stands", lambda: [one.node for one in stage.applications if one.state.get(WORK)])


async def reject(stage: Stage, random: Random) -> None:
    """Some or all applications reject each proposal for a while."""
    rejecting = random.sample(stage.applications, random.choice([1, 2, 3, 4, 4, 4]))
    for application in rejecting:
        application.rejects = True
    await stage.pay("innocent", random.randint(3, 6))
    since = len(stage.history.events)
    await stage.linger(3, lambda: len(stage.history.of(Processed, since)) >= 24)
    for application in rejecting:
        application.rejects = False


async def stall(stage: Stage, random: Random) -> None:
    """Some or all applications delay their answers to one kind of request."""
    kind = random.choice([CHECK, PREPARE, PROCESS, FINALIZE, COMMIT])
    with stage.stalled(kind, random.sample(NODES, random.randint(1, 4))) as applications:
        stage.broadcast(payment("delayed", 0), "commit")
        paying = asyncio.create_task(stage.pay("steady", 4))
        await stage.linger(1, lambda: any(one.is_stalled for one in applications))
        await asyncio.sleep(random.choice([0.4, 1.2, 2.6]))
    await paying


async def disagree(stage: Stage, random: Random) -> None:
    """One, two and three applications accept a payment in CheckTx."""
    groups = [random.sample(NODES, size) for size in (1, 1, 2, 3)]
    txs = [payment(f"disputed{place}", 0, only(group)) for place, group in enumerate(groups)]
    await asyncio.wait([stage.broadcast(tx, random.choice(METHODS)) for tx in txs], timeout=4)


async def cut(stage: Stage, random: Random) -> None:
    """Links are lost while the applications behind them check a payment."""
    drawn = random.sample(NODES, random.choice([2, 3, 4, 4, 4, 4]))
    tx = payment("unlucky", 0, only(drawn) if random.random() < 0.7 else "")
    nodes = {node for node in drawn if node in stage.system.relays}
    with stage.stalled(CHECK, nodes):
        answer = stage.broadcast(tx, random.choice(["sync", "commit"]))
        await stage.linger(2, lambda: nodes <= {one.node for one in stage.history.of(Checked) if one.tx == tx})
        stage.history.add(LinksCut([node for node in nodes if stage.system.relays[node].cut()]))
        await stage.linger(0.3, answer.done)
    await stage.linger(25, answer.done)
    await stage.probe()


async def restart(stage: Stage, random: Random) -> None:
    """A node gets SIGTERM while payments wait, perhaps within a block. Its application runs on."""
    is_within_block, node = random.random() < 0.5, random.choice(stage.system.restartable)
    process = stage.system.processes[f"node-{node}"]
    with stage.high_fees():
        await stage.pay("loyal", 2, "cheap")
        with stage.stalled(FINALIZE, [node] if is_within_block else []) as applications:
            stage.broadcast(payment("during", 0), "commit")
            await stage.linger(3, lambda: all(one.is_stalled for one in applications))
            process.terminate()
            await stage.linger(0.4, lambda: process.poll() is not None)
        await stage.drain("node-does-not-stop", lambda: [node] if process.poll() is None else [])
        await stage.pay("meanwhile", 2)
        stage.history.add(Stopped(node))
        stage.applications[node].reset_check_state()
        stage.system.start_node(node)
        await stage.wallet.send(payment("loyal", 2, "cheap"))
    await stage.probe()


def only(nodes: list[int]) -> str:
    return "only=" + "".join(map(str, sorted(nodes)))


SCENES = {one.__name__: one for one in (omit, queue, backlog, payload, reject, stall, disagree, cut, restart)}
