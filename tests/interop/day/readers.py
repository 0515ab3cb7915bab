"""The applications that follow the order: named consumers and replicas."""

import asyncio
import json
import socket
import sys
import time
import zlib
from typing import Any
from urllib.parse import quote

from .history import Checkpoint, Cut, Failure, Place, Reading, Sighting
from .records import Record
from .web import Connection, Endpoint

# A reader takes what has arrived this often. Waking a hundred readers for each decree would cost a core.
POLL_S = 0.1
SO_RCVBUFFORCE = 33
BUFFER = memoryview(bytearray(1 << 20))
OPERATION = b'{"cursor":"'
FIRST_DETAIL = b',"ends_batch":'
VALUE = b',"operation_base64":"'
OPERATIONS_PER_DIGEST = 100


class CutOff(Exception):
    pass


class Stream:
    """`GET /order`. With HTTP/1.0, the gateway sends the lines without the frames of chunks."""

    def __init__(self, gateway: Endpoint, query: str, buffer_bytes: int | None) -> None:
        self._socket = socket.socket()
        if buffer_bytes:
            self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, buffer_bytes)
        self._socket.connect((gateway.host, gateway.port))
        self._socket.sendall(gateway.head(f"GET /order?{query} HTTP/1.0"))
        self._socket.setblocking(False)
        self._has_head = False
        self._rest = b""
        self.is_drained = True

    def lines(self, bytes_max: int) -> bytes:
        """The whole lines that have arrived."""
        try:
            count = self._socket.recv_into(BUFFER, bytes_max)
        except BlockingIOError:
            self.is_drained = True
            return b""
        if not count:
            raise CutOff(f"the stream ended after {self._rest[-200:]!r}")
        self.is_drained = count < bytes_max
        data = self._rest + BUFFER[:count]
        if not self._has_head:
            head, separator, body = data.partition(b"\r\n\r\n")
            if not separator:
                self._rest = data
                return b""
            if head[9:12] != b"200":
                raise CutOff(f"status {head[9:12].decode()}: {body[:300]!r}")
            self._has_head = True
            data = body
        end = data.rfind(b"\n") + 1
        self._rest = data[end:]
        return data[:end]

    def close(self) -> None:
        self._socket.close()


class Consumer:
    """Reads every byte, but parses only the last cursor. The judge compares a checksum of the rest."""

    # Without a large buffer, the pauses between polls would limit the rate.
    buffer_bytes: int | None = 4 << 20

    def __init__(self, organisation: str, name: str, gateway: Endpoint, cursor: str) -> None:
        self.reading = Reading(f"{name} of {organisation}", Place.of(cursor), organisation)
        self.cursor = cursor
        self._organisation = organisation
        self._gateway = gateway
        self._path = f"/order/consumers/{quote(name, safe='')}"
        self._connection = Connection(gateway)
        self._crc = 0

    @property
    def progress(self) -> int:
        """Its place as one number, which `place_of` reads."""
        place = Place.of(self.cursor)
        return place.decree << 32 | place.position

    async def follow(self) -> None:
        """Resumes after a cut-off, so that the judge still sees the rest of the order."""
        while True:
            opened = time.monotonic()
            try:
                stream = Stream(self._gateway, self._query(), self.buffer_bytes)
                try:
                    await self._read(stream)
                finally:
                    stream.close()
            except (CutOff, OSError) as error:
                self.reading.cut_offs.append(Cut(time.monotonic(), str(error), opened))
                await asyncio.sleep(1)

    async def commit_each_second(self, phase_s: float) -> None:
        due = time.monotonic() + phase_s
        while True:
            await asyncio.sleep(max(0, due - time.monotonic()))
            due = max(due + 1, time.monotonic())
            self.checkpoint()
            sent = time.monotonic()
            answer = await self._connection.ask("PUT", self._path, json.dumps(self._commit()).encode())
            if answer.status == 200:
                self.reading.commits += 1
            else:
                self.reading.failures.append(
                    Failure(time.monotonic(), self._organisation, "commit", answer.status, answer.reason, answer.text, sent)
                )

    def checkpoint(self) -> None:
        if (place := Place.of(self.cursor)) != self.reading.start:
            self.reading.checkpoints.append(Checkpoint(place, self._crc))

    def _query(self) -> str:
        return f"from={self.cursor}"

    async def _read(self, stream: Stream) -> None:
        while True:
            self._take(stream.lines(len(BUFFER)))
            await asyncio.sleep(POLL_S if stream.is_drained else 0)

    def _take(self, lines: bytes) -> None:
        if not lines:
            return
        last = lines.rfind(b"\n", 0, -1) + 1
        if not lines.startswith(OPERATION, last):
            raise CutOff(lines[last : last + 300].decode().strip())
        self._apply(lines)
        start = last + len(OPERATION)
        self.cursor = lines[start : lines.index(b'"', start)].decode()

    def _apply(self, lines: bytes) -> None:
        self._crc = zlib.crc32(lines, self._crc)

    def _commit(self) -> dict[str, str]:
        return {"cursor": self.cursor}


