"""One organisation uses Kafka's clients in place of some of its light producers and consumers."""

from .cluster import ORGANISATIONS
from .history import Place
from .kafka_consumers import GroupMember
from .kafka_producers import KafkaProducer
from .kafka_watch import KafkaWatch
from .processes import Mishap
from .stage import Stage
from .writers import FIRST_WITH_RECORDS, LIGHT_PRODUCERS

KAFKA_USER = ORGANISATIONS[1]
# They replace the light producers that send keys and headers.
KAFKA_PRODUCERS = range(FIRST_WITH_RECORDS, LIGHT_PRODUCERS)
GROUPS = 5


def group_count(stage: Stage) -> int:
    return max(1, GROUPS // stage.setting.thinning)


async def start_groups(stage: Stage) -> None:
    """They begin at the end of the order. Returns when all have joined."""
    gateway = stage.cluster.gateways[KAFKA_USER][0]
    stage.monitor(KafkaWatch(stage.history, KAFKA_USER).follow(gateway))
    ends = await stage.ends(gateway, "?details=1")
    start, offset, count = Place.of(ends["newest"]), int(ends["next_offset"]), group_count(stage)
    broker = stage.cluster.broker(KAFKA_USER)
    members = [GroupMember(KAFKA_USER, f"com.{KAFKA_USER}.reporting.group-{k}", broker, offset, k / count) for k in range(count)]

    def locate(progress: int) -> Place:
        return max(start, stage.ledger.place_before(progress - 1)) if progress else Place(0, 0)

    stage.join_groups(members, locate)
    await stage.wait_for_readers(start)


def start_kafka_producers(stage: Stage) -> None:
    for number in KAFKA_PRODUCERS:
        producer = KafkaProducer(stage.ledger, KAFKA_USER, number, stage.cluster.broker(KAFKA_USER))
        stage.write(producer.run(stage.setting.thinning))


def check_that_kafka_was_watched(stage: Stage) -> None:
    """Otherwise the judge has seen none of the errors that the clients retry."""
    if lacking := [api for api in ("Produce", "Fetch", "OffsetCommit") if not stage.history.kafka_answers[api]]:
        raise Mishap(f"the metrics of the gateway of {KAFKA_USER} count no {' and no '.join(lacking)}")
