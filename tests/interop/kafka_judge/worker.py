"""One client in a process of its own. Its arguments are its settings as JSON, and the brokers.

It writes events to its standard output, and takes one command from each line of its input:

    go        a burst sends its records
    finish    a producer waits for its answers, a member leaves the group, and both exit
    hold      a member stops committing, so that no new commit hides a late one
    release   it commits again
    freeze    a member stops its process just before its next commit
"""

import importlib
import json
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from random import Random
from typing import Any

from . import history
from .history import Mode
from .library import (
    NAME_HEADER,
    SENDER_HEADER,
    Consumer,
    LibraryError,
    Producer,
    RangeError,
    Record,
)
from .plan import Client

SEND_EVERY_S = 0.06
COMMIT_EVERY_S = 0.15
OBSERVE_EVERY_S = 0.1
UNANSWERED_MAX = 1_000
FAILING_S = 3
# Both systems may refuse this size.
OVERSIZE_BYTES = 3_000_000


class Worker:
    def __init__(self, client: Client, bootstrap: str) -> None:
        self.client, self.bootstrap = client, bootstrap
        self.library: Any = importlib.import_module(f"{__package__}.with_{client.library.replace('-', '_')}")
        self.commands: set[str] = set()
        self._output = open(sys.stdout.fileno(), "w", closefd=False)
        self._lock = threading.Lock()
        threading.Thread(target=self._listen, daemon=True).start()

    def note(self, kind: type[history.Event], *fields: object) -> float:
        now = time.monotonic()
        with self._lock:
            self._output.write(kind(self.client.name, now, *fields).line())
        return now

    def flush(self) -> None:
        with self._lock:
            self._output.flush()

    @contextmanager
    def tolerating_errors(self) -> Iterator[None]:
        try:
            yield
        except LibraryError as error:
            self.note(history.Complained, str(error))
            time.sleep(0.05)
        self.flush()

    def note_read(self, offset: int, timestamp: int, record: Record) -> None:
        self.note(
            history.Read, offset, record.header(NAME_HEADER), record.digest(), timestamp, record.header(SENDER_HEADER)
        )

    def _listen(self) -> None:
        for command in map(str.strip, sys.stdin):
            if command == "release":
                self.commands.discard("hold")
            else:
                self.commands.add(command)
        # The judge has ended.
        os._exit(1)


