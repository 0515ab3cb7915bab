"""What the operators did at a moment of a history."""

from .history import History, Interruption, Kind


def event_at(history: History, at: float) -> Kind | None:
    return next((event.kind for event in history.events if event.began <= at <= event.ended), None)


def when(history: History, at: float) -> str:
    kind = event_at(history, at)
    return f"at {at - history.began:.0f} s ({kind.value if kind else 'no event'})"


def interruptions(history: History, organisation: str, first: float, last: float) -> list[Interruption]:
    """Those that overlap this time."""
    first = min(first, last)
    return [one for one in history.interruptions if one.organisation == organisation and one.began <= last and first <= one.ended]
