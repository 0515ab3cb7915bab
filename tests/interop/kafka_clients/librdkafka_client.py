"""The client librdkafka, through confluent-kafka. clients.py describes the arguments.

The tests also import it, to fill the topic and to see what other clients have written.
"""

import sys
from collections.abc import Iterable
from typing import Any

from confluent_kafka import Consumer, KafkaException, Message, Producer
from records import Consumed, Record

DELIVERY_TIMEOUT_MS = 120_000


def produce(brokers: str, topic: str, setting: str, records: Iterable[Record]) -> list[int]:
    """Returns the offset of each record."""
    choice = {"enable.idempotence": True} if setting == "idempotent" else {"compression.type": setting}
    producer = Producer({"bootstrap.servers": brokers, "delivery.timeout.ms": DELIVERY_TIMEOUT_MS, **choice})
    reports: dict[int, Any] = {}
    for index, (key, value, headers) in enumerate(records):

        def keep(error: Any, message: Message, index: int = index) -> None:
            reports[index] = KafkaException(error) if error else message.offset()

        producer.produce(topic, value, key, headers=list(headers), on_delivery=keep)
    producer.flush()
    for report in reports.values():
        if isinstance(report, KafkaException):
            raise report
    return [reports[index] for index in sorted(reports)]


def consume(brokers: str, topic: str, group: str, count: int) -> None:
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False, "check.crcs": True}
    with Consumer({"bootstrap.servers": brokers, **settings}) as consumer:
        consumer.subscribe([topic])
        messages = consumer.consume(count)
        for message in messages:
            print(unpack(message).line())
        consumer.commit(message=messages[-1], asynchronous=False)


def unpack(message: Any) -> Consumed:
    if message.error():
        raise KafkaException(message.error())
    record = Record(message.key(), message.value(), tuple(message.headers() or ()))
    return Consumed(message.offset(), message.timestamp()[1], record)


def main(brokers: str, topic: str, verb: str, *rest: str) -> None:
    if verb == "consume":
        consume(brokers, topic, rest[0], int(rest[1]))
        return
    records = [Record.parse(line) for line in sys.stdin]
    for setting in rest:
        print(*produce(brokers, topic, setting, records), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
