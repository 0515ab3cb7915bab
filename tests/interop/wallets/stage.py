"""A running chain with its applications and its wallet, and the ways to wait for it."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import count
from time import monotonic

import answer_oracle
import block_oracle
import mempool_oracle
from application import Application
from history import Claim, History
from plan import NODES
from systems import System
from transactions import payment
from wallet import Wallet

PATIENCE_S = 90
JUDGE_EVERY_S = 4
POLL_S = 0.04


class GaveUp(Exception):
    """The seed has a violation, and cannot continue."""


class Stage:
    def __init__(self, system: System) -> None:
        self.system, self.plan, self.history = system, system.plan, History()
        self.applications = [Application(node, self.plan, self.history) for node in NODES]
        self.wallet = Wallet(system.host, system.wallet_port, self.plan.is_twostep, self.history)
        self.failures: dict[str, str] = {}
        self.broadcasts: list[asyncio.Task[Claim]] = []
        self.probes = count()

    def violations(self) -> dict[str, str]:
        """The first evidence of each kind."""
        found: dict[str, str] = {}
        for oracle in answer_oracle.violations, block_oracle.violations, mempool_oracle.violations:
            for name, evidence in oracle(self.plan, self.history):
                found.setdefault(name, evidence)
        return found | self.failures

    def broadcast(self, tx: bytes, method: str) -> asyncio.Task[Claim]:
        """Sends in the background. An answer that never comes claims nothing."""
        self.broadcasts.append(asyncio.create_task(self.wallet.send(tx, method)))
        return self.broadcasts[-1]

    async def pay(self, signer: str, number: int, words: str = "", padding: int = 0) -> None:
        """Sends consecutive payments while they are accepted."""
        for sequence in range(number):
            if await self.wallet.send(payment(signer, sequence, words, padding)) is not Claim.ACCEPTED:
                return

    async def probe(self) -> None:
        """Waits until a new payment is executed, and all applications have its block."""
        async for _ in self.attempts("chain-stands", lambda: "no new payment is executed"):
            if await self.wallet.send(payment(f"probe{next(self.probes)}", 0), "commit") is Claim.EXECUTED:
                break
        height = max(self.history.blocks)
        await self.drain("node-lags", lambda: [one.node for one in self.applications if one.height < height])

    async def settle(self) -> None:
        """Waits for the promised executions, and gives a false refusal time to show."""
        history = self.history
        promised, held = answer_oracle.promised(self.plan, history), answer_oracle.held(self.plan, history)
        await self.drain("accepted-but-not-executed", lambda: promised - answer_oracle.executions(history))
        await self.linger(6, lambda: held <= answer_oracle.executions(history).keys())

    async def drain(self, violation: str, missing: Callable[[], Iterable[object]]) -> None:
        async for _ in self.attempts(violation, lambda: f"still waiting for {list(missing())}"):
            if not list(missing()):
                return

    async def attempts(self, violation: str, evidence: Callable[[], str]) -> AsyncIterator[None]:
        """Paces a loop that must end. A seed that has already failed gets little patience."""
        began = judged = monotonic()
        while monotonic() < began + PATIENCE_S:
            yield
            await asyncio.sleep(POLL_S + (monotonic() - began) / 50)
            if monotonic() > judged + JUDGE_EVERY_S:
                judged = monotonic()
                if self.violations():
                    raise GaveUp
        self.failures[violation] = evidence()
        raise GaveUp

    async def linger(self, seconds: float, is_reached: Callable[[], object]) -> None:
        """Waits for a situation that no system promises. Its absence is no violation."""
        deadline = monotonic() + seconds
        while not is_reached() and monotonic() < deadline:
            await asyncio.sleep(POLL_S)

    @contextmanager
    def high_fees(self) -> Iterator[None]:
        for application in self.applications:
            application.has_high_fees = True
        yield
        for application in self.applications:
            application.has_high_fees = False

    @contextmanager
    def stalled(self, kind: int, nodes: Iterable[int]) -> Iterator[list[Application]]:
        end, applications = asyncio.Event(), [self.applications[node] for node in nodes]
        for application in applications:
            application.stalls[kind] = end
        yield applications
        for application in applications:
            del application.stalls[kind]
        end.set()