class Sender:
    """One life of a producer, with its own id and its own names for records."""

    def __init__(self, worker: Worker, life: int) -> None:
        self.worker, self.name = worker, f"{worker.client.name}.{life}"
        self.random, self.numbers = Random(self.name), count()
        self.unanswered: set[str] = set()
        self.failing_since: float | None = None
        self.producer: Producer = worker.library.Producer(worker.client, worker.bootstrap, self)

    def send(self, number: int, value: bytes | None = None) -> None:
        names = [f"{self.name}/{next(self.numbers)}" for _ in range(number)]
        records = {name: self._draw_record(name, value) for name in names}
        for name, record in records.items():
            self.worker.note(history.Sent, name, record.digest(), self.worker.client.mode)
        self.worker.flush()
        self.unanswered.update(names)
        for name, record in records.items():
            self.producer.send(name, record)

    def wait(self) -> None:
        self.producer.wait(SEND_EVERY_S)
        self.worker.flush()

    def drain(self) -> None:
        while self.unanswered:
            self.wait()

    def on_ack(self, name: str, offset: int | None, timestamp: int | None) -> None:
        self.worker.note(history.Acked, name, offset, timestamp)
        self.unanswered.discard(name)
        self.failing_since = None

    def on_failure(self, name: str, code: int | None, error: str) -> None:
        now = self.worker.note(history.Failed, name, code, error)
        self.unanswered.discard(name)
        self.failing_since = self.failing_since or now

    def is_broken(self) -> bool:
        since = self.failing_since
        return self.worker.client.mode == Mode.IDEMPOTENT and since is not None and time.monotonic() > since + FAILING_S

    def _draw_record(self, name: str, value: bytes | None) -> Record:
        """Half of each value is padding, so that codecs have an effect."""
        random, size = self.random, self.worker.client.value_bytes
        if value is None and random.random() < 0.95:
            value = random.randbytes(size // 2).ljust(size, b".") if random.random() < 0.98 else b""
        repeated = [("twice", b"1"), ("twice", b"")] if random.random() < 0.1 else []
        # kafka-python refuses a record with neither a key nor a value.
        key = b"key" if value is None else random.choice([None, None, b"", b"key"])
        return Record(key, value, [(NAME_HEADER, name.encode()), *repeated])


def produce(worker: Worker) -> None:
    """Starts a new producer after a fatal error, as an application does."""
    for life in count():
        sender = Sender(worker, life)
        try:
            while "finish" not in worker.commands:
                if sender.is_broken():
                    raise LibraryError("the producer only fails")
                if len(sender.unanswered) < UNANSWERED_MAX:
                    sender.send(worker.client.records_at_once)
                sender.wait()
            return sender.drain()
        except LibraryError as error:
            worker.note(history.GaveUp, str(error))
            sender.producer.abandon()


def burst(worker: Worker) -> None:
    """The first record opens the connection, so that all bursts start together."""
    sender = Sender(worker, 0)
    sender.send(1)
    while "go" not in worker.commands:
        sender.wait()
    sender.send(worker.client.records_at_once)
    sender.drain()
    if worker.client.mode == Mode.ONE_ATTEMPT:
        sender.send(1, sender.random.randbytes(OVERSIZE_BYTES))
        sender.drain()


def read(worker: Worker) -> None:
    """Starts at the oldest offset, and returns to it whenever its position is out of range."""
    consumer: Consumer = worker.library.Consumer(worker.client, worker.bootstrap)
    position = None
    while True:
        with worker.tolerating_errors():
            if position is None:
                position = note_ends(worker, consumer)
                consumer.seek(position)
                worker.note(history.Sought, position)
            try:
                for offset, timestamp, record in consumer.poll():
                    worker.note_read(offset, timestamp, record)
                    position = offset + 1
            except RangeError:
                worker.note(history.OutOfRange, position)
                position = None
                raise


class Member:
    """Commits even without new records, so that each fault finds a commit in flight."""

    def __init__(self, worker: Worker) -> None:
        self.worker, self.tags = worker, (f"{worker.client.name}/{number}" for number in count())
        self.tenure: float | None = None
        self.consumer: Consumer = worker.library.Consumer(worker.client, worker.bootstrap)

    def run(self) -> None:
        self.consumer.subscribe(self._on_ownership)
        tenure, position, due = None, 0, 0.0
        while "finish" not in self.worker.commands:
            with self.worker.tolerating_errors():
                for offset, timestamp, record in self.consumer.poll():
                    self.worker.note_read(offset, timestamp, record)
                    tenure, position = self.tenure, offset + 1
                if tenure and tenure == self.tenure and time.monotonic() > due and "hold" not in self.worker.commands:
                    self._commit(position, tenure)
                    due = time.monotonic() + COMMIT_EVERY_S
        self.consumer.close()

    def _on_ownership(self, is_owner: bool) -> None:
        self.tenure = self.worker.note(history.Assigned) if is_owner else None

    def _commit(self, offset: int, tenure: float) -> None:
        tag, error = next(self.tags), None
        self.worker.note(history.CommitBegan, tag, offset, tenure)
        self.worker.flush()
        if "freeze" in self.worker.commands:
            self.worker.commands.discard("freeze")
            # From here on nothing may block, or a heartbeat tells the library that it is deposed.
            os.kill(os.getpid(), signal.SIGSTOP)
        called = time.monotonic()
        try:
            self.consumer.commit(offset, tag)
        except LibraryError as failure:
            error = str(failure)
        self.worker.note(history.CommitEnded, tag, called, error)


def observe(worker: Worker) -> None:
    """Asks for the group's offset without joining the group, for the ends and for the leader."""
    consumer = worker.library.Consumer(worker.client, worker.bootstrap)
    while True:
        with worker.tolerating_errors():
            began = time.monotonic()
            worker.note(history.SawCommit, began, *consumer.committed())
        with worker.tolerating_errors():
            note_ends(worker, consumer)
        with worker.tolerating_errors():
            worker.note(history.SawLeader, consumer.leader())
        time.sleep(OBSERVE_EVERY_S)


def note_ends(worker: Worker, consumer: Consumer) -> int:
    """Returns the oldest offset."""
    began = time.monotonic()
    oldest, latest = consumer.ends()
    worker.note(history.SawEnds, began, oldest, latest)
    return oldest


def main() -> None:
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(name)s %(message)s")
    worker = Worker(Client(**json.loads(sys.argv[1])), sys.argv[2])
    roles = {
        "producer": produce,
        "burst": burst,
        "reader": read,
        "member": lambda one: Member(one).run(),
        "observer": observe,
    }
    status = 0
    try:
        roles[worker.client.role](worker)
    except Exception:
        logging.exception("the client has crashed")
        status = 1
    worker.flush()
    # The libraries' destructors would wait for brokers.
    os._exit(status)


if __name__ == "__main__":
    main()
