"""Clients that use kafka-python."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import kafka
from kafka.errors import KafkaError, OffsetOutOfRangeError

from . import library
from .history import Mode
from .library import TOPIC, Answers, LibraryError, RangeError, Record
from .plan import Client

PARTITION = kafka.TopicPartition(TOPIC, 0)


class Producer:
    def __init__(self, client: Client, bootstrap: str, answers: Answers) -> None:
        self._answers = answers
        self._producer = kafka.KafkaProducer(
            **common_settings(client, bootstrap),
            enable_idempotence=client.mode == Mode.IDEMPOTENT,
            retries=0 if client.mode == Mode.ONE_ATTEMPT else float("inf"),
            compression_type=None if client.codec == "none" else client.codec,
            linger_ms=client.linger_ms,
            batch_size=client.batch_bytes,
            max_request_size=library.REQUEST_BYTES,
            delivery_timeout_ms=library.DELIVERY_MS,
        )

    def send(self, name: str, record: Record) -> None:
        with translated():
            future = self._producer.send(TOPIC, record.value, record.key, record.headers, partition=0)
        future.add_callback(self._on_success, name)
        future.add_errback(self._on_error, name)

    def wait(self, seconds: float) -> None:
        time.sleep(seconds)

    def abandon(self) -> None:
        self._producer.close(timeout=0)

    def _on_success(self, name: str, answer: Any) -> None:
        if answer.offset < 0:
            self._answers.on_ack(name, None, None)
        else:
            self._answers.on_ack(name, answer.offset, answer.timestamp)

    def _on_error(self, name: str, error: Exception) -> None:
        self._answers.on_failure(
            name, error.errno if isinstance(error, kafka.errors.BrokerResponseError) else None, repr(error)
        )


class Consumer:
    def __init__(self, client: Client, bootstrap: str) -> None:
        is_member = client.role == "member"
        self._consumer = kafka.KafkaConsumer(
            **common_settings(client, bootstrap),
            group_id=library.GROUP if is_member else None,
            auto_offset_reset="earliest" if is_member else "none",
            enable_auto_commit=False,
            max_partition_fetch_bytes=client.fetch_bytes,
            session_timeout_ms=library.SESSION_MS,
            heartbeat_interval_ms=library.HEARTBEAT_MS,
            max_poll_interval_ms=library.REBALANCE_MS,
        )

    def subscribe(self, on_ownership: Callable[[bool], None]) -> None:
        self._consumer.subscribe([TOPIC], listener=Listener(on_ownership))

    def seek(self, offset: int) -> None:
        self._consumer.assign([PARTITION])
        self._consumer.seek(PARTITION, offset)

    def poll(self) -> Iterator[tuple[int, int, Record]]:
        with translated():
            found = self._consumer.poll(timeout_ms=100)
        for one in found.get(PARTITION, []):
            yield one.offset, one.timestamp, Record(one.key, one.value, one.headers)

    def commit(self, offset: int, tag: str) -> None:
        # confluent-kafka ends its own metadata with a NUL, and reads beyond any that lacks one.
        tag += "\0"
        with translated():
            self._consumer.commit({PARTITION: kafka.OffsetAndMetadata(offset, tag, -1)}, timeout_ms=library.REQUEST_MS)

    def ends(self) -> tuple[int, int]:
        with translated():
            oldest = self._consumer.beginning_offsets([PARTITION], library.REQUEST_MS)
            return oldest[PARTITION], self._consumer.end_offsets([PARTITION], library.REQUEST_MS)[PARTITION]

    def close(self) -> None:
        self._consumer.close(timeout_ms=library.REQUEST_MS)


class Listener(kafka.ConsumerRebalanceListener):
    def __init__(self, on_ownership: Callable[[bool], None]) -> None:
        self._on_ownership = on_ownership

    def on_partitions_assigned(self, assigned: Any) -> None:
        self._on_ownership(bool(assigned))

    def on_partitions_revoked(self, revoked: Any) -> None:
        self._on_ownership(False)

    def on_partitions_lost(self, lost: Any) -> None:
        self._on_ownership(False)


def common_settings(client: Client, bootstrap: str) -> dict[str, Any]:
    return {
        "bootstrap_servers": bootstrap.split(","),
        "client_id": client.name,
        "request_timeout_ms": library.REQUEST_MS,
        "metadata_max_age_ms": library.METADATA_MS,
        "reconnect_backoff_max_ms": library.RECONNECT_MS,
        "metrics_enabled": False,
    }


@contextmanager
def translated() -> Iterator[None]:
    try:
        yield
    except OffsetOutOfRangeError as error:
        raise RangeError(repr(error)) from error
    except KafkaError as error:
        raise LibraryError(repr(error)) from error
