"""The applications that append: light producers, and jobs that import in bulk."""

import asyncio
import itertools
import math
import random
import time
import zlib
from base64 import b64decode, urlsafe_b64encode
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from urllib.parse import quote

from .history import (
    STARVED_S,
    Append,
    Content,
    Failure,
    History,
    Incident,
    Opening,
    Place,
)
from .payloads import Payloads, with_attributes
from .records import Record
from .web import Answer, Connection, Endpoint

LIGHT_PRODUCERS = 5
LIGHT_APPENDS_PER_S = 4
# The mean of `Payloads.light` is about 660 bytes.
LIGHT_BYTES_PER_S = LIGHT_PRODUCERS * LIGHT_APPENDS_PER_S * 660
RETRIED = {0, 408, 502, 503, 504}
RETRY_PAUSE_S = 0.25
# The light producers below this number send bare operations.
FIRST_WITH_RECORDS = 2
# The import sends at most one in so many batches through its named producer, and opens that name again this often.
MARKED_EVERY = 4
REOPEN_S = 5


class Ledger:
    """What all writers of a scene share."""

    def __init__(self, history: History, payloads: Payloads) -> None:
        self.history = history
        self.payloads = payloads
        self.newest = Place(0, 0)
        # When each newest decree was acknowledged.
        self.progress: deque[tuple[float, int]] = deque(maxlen=10_000)
        self.is_closing = False
        # False while the protocol version is below 5.
        self.has_records = True
        # The applications of these organisations have stopped.
        self.dismissed: set[str] = set()
        # Kafka producers have replaced the light producers with these names.
        self.retired: set[str] = set()
        # The offset and the place of each operation that was the newest one.
        self._landmarks: list[tuple[int, Place]] = []

    def acknowledge(self, append: Append, first: Place) -> None:
        append.place = first
        append.acknowledged = time.monotonic()
        last = Place(first.decree, first.position + len(append.contents) - 1)
        if last.decree > self.newest.decree:
            self.progress.append((time.monotonic(), last.decree))
        if last > self.newest and append.offsets:
            self._landmarks.append((append.offsets[1], last))
        self.newest = max(self.newest, last)

    def place_before(self, offset: int) -> Place:
        """How far a reader with this next offset has come at least."""
        count = bisect_left(self._landmarks, offset, key=lambda landmark: landmark[0])
        return self._landmarks[count - 1][1] if count else Place(0, 0)

    def is_over_for(self, organisation: str) -> bool:
        return self.is_closing or organisation in self.dismissed

    def newest_decree_before(self, moment: float) -> int:
        return next((decree for at, decree in reversed(self.progress) if at <= moment), 0)

    def bytes_between(self, after_decree: int, last_decree: int) -> int:
        """The size of the operations that were acknowledged in these decrees."""
        appends = (one for one in self.history.appends if not one.is_repeat)
        return sum(one.size for one in appends if one.place and after_decree < one.place.decree <= last_decree)


