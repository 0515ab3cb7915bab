"""The steady load of the ordinary day."""

from .cluster import ORGANISATIONS
from .history import Place
from .readers import Consumer, Replica
from .stage import Stage
from .writers import LIGHT_BYTES_PER_S, LIGHT_PRODUCERS, Import, light_producer

CONSUMERS = 25
RETENTION_S = 60
IMPORTER = ORGANISATIONS[0]
ALL_LIGHT_BYTES_PER_S = len(ORGANISATIONS) * LIGHT_BYTES_PER_S


async def open_for_business(stage: Stage, bytes_per_s: float, in_flight_max: int) -> Import:
    """Forms the cluster, and starts all applications. The import adds what the light producers leave of the rate."""
    thinning = stage.setting.thinning
    await stage.cluster.form()
    await stage.set_retention(RETENTION_S)
    gateways = {name: await stage.cluster.start_gateway(name) for name in ORGANISATIONS}
    cursor = await stage.begin()
    for name, gateway in gateways.items():
        consumers = [
            Consumer(name, f"com.{name}.reporting.branch-{k}", gateway, cursor) for k in range(CONSUMERS // thinning)
        ]
        stage.read(name, [Replica(name, "replica", gateway, cursor), *consumers])
    await stage.wait_for_readers(Place.of(cursor))
    for name, gateway in gateways.items():
        for number in range(LIGHT_PRODUCERS):
            stage.write(light_producer(stage.caller(name, gateway), number, thinning))
    job = Import(stage.caller(IMPORTER, gateways[IMPORTER]), bytes_per_s - ALL_LIGHT_BYTES_PER_S / thinning, in_flight_max)
    stage.write(job.run())
    return job
