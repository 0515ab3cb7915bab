"""Tells the CPU time of the scene from that of the product, since both share the cores."""

import os
from collections import Counter
from pathlib import Path

PRODUCT = "nodes, gateways and commands"
SCENE = "the scene itself"


def seconds() -> Counter[str]:
    """What all processes of the sandbox have used so far."""
    ticks: Counter[str] = Counter()
    own_name = Path("/proc/self/comm").read_text().strip()
    for file in Path("/proc").glob("[0-9]*/stat"):
        try:
            name, _, rest = file.read_text().partition("(")[2].rpartition(")")
        except OSError:
            continue
        user, system, ended_user, ended_system = map(int, rest.split()[11:15])
        ticks[SCENE if name in (own_name, "prometheus") else PRODUCT] += user + system
        # Nearly all children that have ended are nodes and commands.
        ticks[PRODUCT] += ended_user + ended_system
    return Counter({name: count // os.sysconf("SC_CLK_TCK") for name, count in ticks.items()})
