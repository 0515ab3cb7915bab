"""What a seed draws before the chain starts."""

from dataclasses import dataclass
from random import Random

NODES = range(4)
SCENES_PER_SEED = 3


@dataclass(frozen=True)
class Plan:
    is_twostep: bool
    scenes: list[str]
    has_genesis: bool
    max_bytes: int
    max_gas: int
    adds: bool
    reorders: bool
    has_bystander: bool
    payload_bytes_max: int
    payload_txs: int

    @property
    def holders_needed(self) -> int:
        """A transaction can enter a block if this many mempools have it."""
        return 1 if self.has_genesis else 2


def draw(seed: int, is_twostep: bool, names: list[str]) -> Plan:
    """Both systems get the same plan, except that CometBFT always has a genesis file."""
    random = Random(seed)
    scenes = random.sample(names, min(SCENES_PER_SEED, len(names)))
    has_genesis = random.random() < 0.8 or not is_twostep
    sizes = [400_000, 600_000, 5_000_000]
    max_bytes = random.choice(sizes if "payload" in scenes else [60_000, 60_000, 400_000, *sizes])
    max_gas = random.choice([4, 7] if "queue" in scenes else [-1, -1, 7])
    return Plan(
        is_twostep=is_twostep,
        scenes=scenes,
        has_genesis=has_genesis,
        max_bytes=max_bytes if has_genesis else 22_020_096,
        max_gas=max_gas if has_genesis else -1,
        adds=random.random() < 0.25 or "omit" in scenes,
        reorders=random.random() < 0.4,
        has_bystander=random.random() < 0.5,
        payload_bytes_max=random.choice([600_000, 5_000_000]),
        payload_txs=random.choice([10_500, 1, 3, 40]),
    )
