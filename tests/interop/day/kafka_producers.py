"""Light producers that are stock idempotent producers of librdkafka."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from support import PATIENCE_S
lazy from confluent_kafka import KafkaException, Producer

from .history import STARVED_S, Append, KafkaFailure
from .kafka_settings import TOPIC, settings
from .payloads import with_attributes
from .records import Record
from .web import Endpoint
from .writers import RETRY_PAUSE_S, Ledger, light_events


class KafkaProducer:
    """Sends each event when it is due, even while earlier ones are in flight.

    It never sends an event again after a final error, because an earlier try may have appended it.
    """

    def __init__(self, ledger: Ledger, organisation: str, number: int, broker: Endpoint) -> None:
        self._ledger = ledger
        self._organisation = organisation
        self._name = f"{organisation}/light-kafka-{number}"
        self._broker = broker
        # Some errors belong to no request. Their cause lies after this time.
        self._worked = time.monotonic()

    async def run(self, thinning: int) -> None:
        loop = asyncio.get_running_loop()
        # The library runs its callbacks in the thread that polls. Only the loop may change the history.
        in_loop: Callable[..., object] = loop.call_soon_threadsafe
        own = {"enable.idempotence": True, "error_cb": partial(in_loop, self._on_error)}
        producer = Producer(settings(self._broker, self._name) | own)
        draw = self._ledger.payloads.generator(self._name)
        with ThreadPoolExecutor(1) as thread:
            await loop.run_in_executor(thread, producer.list_topics, TOPIC, PATIENCE_S)
            for name, due in light_events(self._name, draw, thinning):
                await loop.run_in_executor(thread, _poll_until, producer, due)
                if self._ledger.is_over_for(self._organisation):
                    break
                record = with_attributes(name, self._ledger.payloads.light(name, draw), draw)
                append = Append(self._organisation, self._name, [record.content()], due, uses_kafka=True)
                self._ledger.history.appends.append(append)
                report = partial(in_loop, self._on_report, append)
                while not self._enqueue(producer, record, report) and time.monotonic() < due + STARVED_S:
                    await loop.run_in_executor(thread, _poll_until, producer, time.monotonic() + RETRY_PAUSE_S)
            await loop.run_in_executor(thread, producer.flush, PATIENCE_S)

    def _enqueue(self, producer: Producer, record: Record, report: Callable[..., object]) -> bool:
        """After a revocation, the library refuses records until it has new metadata. It has not sent them."""
        try:
            producer.produce(TOPIC, record.value, record.key, headers=list(record.headers), on_delivery=report)
        except KafkaException as exception:
            self._on_error(exception.args[0])
            return False
        return True

    def _on_report(self, append: Append, error: Any, message: Any) -> None:
        if error:
            append.final_error = self._fail("append", error, append.due)
            return
        offset = message.offset()
        append.offsets = (offset, offset)
        _, append.time_ms = message.timestamp()
        append.acknowledged = time.monotonic()
        self._worked = append.due
        self._ledger.history.successes["append through Kafka"] += 1

    def _on_error(self, error: Any) -> None:
        self._fail("producer", error, self._worked)

    def _fail(self, request: str, error: Any, sent: float) -> KafkaFailure:
        name = "_FATAL" if error.fatal() else error.name()
        failure = KafkaFailure(time.monotonic(), self._organisation, request, name, error.str(), sent)
        self._ledger.history.kafka_failures.append(failure)
        return failure


def _poll_until(producer: Producer, due: float) -> None:
    while (left_s := due - time.monotonic()) > 0:
        # The library rounds down to milliseconds, so a shorter wait would spin.
        producer.poll(max(left_s, 0.001))