class Caller:
    """An application with one gateway. It retries as docs/answers.md says, and records each failure."""

    def __init__(self, ledger: Ledger, organisation: str, gateway: Endpoint) -> None:
        self.ledger = ledger
        self.organisation = organisation
        self._gateway = gateway
        self._idle: list[Connection] = []
        self.last_failure: Failure | None = None

    async def call(
        self, request: str, method: str, path: str, body: bytes = b"", append: Append | None = None
    ) -> Answer | None:
        """The answer with status 200, or None if the caller has given up."""
        history = self.ledger.history
        began = time.monotonic()
        connection = self._idle.pop() if self._idle else Connection(self._gateway)
        try:
            while True:
                if append:
                    append.attempts += 1
                sent = time.monotonic()
                answer = await connection.ask(method, path, body, append.key if append else None)
                if answer.status == 200:
                    history.successes[request] += 1
                    return answer
                now = time.monotonic()
                failure = Failure(now, self.organisation, request, answer.status, answer.reason, answer.text, sent)
                history.failures.append(failure)
                self.last_failure = failure
                if not self._may_retry(failure):
                    return None
                if now > max([began, *(one.ended for one in history.standstills)]) + STARVED_S:
                    history.starvations.append(
                        Incident(now, f"{request} of {self.organisation} had no success for {STARVED_S} s: {answer.text}")
                    )
                    return None
                await asyncio.sleep(RETRY_PAUSE_S)
        finally:
            self._idle.append(connection)

    async def append(self, append: Append, path: str, body: bytes) -> bool:
        if not append.attempts:
            append.needs_offsets = self.ledger.has_records
            self.ledger.history.appends.append(append)
        answer = await self.call("repeat" if append.is_repeat else "append", "POST", path, body, append)
        if answer:
            fields = answer.json()
            append.was_called_repeat = fields["repeat"]
            first, last = (fields.get(name, fields.get("offset")) for name in ("first_offset", "last_offset"))
            append.offsets = None if first is None else (int(first), int(last))
            self.ledger.acknowledge(append, Place.of(fields.get("first") or fields["cursor"]))
        return answer is not None

    async def append_with_key(self, writer: str, key: str, operation: bytes, due: float, is_repeat: bool = False) -> bool:
        append = Append(self.organisation, writer, [Content.of(operation)], due, key=key, is_repeat=is_repeat)
        return await self.append(append, "/order", operation)

    async def append_batch(
        self, writer: str, key: str, records: list[Record], is_repeat: bool = False, due: float | None = None
    ) -> bool:
        contents = [record.content() for record in records]
        append = Append(self.organisation, writer, contents, due or time.monotonic(), key=key, is_repeat=is_repeat)
        return await self.append(append, "/order/batch", _lines(records))

    def close(self) -> None:
        for connection in self._idle:
            connection.close()

    def _may_retry(self, failure: Failure) -> bool:
        """A gateway whose keys are replaced refuses calls until it restarts."""
        if self.organisation in self.ledger.dismissed:
            return False
        return failure.status in RETRIED or any(
            failure.names_revocation and one.organisation == self.organisation and failure.sent <= one.ended
            for one in self.ledger.history.interruptions
        )


class NamedProducer:
    def __init__(self, caller: Caller, name: str) -> None:
        self.name = name
        self._caller = caller
        self._path = f"/order/producers/{quote(name, safe='')}"
        self._generation = ""
        self._sequence = 0

    async def open(self) -> bool:
        if not (answer := await self._caller.call("open", "POST", self._path)):
            return False
        opened = answer.json()
        self._generation = opened["generation"]
        mark = b64decode(opened["mark_base64"]) if "mark_base64" in opened else None
        opening = Opening(time.monotonic(), self._caller.organisation, self.name, opened["next"], mark)
        self._caller.ledger.history.openings.append(opening)
        return True

    async def append(self, operation: bytes, due: float) -> bool:
        """After False, the sequence is in doubt."""
        return await self._append("append", operation, [Content.of(operation)], due, None)

    async def append_batch(self, records: list[Record], due: float, mark: bytes | None = None) -> bool:
        return await self._append("batch", _lines(records), [record.content() for record in records], due, mark)

    async def _append(self, route: str, body: bytes, contents: list[Content], due: float, mark: bytes | None) -> bool:
        append = Append(self._caller.organisation, self.name, contents, due, sequence=self._sequence, mark=mark)
        self._sequence += len(contents)
        if await self._send(append, route, body):
            return True
        failure = self._caller.last_failure
        is_restored = failure and failure.reason == "fenced" and self._caller.ledger.history.standstills
        return bool(is_restored) and await self._resume(append, route, body)

    async def _send(self, append: Append, route: str, body: bytes) -> bool:
        path = f"{self._path}/{route}?generation={self._generation}&sequence={append.sequence}"
        if append.mark:
            path += f"&mark_base64={urlsafe_b64encode(append.mark).decode()}"
        return await self._caller.append(append, path, body)

    async def _resume(self, append: Append, route: str, body: bytes) -> bool:
        """docs/producers.md, "After a restore". If `next` is lower than it may be, the append is refused."""
        if not await self.open() or not (state := await self._caller.call("inspect", "GET", self._path)):
            return False
        if state.json()["next"] != self._sequence:
            return await self._send(append, route, body)
        # The state of a name has the cursor of its last operation, and no offset.
        last = Place.of(state.json()["cursor"])
        append.needs_offsets = False
        self._caller.ledger.acknowledge(append, Place(last.decree, last.position - len(append.contents) + 1))
        return True


async def sleep_until(due: float) -> None:
    await asyncio.sleep(max(0, due - time.monotonic()))


def light_name(organisation: str, number: int) -> str:
    return f"{organisation}/light-{number}"


