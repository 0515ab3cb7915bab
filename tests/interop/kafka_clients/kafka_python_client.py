"""The client kafka-python. clients.py describes the arguments."""

import sys
from contextlib import closing
from itertools import islice

from kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from records import Consumed, Record


def produce(brokers: str, topic: str, codec: str, records: list[Record]) -> None:
    compression = None if codec == "none" else codec
    with closing(KafkaProducer(bootstrap_servers=brokers.split(","), compression_type=compression)) as producer:
        for receipt in [producer.send(topic, value, key, list(headers)) for key, value, headers in records]:
            print(receipt.get().offset)


def consume(brokers: str, topic: str, group: str, count: int) -> None:
    settings = {"group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with closing(KafkaConsumer(topic, bootstrap_servers=brokers.split(","), **settings)) as consumer:
        messages = list(islice(consumer, count))
        for message in messages:
            record = Record(message.key, message.value, tuple(message.headers))
            print(Consumed(message.offset, message.timestamp, record).line())
        consumer.commit({TopicPartition(topic, 0): OffsetAndMetadata(messages[-1].offset + 1)})


def main(brokers: str, topic: str, verb: str, *rest: str) -> None:
    if verb == "consume":
        consume(brokers, topic, rest[0], int(rest[1]))
        return
    records = [Record.parse(line) for line in sys.stdin]
    for codec in rest:
        produce(brokers, topic, codec, records)


if __name__ == "__main__":
    main(*sys.argv[1:])
