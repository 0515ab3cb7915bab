"""What a seed draws before anything starts."""

from dataclasses import dataclass
from random import Random

from .history import Mode

LIBRDKAFKA, KAFKA_PYTHON = LIBRARIES = ["librdkafka", "kafka-python"]
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
RETENTION_S = 5
SCENES_PER_SEED = 2
# The weights favour the scenes in which a missing fence or a false failure shows.
SCENES = {
    "stall": 4,
    "freeze-member": 4,
    "kill-member": 1,
    "restart-gateway": 3,
    "stop-gateway": 2,
    "pause-gateway": 1,
    "kill-coordinator": 2,
    "freeze-coordinator": 3,
    "restore": 2,
    "salvage": 1,
}
RESTORES = {"restore", "salvage"}
# One broker has no successor, and a restored Kafka gives the lost offsets to other records.
ONLY_TWOSTEP = {"kill-coordinator", "freeze-coordinator", *RESTORES}
NODE_FAULTS = ["none", "lying-leader", "lying-leader", "killed-node", "frozen-node"]
# The number and size of records. Each burst has more than 10,000 records or more than 1 MB.
BURSTS = [(12_000, 10), (3_000, 450), (150, 9_000)]


@dataclass(frozen=True)
class Client:
    """The settings of one process. Each role uses only some of them."""

    name: str
    role: str
    library: str = LIBRDKAFKA
    mode: str = Mode.IDEMPOTENT
    codec: str = "none"
    linger_ms: int = 0
    batch_bytes: int = 1_000_000
    records_at_once: int = 1
    value_bytes: int = 10
    fetch_bytes: int = 1 << 20


@dataclass(frozen=True)
class Act:
    """A scene, and the fault that one node has meanwhile."""

    scene: str
    node_fault: str


@dataclass(frozen=True)
class Plan:
    acts: list[Act]
    producers: list[Client]
    bursts: list[Client]
    readers: list[Client]
    members: list[Client]
    retention_s: int | None
    has_compression: bool


def draw(seed: int, is_twostep: bool, scenes: list[str] | None = None) -> Plan:
    """Both systems get the same clients."""
    random = Random(seed)
    return Plan(
        acts=draw_acts(Random(f"{seed} acts"), is_twostep, scenes),
        producers=draw_producers(random),
        bursts=draw_bursts(random),
        readers=draw_consumers(random, "reader"),
        members=draw_consumers(random, "member"),
        retention_s=RETENTION_S if seed % 3 == 2 else None,
        has_compression=random.random() < 0.5,
    )


def draw_acts(random: Random, is_twostep: bool, scenes: list[str] | None) -> list[Act]:
    if not scenes:
        weights = {name: weight for name, weight in SCENES.items() if is_twostep or name not in ONLY_TWOSTEP}
        scenes = ["burst"]
        for _ in range(SCENES_PER_SEED):
            [scene] = random.choices(list(weights), list(weights.values()))
            weights = {name: weight for name, weight in weights.items() if name != scene and {name, scene} != RESTORES}
            scenes.append(scene)
        random.shuffle(scenes)
    # A stall and a restore already stop the nodes.
    return [
        Act(one, random.choice(NODE_FAULTS) if is_twostep and one not in {"stall", *RESTORES} else "none")
        for one in scenes
    ]


def draw_producers(random: Random) -> list[Client]:
    """Only an idempotent one shows a duplicate, and only one without retries shows each answer."""
    modes = [Mode.IDEMPOTENT, Mode.ONE_ATTEMPT, random.choice(list(Mode))]
    libraries = [*random.sample(LIBRARIES, 2), random.choice(LIBRARIES)]
    return [
        Client(
            f"producer-{number}",
            "producer",
            library,
            mode,
            codec=random.choice(CODECS),
            linger_ms=random.choice([0, 5, 50]),
            batch_bytes=random.choice([2_000, 16_384, 1_000_000]),
            records_at_once=random.choice([2, 4, 8]),
            value_bytes=random.choice([10, 100, 600]),
        )
        for number, (library, mode) in enumerate(zip(libraries, modes, strict=True))
    ]


def draw_bursts(random: Random) -> list[Client]:
    modes = [Mode.IDEMPOTENT, Mode.ONE_ATTEMPT, random.choice([Mode.IDEMPOTENT, Mode.ONE_ATTEMPT])]
    libraries = [LIBRDKAFKA, LIBRDKAFKA, random.choice(LIBRARIES)]
    return [
        Client(
            f"burst-{number}",
            "burst",
            library,
            mode,
            random.choice(CODECS),
            500,
            records_at_once=records,
            value_bytes=size,
        )
        for number, (library, mode, (records, size)) in enumerate(
            zip(libraries, modes, random.sample(BURSTS, 3), strict=True)
        )
    ]


def draw_consumers(random: Random, role: str) -> list[Client]:
    return [Client(f"{role}-{one}", role, one, fetch_bytes=random.choice([20_000, 1 << 20])) for one in LIBRARIES]
