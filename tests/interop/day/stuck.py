"""A consumer that knows only offsets, and is stuck most of the time."""

import asyncio
import json
import time

from .history import Append, Backlog, Failure, Place, Reading
from .readers import sighting
from .writers import Caller

NAME = "stuck"
STUCK_S = 5
PAGE_OPERATIONS = 3
RECENT_APPENDS = 200


async def stuck_consumer(caller: Caller) -> None:
    """Commits an offset within a new batch, and waits. It then looks up its lag, and reads from that offset."""
    ledger = caller.ledger
    place = Place(0, 0)
    while not ledger.is_closing:
        batch = _batch_after(ledger.history.appends[-RECENT_APPENDS:], place)
        if not batch or not batch.place or not batch.offsets:
            await asyncio.sleep(1)
            continue
        middle = len(batch.contents) // 2
        place, offset = Place(batch.place.decree, batch.place.position + middle), batch.offsets[0] + middle
        commit = json.dumps({"cursor": f"offset:{offset}"}).encode()
        if await caller.call("commit of an offset", "PUT", f"/order/consumers/{NAME}", commit):
            await asyncio.sleep(STUCK_S)
            await _look_up_the_lag(caller, place)
            await _read_from(caller, place, offset)


def _batch_after(appends: list[Append], place: Place) -> Append | None:
    batches = (one for one in reversed(appends) if one.offsets and len(one.contents) > 1 and not one.is_repeat)
    return next((one for one in batches if one.place and one.place > place), None)


async def _look_up_the_lag(caller: Caller, needed: Place) -> None:
    acknowledged = caller.ledger.newest
    if answer := await caller.call("list", "GET", "/order/consumers"):
        [listed] = (one for one in answer.json()["consumers"] if one["name"] == NAME)
        offset = None if listed["offset"] is None else int(listed["offset"])
        caller.ledger.history.backlogs.append(Backlog(time.monotonic(), needed, acknowledged, offset, listed["lag_operations"]))


async def _read_from(caller: Caller, place: Place, offset: int) -> None:
    history, name = caller.ledger.history, caller.organisation
    sent = time.monotonic()
    if answer := await caller.call("page", "GET", f"/order/page?from=offset:{offset}&limit={PAGE_OPERATIONS}&details=1"):
        page = answer.json()
        if error := page.get("error"):
            history.failures.append(
                Failure(time.monotonic(), name, "page", error["status"], error.get("reason", ""), error["error"], sent)
            )
        if page["operations"] or not error:
            sightings = [sighting(fields, 0) for fields in page["operations"]]
            before = Place(place.decree, place.position - 1)
            history.readings.append(Reading(f"the page from offset {offset}", before, name, False, sightings))
