"""Plays a scene on real processes, and judges it. Needs root, iproute2 and Prometheus.
All scenes but `limits` also need the Python package confluent-kafka.

The exit status is 0 if the scene is right. Otherwise its logs are kept.
"""

import argparse
import asyncio
import gc
import random
import resource
import shutil
import sys
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

from . import events, judge, limits, network, ordinary, peak, report, sandbox
from .cluster import EVERYBODY, MACHINES_PER_ORGANISATION, ORGANISATIONS
from .history import History, Kind
from .kafka_settings import LIBRARY
from .organisations import ALL_LIGHT_BYTES_PER_S
from .processes import Mishap
from .stage import Setting

DEFAULT_SECONDS = {"links": 1800, "loopback": 1800, "limits": 300, "members": 0}
EVENTS = {kind.name.lower(): kind for kind in events.ORDINARY}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m day", description=__doc__)
    add = parser.add_argument
    add(
        "scene",
        choices=DEFAULT_SECONDS,
        help="the day on links of 10 ms and 50 Mbit/s, the day on loopback, a client at every limit, "
        "or members that change their keys, join, are expelled and restore",
    )
    add("--program", default="twostep", help="the program to test [default: twostep in PATH]")
    add(
        "--formed-by",
        metavar="PROGRAM",
        help="in the scene members: this program of release 0.4.0 forms the cluster, and runs it until an upgrade",
    )
    add("--seconds", type=int, help="how long to play; each event happens at least once [default: 1800; limits: 300]")
    add(
        "--seed",
        type=int,
        default=random.randrange(10**6),
        help="draws the operations and the nodes that stop, but not the timing",
    )
    add(
        "--rate",
        type=float,
        metavar="MB/S",
        help="append at this rate, and take it for 40 %% of the peak [default: measure the peak]",
    )
    add("--events", nargs="+", choices=EVENTS, help="play only these events")
    add(
        "--thin",
        type=int,
        choices=range(1, 26),
        default=1,
        metavar="N",
        help="to debug on a busy machine: divide the consumers and the light appends by N",
    )
    add("--keep-logs", action="store_true", help="keep the logs even if the scene is right")
    options = parser.parse_args()
    for program in options.program, options.formed_by, "prometheus", "ip", "tc":
        if program is not None and not shutil.which(program):
            parser.error(f"there is no program {program}")
    if options.scene != "limits" and not find_spec(LIBRARY):
        parser.error(f"{sys.executable} lacks confluent-kafka; use a venv with the release in kafka_clients/requirements.txt")
    if options.scene == "members" and (options.seconds is not None or options.events):
        parser.error("the scene members plays its own events once, so it takes neither --seconds nor --events")
    if options.scene != "members" and options.formed_by:
        parser.error("--formed-by needs the scene members")
    if options.seconds is not None and options.seconds < 1:
        parser.error("--seconds must be at least 1")
    if options.rate is not None:
        if not options.rate * 1e6 > ALL_LIGHT_BYTES_PER_S:
            parser.error(f"--rate must exceed that of the light producers, {ALL_LIGHT_BYTES_PER_S / 1e6} MB/s")
        if options.scene == "links" and options.rate * 1e6 >= network.LINK_BYTES_PER_S:
            parser.error(f"--rate must be below that of the links, {network.LINK_BYTES_PER_S / 1e6} MB/s")
    return options


async def play(options: argparse.Namespace, setting: Setting) -> History:
    seconds = options.seconds or DEFAULT_SECONDS[options.scene]
    if options.scene == "limits":
        return await limits.play(setting, seconds)
    highest = options.rate * 1e6 / ordinary.SHARE_OF_PEAK if options.rate else await peak.measure(replace(setting, founder=None))
    if ordinary.SHARE_OF_PEAK * highest <= ALL_LIGHT_BYTES_PER_S:
        raise Mishap("the light producers alone need more than 40 % of the peak")
    kinds = [EVENTS[name] for name in options.events or EVENTS]
    if options.scene == "members":
        kinds = [Kind.UPGRADE, *events.OF_MEMBERS] if setting.founder else events.OF_MEMBERS
    return await ordinary.play(setting, highest, seconds, kinds)


def located(program: str) -> Path:
    return Path(shutil.which(program) or program).resolve()


def main() -> int:
    options = parse()
    directory = sandbox.enter(options.keep_logs)
    print(
        f"scene {options.scene}, seed {options.seed}" + (f", thinned by {options.thin}" if options.thin > 1 else ""),
        flush=True,
    )
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # A full collection of the history would pause the light producers, and count as their latency.
    gc.set_threshold(10_000, 10, 1 << 30)
    count = MACHINES_PER_ORGANISATION * len(EVERYBODY if options.scene == "members" else ORGANISATIONS)
    machines = network.links(count) if options.scene == "links" else network.loopback(count)
    founder = located(options.formed_by) if options.formed_by else None
    setting = Setting(located(options.program), machines, directory, options.seed, options.thin, founder)
    try:
        history = asyncio.run(play(options, setting))
    except Mishap as mishap:
        print(f"the peak could not be measured: {mishap}\nWRONG")
        return 1
    findings = judge.findings(history)
    print(*report.figures(history), *report.verdict(findings), sep="\n")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
