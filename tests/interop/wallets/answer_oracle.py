"""Compares what wallets were told with the blocks that the applications got."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from history import (
    Answered,
    Checked,
    Claim,
    Confirmed,
    Finalized,
    History,
    Sent,
    Stopped,
    Violation,
    describe,
)
from plan import Plan
from transactions import is_added, parse, receipt


def violations(plan: Plan, history: History) -> Iterator[Violation]:
    yield from false_confirmations(history)
    yield from false_refusals(plan, history)
    yield from false_acceptances(plan, history)


def false_confirmations(history: History) -> Iterator[Violation]:
    for told in history.of(Confirmed):
        block = history.blocks.get(told.height)
        if not block or told.tx not in block.txs:
            is_rewritten = "draft" in parse(told.tx).words
            yield "rewritten-original-confirmed" if is_rewritten else "confirmed-but-not-in-block", describe(told)
            continue
        codes = [block.codes[at] for at, tx in enumerate(block.txs) if tx == told.tx and told.index in (None, at)]
        if told.code not in codes or told.data != receipt(told.tx) or told.shown not in (None, told.tx):
            yield "wrong-result", describe(told)


def false_refusals(plan: Plan, history: History) -> Iterator[Violation]:
    """Each execution needs a broadcast that was not refused."""
    executed = executions(history)
    sent = Counter(parse(one.tx).name for one in history.of(Sent))
    for name, count in executed.items():
        if count > (1 if plan.has_genesis else sent[name]):
            yield "executed-twice", f"{name} was sent {sent[name]} times, and executed {count} times"
    refusals = [told for told in history.of(Answered) if told.claim is Claim.NEVER]
    refused = Counter(parse(told.tx).name for told in refusals)
    for told in refusals:
        name = parse(told.tx).name
        if executed[name] > sent[name] - refused[name]:
            yield "no-after-lost-link" if told.lost_link else "no-despite-holder", describe(told)


def false_acceptances(plan: Plan, history: History) -> Iterator[Violation]:
    needed = {Claim.ACCEPTED: 2 if plan.is_twostep else 1, Claim.CACHED: 1}
    holders: dict[bytes, set[int]] = defaultdict(set)
    executed: set[bytes] = set()
    for event in history.events:
        match event:
            case Checked(node, tx, code=0):
                holders[tx].add(node)
            case Finalized(txs=txs):
                executed.update(txs)
            case Answered(tx, claim) if tx not in executed and len(holders[tx]) < needed.get(claim, 0):
                yield "yes-without-holders", describe(event)


def executions(history: History) -> Counter[str]:
    return Counter(parse(tx).name for tx in history.chain() if not is_added(tx))


def held(plan: Plan, history: History) -> set[str]:
    """The transactions that enough nodes have accepted since their last start."""
    accepted: dict[int, set[str]] = defaultdict(set)
    for event in history.events:
        match event:
            case Checked(node, tx, code=0):
                accepted[node].add(parse(tx).name)
            case Stopped(node):
                accepted[node].clear()
    holders = Counter(name for names in accepted.values() for name in names)
    return {name for name, count in holders.items() if count >= plan.holders_needed}


def promised(plan: Plan, history: History) -> Counter[str]:
    """The executions that wallets may count on. No scene makes an accepted payment invalid."""
    counts: Counter[str] = Counter()
    survivors = held(plan, history)
    for told in history.of(Answered):
        name = parse(told.tx).name
        if name in survivors and told.claim in (Claim.ACCEPTED, Claim.EXECUTED, Claim.CACHED):
            is_another = not plan.has_genesis and "gift" in parse(told.tx).words
            counts[name] = counts[name] + 1 if is_another else 1
    return counts
