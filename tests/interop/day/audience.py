"""Runs readers in a process of their own, so that their work does not delay the light producers."""

import asyncio
import gc
import multiprocessing
import pickle
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

from .history import Place
from .processes import Mishap, eventually
from .readers import POLL_S, Consumer

CONTEXT = multiprocessing.get_context("spawn")


class Reader[R](Protocol):
    @property
    def reading(self) -> R: ...

    @property
    def progress(self) -> int:
        """It rises as the reader reads."""

    async def follow(self) -> None: ...

    def checkpoint(self) -> None: ...


class Audience[R]:
    def __init__(
        self, file: Path, readers: Sequence[Reader[R]], committers: Sequence[Consumer], locate: Callable[[int], Place]
    ) -> None:
        """The process makes the commits of `committers`. `locate` turns a reader's progress into a place."""
        self._file = file
        self._locate = locate
        self._slowest = CONTEXT.RawValue("q", 0)
        self._must_end = CONTEXT.RawValue("b", 0)
        arguments = (file, readers, committers, self._slowest, self._must_end)
        self._process = CONTEXT.Process(target=_main, args=arguments, daemon=True)
        self._process.start()

    @property
    def place(self) -> Place:
        """How far the slowest reader has come."""
        return self._locate(self._slowest.value)

    def check(self) -> None:
        if self._process.exitcode:
            raise Mishap(f"the process of {self._file.name} ended with {self._process.exitcode}")

    async def finish(self) -> list[R]:
        self._must_end.value = 1

        async def has_ended() -> bool:
            return not self._process.is_alive()

        await eventually(f"{self._file.name} ends", has_ended)
        self.check()
        readings: list[R] = pickle.loads(self._file.read_bytes())
        self._file.unlink()
        return readings

    def kill(self) -> None:
        self._process.kill()
        self._process.join()


def _main(file: Path, readers: Sequence[Reader[object]], committers: Sequence[Consumer], slowest: Any, must_end: Any) -> None:
    # The records have no cycles, and a collection would pause the readers.
    gc.disable()

    def has_ended() -> bool:
        slowest.value = min(reader.progress for reader in readers)
        return bool(must_end.value)

    asyncio.run(_read(readers, committers, has_ended))
    for reader in readers:
        reader.checkpoint()
    file.write_bytes(pickle.dumps([reader.reading for reader in readers]))


async def _read(readers: Sequence[Reader[object]], committers: Sequence[Consumer], has_ended: Callable[[], bool]) -> None:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(reader.follow()) for reader in readers]
        tasks += [group.create_task(one.commit_each_second(k / len(committers))) for k, one in enumerate(committers)]
        while not has_ended():
            await asyncio.sleep(POLL_S)
        for task in tasks:
            task.cancel()
