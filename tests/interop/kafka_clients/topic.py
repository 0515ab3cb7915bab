"""The tests' own view of a topic, through librdkafka."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

import librdkafka_client
from confluent_kafka import (
    OFFSET_BEGINNING,
    TIMESTAMP_LOG_APPEND_TIME,
    Consumer,
    KafkaError,
    TopicPartition,
)
from processes import PATIENCE_S
from records import Consumed, Record


@dataclass(frozen=True)
class Topic:
    brokers: str
    name: str
    # Sends SIGKILL to the process that leads the partition and coordinates the groups.
    kill_leader: Callable[[], None]

    def group(self, name: str) -> str:
        """The name of a group that no other test has used, although the tests of the control share their broker."""
        return f"{self.name}-{name}"

    def append(self, records: Iterable[Record]) -> list[int]:
        return librdkafka_client.produce(self.brokers, self.name, "idempotent", records)

    def read(self) -> list[Consumed]:
        """All records up to the end."""
        found: list[Consumed] = []
        with self._consumer(self.group("reader")) as consumer:
            consumer.assign([TopicPartition(self.name, 0, OFFSET_BEGINNING)])
            while (message := consumer.poll(PATIENCE_S)) is not None:
                if (error := message.error()) and error.code() == KafkaError._PARTITION_EOF:
                    return found
                found.append(librdkafka_client.unpack(message))
                assert message.timestamp()[0] == TIMESTAMP_LOG_APPEND_TIME
        raise AssertionError(f"no end of the topic after {len(found)} records")

    def committed(self, group: str) -> int | None:
        with self._consumer(group) as consumer:
            [partition] = consumer.committed([TopicPartition(self.name, 0)], PATIENCE_S)
        assert partition.error is None, partition.error
        return partition.offset if partition.offset >= 0 else None

    def commit(self, group: str, offset: int) -> None:
        with self._consumer(group) as consumer:
            [partition] = consumer.commit(offsets=[TopicPartition(self.name, 0, offset)], asynchronous=False)
        assert partition.error is None, partition.error

    def _consumer(self, group: str) -> Consumer:
        checks = {"auto.offset.reset": "error", "check.crcs": True, "enable.partition.eof": True}
        settings = {"bootstrap.servers": self.brokers, "group.id": group, "enable.auto.commit": False, "log_level": 2}
        return Consumer(settings | checks)
