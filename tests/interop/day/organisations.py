"""The steady load of the ordinary day."""

from .cluster import ORGANISATIONS
from .history import Place
from .readers import Consumer, Replica
from .stage import Stage
from .writers import (
    LIGHT_BYTES_PER_S,
    LIGHT_PRODUCERS,
    Import,
    NamedProducer,
    light_producer,
)

CONSUMERS = 25
RETENTION_S = 60
IMPORTER = ORGANISATIONS[0]
ALL_LIGHT_BYTES_PER_S = len(ORGANISATIONS) * LIGHT_BYTES_PER_S


async def open_for_business(stage: Stage, bytes_per_s: float, in_flight_max: int) -> Import:
    """Forms the cluster, and starts all applications. The import adds what the light producers leave of the rate."""
    await stage.form(RETENTION_S)
    gateways = {name: await stage.cluster.start_gateway(name) for name in ORGANISATIONS}
    cursor = await stage.begin()
    for name in ORGANISATIONS:
        start_readers(stage, name, cursor)
    await stage.wait_for_readers(Place.of(cursor))
    for name in ORGANISATIONS:
        start_writers(stage, name)
    rest = bytes_per_s - ALL_LIGHT_BYTES_PER_S / stage.setting.thinning
    producer = NamedProducer(stage.caller(IMPORTER, gateways[IMPORTER]), f"{IMPORTER}/marked-import")
    job = Import(stage.caller(IMPORTER, gateways[IMPORTER]), producer, rest, in_flight_max)
    stage.write(job.run())
    return job


def start_readers(stage: Stage, name: str, cursor: str) -> None:
    gateway = stage.cluster.gateways[name][0]
    count = CONSUMERS // stage.setting.thinning
    consumers = [Consumer(name, f"com.{name}.reporting.branch-{k}", gateway, cursor) for k in range(count)]
    # A newcomer's replica lacks the earlier operations, so its digests are those of another application.
    replica = Replica(name, "replica" if name in ORGANISATIONS else f"replica-of-{name}", gateway, cursor)
    stage.read(name, [replica, *consumers])


def start_writers(stage: Stage, name: str) -> None:
    for number in range(LIGHT_PRODUCERS):
        stage.write(light_producer(stage.caller(name, stage.cluster.gateways[name][0]), number, stage.setting.thinning))
