"""Clients that use librdkafka, through confluent-kafka."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import confluent_kafka
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from . import library
from .history import Mode
from .library import TOPIC, Answers, LibraryError, RangeError, Record
from .plan import Client

QUERY_S = 2


class Producer:
    def __init__(self, client: Client, bootstrap: str, answers: Answers) -> None:
        settings = {
            "enable.idempotence": client.mode == Mode.IDEMPOTENT,
            "compression.type": client.codec,
            "linger.ms": client.linger_ms,
            "batch.size": client.batch_bytes,
            "batch.num.messages": 50_000,
            "message.max.bytes": library.REQUEST_BYTES,
            "request.timeout.ms": library.REQUEST_MS,
            "delivery.timeout.ms": library.DELIVERY_MS,
        }
        if client.mode == Mode.ONE_ATTEMPT:
            settings["retries"] = 0
        self._answers = answers
        self._producer = confluent_kafka.Producer(common_settings(client, bootstrap) | settings)

    def send(self, name: str, record: Record) -> None:
        with translated():
            self._producer.produce(
                TOPIC,
                record.value,
                record.key,
                0,
                headers=list(record.headers),
                on_delivery=partial(self._on_delivery, name),
            )

    def wait(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        with translated():
            while (left := deadline - time.monotonic()) > 0:
                self._producer.poll(max(left, 0.001))

    def abandon(self) -> None:
        self._producer.purge()

    def _on_delivery(self, name: str, error: Any, message: Any) -> None:
        if error:
            # The library's own errors have codes below -1.
            self._answers.on_failure(name, error.code() if error.code() >= -1 else None, error.name())
        elif message.offset() is None or message.offset() < 0:
            self._answers.on_ack(name, None, None)
        else:
            self._answers.on_ack(name, message.offset(), message.timestamp()[1])


class Consumer:
    def __init__(self, client: Client, bootstrap: str) -> None:
        settings = {
            # The library demands a group even of a reader that never uses it.
            "group.id": client.name if client.role == "reader" else library.GROUP,
            "auto.offset.reset": "earliest" if client.role == "member" else "error",
            "enable.auto.commit": False,
            "check.crcs": True,
            "max.partition.fetch.bytes": client.fetch_bytes,
            "session.timeout.ms": library.SESSION_MS,
            "heartbeat.interval.ms": library.HEARTBEAT_MS,
            "max.poll.interval.ms": library.REBALANCE_MS,
            "coordinator.query.interval.ms": library.METADATA_MS,
        }
        if client.role == "member":
            # Without this log, nothing tells why a member does not join again.
            settings["debug"] = "cgrp,broker,metadata"
        self._consumer = confluent_kafka.Consumer(common_settings(client, bootstrap) | settings)

    def subscribe(self, on_ownership: Callable[[bool], None]) -> None:
        self._consumer.subscribe(
            [TOPIC],
            on_assign=lambda _, partitions: on_ownership(bool(partitions)),
            on_revoke=lambda *_: on_ownership(False),
        )

    def seek(self, offset: int) -> None:
        self._consumer.assign([TopicPartition(TOPIC, 0, offset)])

    def poll(self) -> Iterator[tuple[int, int, Record]]:
        """Takes one message at a time, so that a rebalance comes in its place among the records."""
        for number in range(500):
            with translated():
                message: Any = self._consumer.poll(0 if number else 0.05)
            if message is None:
                return
            if error := message.error():
                is_range = error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE)
                raise (RangeError if is_range else LibraryError)(str(error))
            yield (
                message.offset(),
                message.timestamp()[1],
                Record(message.key(), message.value(), message.headers() or []),
            )

    def commit(self, offset: int, tag: str) -> None:
        with translated():
            [answer] = self._consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset, tag)], asynchronous=False)
        if answer.error:
            raise LibraryError(str(answer.error))

    def committed(self) -> tuple[str, int]:
        with translated():
            [answer] = self._consumer.committed([TopicPartition(TOPIC, 0)], QUERY_S)
        if answer.error:
            raise LibraryError(str(answer.error))
        return answer.metadata or "", max(answer.offset, -1)

    def ends(self) -> tuple[int, int]:
        with translated():
            ends = self._consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), QUERY_S)
        if not ends:
            raise LibraryError("no answer with the offsets")
        return ends

    def leader(self) -> str:
        with translated():
            metadata = self._consumer.list_topics(TOPIC, QUERY_S)
        try:
            broker = metadata.brokers[metadata.topics[TOPIC].partitions[0].leader]
        except KeyError:
            raise LibraryError("the partition has no leader") from None
        return f"{broker.host}:{broker.port}"

    def close(self) -> None:
        self._consumer.close()


def common_settings(client: Client, bootstrap: str) -> dict[str, Any]:
    return {
        "bootstrap.servers": bootstrap,
        "client.id": client.name,
        "socket.timeout.ms": library.REQUEST_MS,
        "socket.connection.setup.timeout.ms": library.REQUEST_MS,
        "topic.metadata.refresh.interval.ms": library.METADATA_MS,
        "metadata.max.age.ms": library.DELIVERY_MS,
        "reconnect.backoff.max.ms": library.RECONNECT_MS,
    }


@contextmanager
def translated() -> Iterator[None]:
    try:
        yield
    except KafkaException as error:
        raise LibraryError(str(error)) from error
