"""Derives each mempool from the calls of CheckTx, and checks what PrepareProposal is offered.

An offer is the longest prefix of the mempool that fits a block. A transaction may arrive while the
node makes its offer, so only those from before the last Commit must be in it.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from history import (
    Checked,
    Committed,
    History,
    Prepared,
    Processed,
    Stopped,
    Violation,
    describe,
)
from plan import NODES, Plan
from transactions import label, parse
from wire import block_bytes

# ABCI does not say how many bytes a node may reserve beside each transaction.
OVERHEAD_BYTES_MAX = 64


@dataclass
class Entry:
    arrival: int
    outlived_commit: bool = False
    was_rejected: bool = False
    # The offer that passed over it, if the node has not shown it since.
    skipped_by: Prepared | None = None


def violations(plan: Plan, history: History) -> Iterator[Violation]:
    mempools = Mempools(plan)
    first_calls: dict[tuple[int, str], int] = {}
    for position, event in enumerate(history.events):
        match event:
            # Equal gifts cannot be told apart.
            case Checked(tx=tx) if "gift" not in parse(tx).words:
                yield from mempools.on_check(event, position)
            case Prepared(_, height):
                # Without a genesis file, each learner repeats the maker's call to check its additions.
                first = first_calls.setdefault((height, event.time_and_proposer), position)
                if plan.has_genesis or first == position:
                    yield from mempools.on_offer(event)
            case Processed(_, _, txs, is_accepted=False):
                mempools.on_rejection(txs)
            case Committed(node, height):
                mempools.on_commit(node, history.blocks[height].txs)
            case Stopped(node):
                mempools.pools[node].clear()
    for tx, entry in mempools.entries:
        if entry.skipped_by:
            name = "dropped-after-rejection" if entry.was_rejected else "waiting-vanished"
            yield name, f"{label(tx)} is gone since {describe(entry.skipped_by)}"


class Mempools:
    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.pools: list[dict[bytes, Entry]] = [{} for _ in NODES]
        self.entries: list[tuple[bytes, Entry]] = []
        self.last_rechecked = [0 for _ in NODES]
        self.commits = [0 for _ in NODES]

    def on_check(self, check: Checked, position: int) -> Iterator[Violation]:
        pool = self.pools[check.node]
        entry = pool.get(check.tx)
        if not entry:
            if check.code == 0:
                # CometBFT may add transactions in another order than that of their concurrent checks.
                pool[check.tx] = Entry(position if self.plan.is_twostep else self.commits[check.node])
                self.entries.append((check.tx, pool[check.tx]))
            return
        if check.is_recheck:
            if entry.skipped_by or entry.arrival < self.last_rechecked[check.node]:
                yield "mempool-rotated", describe(check)
            self.last_rechecked[check.node], entry.skipped_by = entry.arrival, None
        if check.code:
            del pool[check.tx]

    def on_rejection(self, txs: list[bytes]) -> None:
        for pool in self.pools:
            for tx in pool.keys() & txs:
                pool[tx].was_rejected = True

    def on_commit(self, node: int, txs: list[bytes]) -> None:
        self.last_rechecked[node] = 0
        self.commits[node] += 1
        for tx in txs:
            self.pools[node].pop(tx, None)
        for entry in self.pools[node].values():
            entry.outlived_commit = True

    def on_offer(self, offer: Prepared) -> Iterator[Violation]:
        pool = self.pools[offer.node]
        if not self.fits(offer.offered, offer.max_tx_bytes):
            yield "offer-above-limits", describe(offer)
        entries = [pool[tx] for tx in offer.offered if tx in pool]
        arrivals = [entry.arrival for entry in entries]
        if arrivals != sorted(arrivals) or any(entry.skipped_by for entry in entries):
            yield "mempool-rotated", describe(offer)
        for entry in entries:
            entry.skipped_by = None
        left = [tx for tx in pool if tx not in offer.offered]
        for tx in left:
            if pool[tx].arrival < max(arrivals, default=0) and not self.may_skip(tx):
                pool[tx].skipped_by = pool[tx].skipped_by or offer
        # A maker tries smaller blocks to find the transaction that the others lack.
        if any(map(self.may_skip, pool)):
            return
        if left and pool[left[0]].outlived_commit and not pool[left[0]].skipped_by:
            longer = [[*offer.offered, tx] for tx in left if pool[tx].arrival == pool[left[0]].arrival]
            if all(self.fits(txs, offer.max_tx_bytes - OVERHEAD_BYTES_MAX * len(txs)) for txs in longer):
                yield "offer-not-full", f"{label(left[0])} also fits into {describe(offer)}"

    def may_skip(self, tx: bytes) -> bool:
        """Without a genesis file a maker skips a transaction that other learners lacked."""
        is_everywhere = all(tx in pool and pool[tx].outlived_commit for pool in self.pools)
        return not self.plan.has_genesis and not is_everywhere

    def fits(self, txs: list[bytes], max_tx_bytes: int) -> bool:
        gas = sum(parse(tx).gas for tx in txs)
        return block_bytes(txs) <= max_tx_bytes and not 0 <= self.plan.max_gas < gas