class Parser(Consumer):
    """Decodes each operation, with its details."""

    def checkpoint(self) -> None:
        """Its sightings say more."""

    def _query(self) -> str:
        return f"from={self.cursor}&details=1"

    def _apply(self, lines: bytes) -> None:
        for line in lines.splitlines(keepends=True):
            try:
                fields = json.loads(line)
            except ValueError:
                raise CutOff(f"a malformed line: {line[:100]!r}") from None
            # Consumers get the same line without its details.
            self._crc = zlib.crc32(line[: line.index(FIRST_DETAIL)], self._crc)
            self._crc = zlib.crc32(memoryview(line)[line.index(VALUE) :], self._crc)
            self.reading.sightings.append(sighting(fields, self._crc))
            self.cursor = fields["cursor"]
            self._on_operation()

    def _on_operation(self) -> None:
        """The cursor and the checksum now cover one more operation."""


class Replica(Parser):
    """Reports a digest at the same operations as its peers, as docs/consumers.md says."""

    def __init__(self, organisation: str, name: str, gateway: Endpoint, cursor: str) -> None:
        super().__init__(organisation, name, gateway, cursor)
        self._report = {"cursor": cursor}

    def _on_operation(self) -> None:
        # It keeps the cursor's own text, because those before a restore name the old cluster.
        if len(self.reading.sightings) % OPERATIONS_PER_DIGEST == 0:
            self._report = {"cursor": self.cursor, "digest": f"{self._crc:08x}"}

    def _commit(self) -> dict[str, str]:
        return self._report


class SlowConsumer(Parser):
    """Begins at an offset. Reads about as much as five small operations a second, and later as fast as it can."""

    SLOW_S = 45
    SIP_BYTES = 400
    SIP_S = 0.2
    buffer_bytes = None

    def __init__(self, organisation: str, name: str, gateway: Endpoint, cursor: str, offset: int, slow_until: float) -> None:
        super().__init__(organisation, name, gateway, cursor)
        self.reading.is_whole = False
        self._offset = offset
        self._slow_until = slow_until

    def _query(self) -> str:
        return super()._query() if self.reading.sightings else f"from=offset:{self._offset}&details=1"

    async def _read(self, stream: Stream) -> None:
        while time.monotonic() < self._slow_until:
            self._take(stream.lines(self.SIP_BYTES))
            await asyncio.sleep(self.SIP_S)
        while True:
            self._take(stream.lines(len(BUFFER)))
            await asyncio.sleep(0.002 if stream.is_drained else 0)


def place_of(progress: int) -> Place:
    return Place(*divmod(progress, 1 << 32))


def sighting(fields: dict[str, Any], stream_crc: int) -> Sighting:
    place = Place(fields["decree"], fields["index"])
    offset = int(fields["offset"]) if "offset" in fields else None
    return Sighting(place, sys.intern(fields["client"]), Record.parse(fields).content(), fields["time_ns"], stream_crc, offset)
