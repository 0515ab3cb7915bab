"""The ordinary day: the steady load, and one event after another."""

import asyncio
import time
from collections.abc import Sequence

from .events import Events
from .history import Event, History, Kind
from .kafka_users import check_that_kafka_was_watched
from .organisations import IMPORTER, open_for_business
from .processes import Mishap
from .stage import Setting, Stage
from .stuck import stuck_consumer
from .watch import PERIOD_S

SHARE_OF_PEAK = 0.4
IMPORT_IN_FLIGHT_MAX = 8
QUIET_S = 5


async def play(setting: Setting, peak: float, seconds: float, kinds: Sequence[Kind]) -> History:
    """Plays each event at least once, and begins no further one after `seconds`."""
    stage = Stage(setting, "day")
    rate = SHARE_OF_PEAK * peak
    print(f"rate: {rate / 1e6:.2f} MB/s")

    async def scene() -> None:
        events = Events(stage, await open_for_business(stage, rate, IMPORT_IN_FLIGHT_MAX), peak, rate)
        history = stage.history
        stage.write(stuck_consumer(stage.caller(IMPORTER, stage.cluster.gateways[IMPORTER][0])))
        await asyncio.sleep(QUIET_S)
        while len(history.events) < len(kinds) or time.monotonic() < history.began + seconds:
            kind = kinds[len(history.events) % len(kinds)]
            began = time.monotonic()
            stage.processes.note(f"{began - history.began:.0f} s: {kind.value}")
            try:
                await events.all[kind]()
                # The watch must see the event's last change of the leader before the event ends.
                await asyncio.sleep(PERIOD_S)
            finally:
                history.events.append(Event(kind, began, time.monotonic()))
            await asyncio.sleep(QUIET_S)
        await stage.end()
        check_that_kafka_was_watched(stage)
        if not history.backlogs or not any(one.mark for one in history.openings):
            raise Mishap("the scene has seen no lag of the stuck consumer, or no mark of the import")

    return await stage.play(scene)