def light_events(writer: str, draw: random.Random, thinning: int) -> Iterator[tuple[str, float]]:
    """The name of each event, and when it is due."""
    due = time.monotonic()
    for count in itertools.count():
        due += draw.uniform(0.5, 1.5) * thinning / LIGHT_APPENDS_PER_S
        yield f"{writer}/{count}", due


async def light_producer(caller: Caller, number: int, thinning: int = 1) -> None:
    """Sends one event at a time. Even numbers are named producers, and odd ones use idempotency keys."""
    ledger = caller.ledger
    name = light_name(caller.organisation, number)
    draw = ledger.payloads.generator(name)
    producer = NamedProducer(caller, name)
    has_keys = number % 2 == 1
    if not has_keys and not await producer.open():
        return
    for key, due in light_events(name, draw, thinning):
        await sleep_until(due)
        if ledger.is_over_for(caller.organisation) or name in ledger.retired:
            return
        event = ledger.payloads.light(key, draw)
        has_attributes = ledger.has_records and number >= FIRST_WITH_RECORDS
        records = [with_attributes(key, event, draw)] if has_attributes else []
        if has_keys and records:
            await caller.append_batch(name, key, records, due=due)
        elif has_keys:
            await caller.append_with_key(name, key, event, due)
        elif not await (producer.append_batch(records, due) if records else producer.append(event, due)):
            return


class Import:
    """A job that appends batches with idempotency keys, and some with a name and marks. Its depth may change."""

    def __init__(self, caller: Caller, producer: NamedProducer, bytes_per_s: float, in_flight_max: int) -> None:
        self.bytes_per_s = bytes_per_s
        self.in_flight_max = in_flight_max
        self.acknowledged_keys: list[str] = []
        self._caller = caller
        self._name = f"{caller.organisation}/import"
        self._producer = producer
        self._opened = -math.inf
        self._is_not_repeating = asyncio.Event()
        self._is_not_repeating.set()

    async def run(self) -> None:
        await self._send((f"{self._name}/{count}" for count in itertools.count()), self.bytes_per_s, is_repeat=False)

    async def repeat(self, keys: Iterable[str], bytes_per_s: float) -> None:
        """New batches wait meanwhile, so the client appends little beside its repeats."""
        self._is_not_repeating.clear()
        try:
            await self._send(keys, bytes_per_s, is_repeat=True)
        finally:
            self._is_not_repeating.set()

    async def _send(self, keys: Iterable[str], bytes_per_s: float, is_repeat: bool) -> None:
        in_flight: set[asyncio.Task[None]] = set()
        marked: asyncio.Task[None] | None = None
        due = time.monotonic()
        async with asyncio.TaskGroup() as group:
            for count, key in enumerate(keys):
                await sleep_until(due)
                if not is_repeat:
                    await self._is_not_repeating.wait()
                while len(in_flight) >= self.in_flight_max:
                    _, in_flight = await asyncio.wait(in_flight, return_when=asyncio.FIRST_COMPLETED)
                if self._caller.ledger.is_closing:
                    return
                records = self._caller.ledger.payloads.batch(key, self._caller.ledger.has_records)
                # After a pause, the job makes up for at most a second. More would be a burst.
                due = max(due, time.monotonic() - 1) + sum(record.size for record in records) / bytes_per_s
                if not is_repeat and count % MARKED_EVERY == 0 and (not marked or marked.done()):
                    in_flight.add(marked := group.create_task(self._send_marked(key, records)))
                else:
                    in_flight.add(group.create_task(self._send_one(key, records, is_repeat)))

    async def _send_one(self, key: str, records: list[Record], is_repeat: bool) -> None:
        if await self._caller.append_batch(self._name, key, records, is_repeat) and not is_repeat:
            self.acknowledged_keys.append(key)

    async def _send_marked(self, source: str, records: list[Record]) -> None:
        """The mark has the position in the source and a digest. Each opening must return the last one."""
        if time.monotonic() > self._opened + REOPEN_S:
            if not await self._producer.open():
                return
            self._opened = time.monotonic()
        mark = source.encode() + zlib.crc32(records[-1].value or b"").to_bytes(4)
        await self._producer.append_batch(records, time.monotonic(), mark if self._caller.ledger.has_records else None)


def _lines(records: list[Record]) -> bytes:
    return b"".join(record.line() for record in records)
