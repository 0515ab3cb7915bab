"""Consumers that are stock members of groups, with librdkafka. Each has a group of its own, as it reads everything."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from support import PATIENCE_S
lazy from confluent_kafka import Consumer, KafkaException, TopicPartition

from .history import (
    REVOKED_ASSIGNMENT,
    Commit,
    Group,
    KafkaFailure,
    Lookup,
    fingerprint,
)
from .kafka_settings import TOPIC, settings
from .readers import POLL_S
from .records import Record
from .web import Endpoint

# docs/kafka.md, "Headers" and "Timestamps".
SENDER = "twostep-client"
LOG_APPEND_TIME = 2


class GroupMember:
    """Begins at the group's committed offset, and commits each second.

    After a rebalance it resumes at its own offset, as a consumer over HTTP resumes at its own cursor.
    So it must never get a record twice. It also looks up the committed offset, for the judge.
    """

    def __init__(self, organisation: str, name: str, broker: Endpoint, offset: int, phase_s: float) -> None:
        self.reading = Group(f"{name} of {organisation}", organisation, offset)
        self._name = name
        self._broker = broker
        self._phase_s = phase_s
        self._next = offset
        self._has_joined = False
        self._is_assigned = False
        self._pending: Commit | None = None
        # An error of a connection belongs to no request. Its cause lies after this time.
        self._worked = time.monotonic()

    @property
    def progress(self) -> int:
        """One more than its next offset, or 0 until it has joined."""
        return self._next + 1 if self._has_joined else 0

    async def follow(self) -> None:
        """A lookup blocks, so each member has a thread."""
        must_end = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            try:
                await asyncio.get_running_loop().run_in_executor(thread, self._run, must_end)
            finally:
                must_end.set()

    def checkpoint(self) -> None:
        """Its reading has each record."""

    def _run(self, must_end: threading.Event) -> None:
        own = {
            "group.id": self._name,
            "auto.offset.reset": "error",
            # The judge must know when each commit was sent.
            "enable.auto.commit": False,
            "check.crcs": True,
            "on_commit": self._on_commit,
            "error_cb": lambda error: self._fail("consumer", error, self._worked),
        }
        consumer = Consumer(settings(self._broker, self._name) | own)
        # Without a committed offset, `auto.offset.reset=error` would stop a new group.
        self._commit(consumer)
        while self._pending and not must_end.is_set():
            consumer.poll(POLL_S)
        consumer.subscribe([TOPIC], on_assign=self._on_assign, on_revoke=self._on_revoke)
        due = time.monotonic() + self._phase_s
        while not must_end.wait(POLL_S):
            while time.monotonic() < due and (message := consumer.poll(0)) is not None:
                self._take(message)
            if time.monotonic() >= due:
                due = max(due + 1, time.monotonic() + POLL_S)
                if self._is_assigned and not self._pending:
                    self._commit(consumer)
        self._look_up(consumer)
        self._is_assigned = False
        consumer.close()

    def _take(self, message: Any) -> None:
        if error := message.error():
            self._fail("fetch", error, self._worked)
            return
        headers = message.headers() or ()
        senders = b",".join(value or b"" for name, value in headers if name == SENDER).decode(errors="replace")
        record = Record(message.value(), message.key(), tuple(one for one in headers if one[0] != SENDER))
        kind, time_ms = message.timestamp()
        self.reading.offsets.append(message.offset())
        self.reading.fingerprints.append(fingerprint(senders, time_ms if kind == LOG_APPEND_TIME else -1, record.content()))
        self._next = message.offset() + 1

    def _commit(self, consumer: Consumer) -> None:
        self._pending = Commit(time.monotonic(), self._next)
        self.reading.commits.append(self._pending)
        consumer.commit(offsets=[TopicPartition(TOPIC, 0, self._next)], asynchronous=True)

    def _on_commit(self, error: Any, partitions: list[Any]) -> None:
        commit, self._pending = self._pending, None
        assert commit, "the library has answered a commit twice"
        if error := error or partitions[0].error:
            self._fail("commit", error, commit.sent)
        else:
            commit.acknowledged = time.monotonic()
            self._worked = commit.sent

    def _on_assign(self, consumer: Consumer, partitions: list[Any]) -> None:
        if not partitions:
            return
        if self._has_joined:
            partitions[0].offset = self._next
        consumer.assign(partitions)
        self._look_up(consumer)
        self._has_joined = self._is_assigned = True

    def _on_revoke(self, _consumer: Consumer, _partitions: list[Any]) -> None:
        if self._is_assigned:
            now = time.monotonic()
            self.reading.failures.append(KafkaFailure(now, self.reading.organisation, "member", REVOKED_ASSIGNMENT, "", now))
        self._is_assigned = False

    def _look_up(self, consumer: Consumer) -> None:
        sent = time.monotonic()
        try:
            [partition] = consumer.committed([TopicPartition(TOPIC, 0)], PATIENCE_S)
        except KafkaException as exception:
            self._fail("lookup", exception.args[0], sent)
            return
        if partition.error:
            self._fail("lookup", partition.error, sent)
        else:
            self.reading.lookups.append(Lookup(sent, time.monotonic(), partition.offset))

    def _fail(self, request: str, error: Any, sent: float) -> None:
        name = "_FATAL" if error.fatal() else error.name()
        self.reading.failures.append(KafkaFailure(time.monotonic(), self.reading.organisation, request, name, error.str(), sent))
