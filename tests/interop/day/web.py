"""A small HTTP client. That of the standard library would take several times the CPU from the nodes."""

import asyncio
import json
from typing import Any, NamedTuple

from support import PATIENCE_S


class Endpoint(NamedTuple):
    host: str
    port: int
    token: str = ""

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"

    def head(self, request: str, *headers: str) -> bytes:
        authorization = [f"Authorization: Bearer {self.token}"] if self.token else []
        return "\r\n".join([request, f"Host: {self}", *authorization, *headers, "", ""]).encode()


class Answer(NamedTuple):
    # 0 if the connection failed. The body then says how.
    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def reason(self) -> str:
        return self.json().get("reason", "") if self.body.startswith(b"{") else ""

    @property
    def text(self) -> str:
        return self.body[:300].decode(errors="replace").strip()


class Connection:
    """Carries one request at a time, and connects when it must."""

    # Servers close idle connections, and a request that meets such a close would count as failed.
    IDLE_S_MAX = 10

    def __init__(self, endpoint: Endpoint, timeout_s: float = PATIENCE_S) -> None:
        self._endpoint = endpoint
        self._timeout_s = timeout_s
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._used = 0.0

    async def ask(self, method: str, path: str, body: bytes = b"", key: str | None = None) -> Answer:
        headers = [f"Content-Length: {len(body)}", *([f"Idempotency-Key: {key}"] if key else [])]
        try:
            async with asyncio.timeout(self._timeout_s):
                return await self._exchange(self._endpoint.head(f"{method} {path} HTTP/1.1", *headers) + body)
        except (OSError, asyncio.IncompleteReadError) as error:
            self.close()
            return Answer(0, repr(error).encode())

    def close(self) -> None:
        if self._streams:
            self._streams[1].close()
        self._streams = None

    async def _exchange(self, request: bytes) -> Answer:
        now = asyncio.get_running_loop().time
        if not self._streams or self._streams[0].at_eof() or now() - self._used > self.IDLE_S_MAX:
            self.close()
            self._streams = await asyncio.open_connection(self._endpoint.host, self._endpoint.port)
        reader, writer = self._streams
        writer.write(request)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        if length := head.partition(b"content-length:")[2]:
            body = await reader.readexactly(int(length.partition(b"\r")[0]))
        elif b"transfer-encoding: chunked" in head:
            chunks = []
            while size := int(await reader.readuntil(b"\r\n"), 16):
                chunks.append((await reader.readexactly(size + 2))[:-2])
            await reader.readexactly(2)
            body = b"".join(chunks)
        else:
            body = await reader.read()
        self._used = now()
        if b"connection: close" in head:
            self.close()
        return Answer(int(head[9:12]), body)


async def ask(endpoint: Endpoint, method: str, path: str, body: bytes = b"", timeout_s: float = PATIENCE_S) -> Answer:
    """One request on a connection of its own."""
    connection = Connection(endpoint, timeout_s)
    try:
        return await connection.ask(method, path, body)
    finally:
        connection.close()
