"""Counts the situations that really occurred, so that a vacuous run shows."""

from collections import Counter, defaultdict

from history import (
    Answered,
    Checked,
    Confirmed,
    Followed,
    History,
    LinksCut,
    Prepared,
    Processed,
    Stalled,
    Stopped,
)
from plan import Plan
from transactions import is_added, parse
from wire import block_bytes


def situations(plan: Plan, history: History) -> dict[str, int]:
    offers, answers = history.of(Prepared), history.of(Answered)
    sizes = {height: block_bytes(block.txs) for height, block in history.blocks.items()}
    full = {one.height for one in offers if sizes.get(one.height, 0) > 0.8 * one.max_tx_bytes}
    holders: dict[bytes, set[int]] = defaultdict(set)
    for check in history.of(Checked):
        if check.code == 0 and "only" in parse(check.tx).words:
            holders[check.tx].add(check.node)
    return {
        "blocks": len(sizes),
        "no-genesis": int(not plan.has_genesis),
        **Counter(f"told-{told.claim.value}" for told in answers),
        "confirmations": len(history.of(Confirmed)),
        "added": sum(any(map(is_added, block.txs)) for block in history.blocks.values()),
        "omitted": sum(map(omits, offers)),
        "omitted-at-equal-count": sum(omits(one) and len(one.offered) == len(one.answer) for one in offers),
        "reordered": sum(map(reorders, offers)),
        "rewritten": sum(not is_added(tx) and "final" in parse(tx).words for tx in history.chain()),
        "rejected": sum(not one.is_accepted for one in history.of(Processed)),
        "stalled": len(history.of(Stalled)),
        "offer-at-max-gas": sum(sum(parse(tx).gas for tx in one.offered) == plan.max_gas for one in offers),
        "offer-at-max-bytes": sum(block_bytes(one.offered) > 0.8 * one.max_tx_bytes for one in offers),
        "full-in-a-row": sum(height + 1 in full for height in full),
        "above-256-KiB": sum(size > 256 << 10 for size in sizes.values()),
        "above-2-MiB": sum(size > 2 << 20 for size in sizes.values()),
        "above-10000-txs": sum(len(block.txs) > 10_000 for block in history.blocks.values()),
        **{f"held-by-{size}": sum(len(nodes) == size for nodes in holders.values()) for size in (1, 2, 3)},
        "links-cut": sum(len(one.nodes) for one in history.of(LinksCut)),
        "restarts": len(history.of(Stopped)),
        "followed": max((len(one.txs) for one in history.of(Followed)), default=0),
    }


def omits(offer: Prepared) -> bool:
    return sum(not is_added(tx) for tx in offer.answer) < len(offer.offered)


def reorders(offer: Prepared) -> bool:
    places = [offer.offered.index(tx) for tx in offer.answer if tx in offer.offered]
    return places != sorted(places)
