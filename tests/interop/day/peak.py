"""Measures how much the scene of the ordinary day can carry, on a cluster of its own."""

import asyncio
import math
import time

from .organisations import open_for_business
from .processes import Mishap
from .stage import Setting, Stage

# The import runs as fast as it can, with this many batches in flight.
DEPTHS = (2, 4, 8, 16)
SETTLING_S = 2
STEP_S = 8


async def measure(setting: Setting) -> float:
    """The most bytes a second that were appended, and that reached even the slowest reader."""
    stage = Stage(setting, "peak")
    rates: list[float] = []

    async def scene() -> None:
        job = await open_for_business(stage, math.inf, DEPTHS[0])
        for job.in_flight_max in DEPTHS:
            await asyncio.sleep(SETTLING_S)
            rates.append(await _step(stage))
        stage.ledger.is_closing = True

    history = await stage.play(scene)
    stage.remove()
    if history.mishaps:
        raise Mishap(history.mishaps[0].text)
    steps = ", ".join(f"{rate / 1e6:.2f} with {depth}" for depth, rate in zip(DEPTHS, rates, strict=True))
    print(f"peak: {max(rates) / 1e6:.2f} MB/s ({steps} batches in flight)")
    return max(rates)


async def _step(stage: Stage) -> float:
    began = time.monotonic()
    appended = stage.ledger.newest.decree
    read = stage.slowest_reader().decree
    await asyncio.sleep(STEP_S)
    between = stage.ledger.bytes_between
    carried = min(between(appended, stage.ledger.newest.decree), between(read, stage.slowest_reader().decree))
    return carried / (time.monotonic() - began)
