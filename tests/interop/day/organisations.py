"""The steady load of the ordinary day."""

from .cluster import ORGANISATIONS
from .history import Place
from .kafka_users import (
    KAFKA_PRODUCERS,
    KAFKA_USER,
    group_count,
    start_groups,
    start_kafka_producers,
)
from .readers import Consumer, Replica
from .stage import Stage
from .writers import (
    LIGHT_BYTES_PER_S,
    LIGHT_PRODUCERS,
    Import,
    NamedProducer,
    light_name,
    light_producer,
)

CONSUMERS = 25
RETENTION_S = 60
IMPORTER = ORGANISATIONS[0]
# Names the consumers that read in place of the groups until the cluster can serve Kafka's clients.
STAND_INS = "stand-ins"
ALL_LIGHT_BYTES_PER_S = len(ORGANISATIONS) * LIGHT_BYTES_PER_S


async def open_for_business(stage: Stage, bytes_per_s: float, in_flight_max: int) -> Import:
    """Forms the cluster, and starts all applications. The import adds what the light producers leave of the rate."""
    stage.cluster.kafka_user = KAFKA_USER if stage.cluster.has_history else None
    await stage.form(RETENTION_S)
    gateways = {name: await stage.cluster.start_gateway(name) for name in ORGANISATIONS}
    cursor = await stage.begin()
    for name in ORGANISATIONS:
        start_readers(stage, name, cursor)
    if stage.cluster.kafka_user:
        await start_groups(stage)
    else:
        stage.read(STAND_INS, [Consumer(KAFKA_USER, name, gateways[KAFKA_USER], cursor) for name in _stand_ins(stage)])
    await stage.wait_for_readers(Place.of(cursor))
    for name in ORGANISATIONS:
        start_writers(stage, name)
    if stage.cluster.kafka_user:
        start_kafka_producers(stage)
    rest = bytes_per_s - ALL_LIGHT_BYTES_PER_S / stage.setting.thinning
    producer = NamedProducer(stage.caller(IMPORTER, gateways[IMPORTER]), f"{IMPORTER}/marked-import")
    job = Import(stage.caller(IMPORTER, gateways[IMPORTER]), producer, rest, in_flight_max)
    stage.write(job.run())
    return job


async def move_to_kafka(stage: Stage) -> None:
    """Call it when the gateway serves Kafka's clients."""
    await start_groups(stage)
    start_kafka_producers(stage)
    stage.ledger.retired |= {light_name(KAFKA_USER, number) for number in KAFKA_PRODUCERS}
    for reading in await stage.stop_reading(STAND_INS):
        reading.is_whole = False
        stage.history.readings.append(reading)
    client = stage.cluster.members[KAFKA_USER].client_directory
    for name in _stand_ins(stage):
        await stage.cluster.run(KAFKA_USER, f"consumers delete {name} --now --cluster {client}")


def start_readers(stage: Stage, name: str, cursor: str) -> None:
    gateway = stage.cluster.gateways[name][0]
    count = CONSUMERS // stage.setting.thinning - (group_count(stage) if name == KAFKA_USER else 0)
    consumers = [Consumer(name, f"com.{name}.reporting.branch-{k}", gateway, cursor) for k in range(count)]
    # A newcomer's replica lacks the earlier operations, so its digests are those of another application.
    replica = Replica(name, "replica" if name in ORGANISATIONS else f"replica-of-{name}", gateway, cursor)
    stage.read(name, [replica, *consumers])


def start_writers(stage: Stage, name: str) -> None:
    for number in range(LIGHT_PRODUCERS):
        if name != stage.cluster.kafka_user or number not in KAFKA_PRODUCERS:
            stage.write(light_producer(stage.caller(name, stage.cluster.gateways[name][0]), number, stage.setting.thinning))


def _stand_ins(stage: Stage) -> list[str]:
    return [f"com.{KAFKA_USER}.reporting.stand-in-{k}" for k in range(group_count(stage))]
