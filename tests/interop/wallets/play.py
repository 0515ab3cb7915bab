"""Plays one seed: starts the chain, runs the scenes, and finally looks up each transaction."""

import asyncio
import traceback
from itertools import count
from random import Random

from history import Claim, SceneBegan, Sent
from scenes import SCENES, everyday
from stage import GaveUp, Stage
from systems import APPLICATION_PORT
from transactions import label, payment


async def play(stage: Stage, seed: int, testnet_program: str) -> None:
    asyncio.get_running_loop().set_exception_handler(
        lambda _, context: stage.failures.setdefault("test-crashed", str(context))
    )
    try:
        await start(stage, testnet_program)
        for scene in everyday, *(SCENES[name] for name in stage.plan.scenes):
            stage.history.add(SceneBegan(scene.__name__))
            paying = asyncio.create_task(bystander(stage, f"beside-{scene.__name__}"))
            await scene(stage, Random(f"{seed} {scene.__name__}"))
            # Waiting transactions must not need further traffic.
            paying.cancel()
            await stage.settle()
        await audit(stage)
    except GaveUp:
        pass
    except Exception:
        stage.failures["test-crashed"] = traceback.format_exc()
    finally:
        for name, process in stage.system.processes.items():
            if process.poll():
                stage.failures["process-failed"] = f"{name} ended with status {process.returncode}"
        stage.system.kill()


async def start(stage: Stage, testnet_program: str) -> None:
    for application in stage.applications:
        await asyncio.start_server(application.serve, stage.system.host, APPLICATION_PORT + application.node)
    await stage.system.start(testnet_program)
    async for _ in stage.attempts("chain-stands", lambda: "the RPC does not start"):
        if "result" in await stage.wallet.call("abci_info"):
            break
    await stage.probe()


async def bystander(stage: Stage, signer: str) -> None:
    if not stage.plan.has_bystander:
        return
    for sequence in count():
        await asyncio.sleep(0.3)
        if await asyncio.shield(stage.broadcast(payment(signer, sequence), "sync")) is not Claim.ACCEPTED:
            return


async def audit(stage: Stage) -> None:
    await stage.probe()
    await stage.settle()
    chain = stage.history.chain()
    executed = set(chain)
    for tx in dict.fromkeys(one.tx for one in stage.history.of(Sent)):
        await look_up(stage, tx, tx in executed)
    if stage.plan.is_twostep:
        async for _ in stage.attempts("follower-lags", lambda: f"the chain has {len(chain)} transactions"):
            if (followed := await stage.wallet.follow()) >= len(chain):
                break
        # A follower may get a block before the applications do.
        await stage.linger(30, lambda: len(stage.history.chain()) >= followed)


async def look_up(stage: Stage, tx: bytes, is_executed: bool) -> None:
    async for _ in stage.attempts("executed-but-not-found", lambda: label(tx)):
        if await stage.wallet.find(tx) or not is_executed:
            return
