"""A log that shows who was behind, and which link was full. The judge does not read it."""

import time
from collections.abc import Sequence
from pathlib import Path

HEADING = "time, seconds | newest decree | decrees behind: nodes | readers | idle CPU | MB/s in/out: nodes, then gateways"


class Timeline:
    def __init__(self, file: Path) -> None:
        self._file = file
        self._began = time.monotonic()
        self._at = self._began
        self._ticks = _cpu_ticks()
        self._bytes = _link_bytes()
        file.write_text(HEADING + "\n")

    def add(self, newest: int, nodes: Sequence[int], readers: Sequence[int]) -> None:
        now = time.monotonic()
        ticks = _cpu_ticks()
        counts = _link_bytes()
        idle = (ticks[3] - self._ticks[3]) / max(1, sum(ticks) - sum(self._ticks))
        rates = [f"{(new - old) / (now - self._at) / 1e6:.1f}" for new, old in zip(counts, self._bytes, strict=True)]
        columns = [
            f"{time.strftime('%H:%M:%S', time.gmtime())} {now - self._began:4.0f}",
            f"{newest:6}",
            *(" ".join(f"{max(0, newest - decree):4}" for decree in decrees) for decrees in (nodes, readers)),
            f"{idle:4.0%}",
            " ".join(f"{rates[k]}/{rates[k + 1]}" for k in range(0, len(rates), 2)),
        ]
        with open(self._file, "a") as log:
            print(*columns, sep=" | ", file=log)
        self._at = now
        self._ticks = ticks
        self._bytes = counts


def _cpu_ticks() -> list[int]:
    return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]


def _link_bytes() -> list[int]:
    """What the router has sent to each machine, and what it has received from it."""
    rows = sorted(
        line.replace(":", " ").split() for line in Path("/proc/net/dev").read_text().splitlines() if "public" in line
    )
    return [int(row[column]) for row in rows for column in (9, 1)]
