"""Checks that all applications and the follower get the blocks that PrepareProposal made."""

from collections import defaultdict
from collections.abc import Iterator

from application import WRONG_SEQUENCE
from history import (
    Committed,
    Finalized,
    Followed,
    History,
    Prepared,
    Processed,
    Stopped,
    Violation,
    describe,
)
from plan import Plan


def violations(plan: Plan, history: History) -> Iterator[Violation]:
    yield from changed_proposals(plan, history)
    yield from broken_chains(plan, history)
    chain = history.chain()
    for followed in history.of(Followed):
        if followed.txs != chain[: len(followed.txs)]:
            at = next(at for at, tx in enumerate(followed.txs) if [tx] != chain[at : at + 1])
            yield "follower-differs", f"from operation {at} on: {describe(Followed(followed.txs[at:]))}"


def changed_proposals(plan: Plan, history: History) -> Iterator[Violation]:
    answers: dict[int, list[list[bytes]]] = defaultdict(list)
    for event in history.events:
        match event:
            case Prepared(height=height, offered=offered, answer=answer):
                answers[height].append(answer if answer or plan.has_genesis else offered)
            case Processed(_, height, txs) | Finalized(_, height, txs) if txs not in answers[height]:
                is_cut = any(set(txs) < set(answer) for answer in answers[height])
                yield "proposal-cut" if is_cut else "block-not-proposed", describe(event)


def broken_chains(plan: Plan, history: History) -> Iterator[Violation]:
    finalized: dict[int, int] = defaultdict(int)
    committed: dict[int, int] = defaultdict(int)
    for event in history.events:
        match event:
            case Finalized(node, height, txs, codes):
                finalized[node] = height
                if height != committed[node] + 1:
                    yield "wrong-height", describe(event)
                if txs != history.blocks[height].txs:
                    yield "blocks-differ", describe(event)
                if WRONG_SEQUENCE in codes:
                    yield "signer-out-of-order", describe(event)
            case Committed(node, height):
                committed[node] = height
            case Stopped(node) if plan.is_twostep and finalized[node] != committed[node]:
                yield "stop-within-block", f"node {node} did not commit block {finalized[node]}"
