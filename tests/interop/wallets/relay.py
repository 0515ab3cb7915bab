"""A link whose connections can be cut."""

import asyncio
from contextlib import suppress


class Relay:
    def __init__(self, host: str, port: int) -> None:
        self.target = (host, port)
        self.writers: set[asyncio.StreamWriter] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection(*self.target)
            await asyncio.gather(self.copy(reader, far_writer), self.copy(far_reader, writer))
        writer.close()

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.add(writer)
        with suppress(OSError):
            while data := await reader.read(1 << 18):
                writer.write(data)
                await writer.drain()
        self.writers.remove(writer)
        writer.close()

    def cut(self) -> bool:
        """Returns whether the link had a connection."""
        for writer in self.writers:
            writer.transport.abort()
        return bool(self.writers)
