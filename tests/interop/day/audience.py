"""Runs readers in a process of their own, so that their work does not delay the light producers."""

import asyncio
import gc
import multiprocessing
import pickle
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .history import Place, Reading
from .processes import Mishap, eventually
from .readers import POLL_S, Consumer

CONTEXT = multiprocessing.get_context("spawn")


class Audience:
    def __init__(self, file: Path, readers: Sequence[Consumer], committers: int | None = None) -> None:
        """All readers commit, or the first `committers`."""
        self._file = file
        self._slowest = CONTEXT.RawValue("q", 0)
        self._must_end = CONTEXT.RawValue("b", 0)
        arguments = (file, readers, committers, self._slowest, self._must_end)
        self._process = CONTEXT.Process(target=_main, args=arguments, daemon=True)
        self._process.start()

    @property
    def place(self) -> Place:
        """How far the slowest reader has come."""
        return Place(*divmod(self._slowest.value, 1 << 32))

    def check(self) -> None:
        if self._process.exitcode:
            raise Mishap(f"the process of {self._file.name} ended with {self._process.exitcode}")

    async def finish(self) -> list[Reading]:
        self._must_end.value = 1

        async def has_ended() -> bool:
            return not self._process.is_alive()

        await eventually(f"{self._file.name} ends", has_ended)
        self.check()
        readings: list[Reading] = pickle.loads(self._file.read_bytes())
        self._file.unlink()
        return readings

    def kill(self) -> None:
        self._process.kill()
        self._process.join()


def _main(file: Path, readers: Sequence[Consumer], committers: int | None, slowest: Any, must_end: Any) -> None:
    # The records have no cycles, and a collection would pause the readers.
    gc.disable()

    def has_ended() -> bool:
        place = min(Place.of(reader.cursor) for reader in readers)
        slowest.value = place.decree << 32 | place.position
        return bool(must_end.value)

    asyncio.run(_read(readers, readers[:committers], has_ended))
    for reader in readers:
        reader.checkpoint()
    file.write_bytes(pickle.dumps([reader.reading for reader in readers]))


async def _read(readers: Sequence[Consumer], committers: Sequence[Consumer], has_ended: Callable[[], bool]) -> None:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(reader.follow()) for reader in readers]
        tasks += [group.create_task(one.commit_each_second(k / len(committers))) for k, one in enumerate(committers)]
        while not has_ended():
            await asyncio.sleep(POLL_S)
        for task in tasks:
            task.cancel()
