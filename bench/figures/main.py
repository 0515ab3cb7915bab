"""Measures the tables alternately, and rewrites the pages after each round. `bench/measure` runs this."""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import chart
import cometbft
import components
import gateway
import kafka
import kafka_clients
import lasting
import loads
import neighbours
import ordering
import peers
import pieces
import replicas
import single_appends
import steps
import week
from tables import Rows, replace, table

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "bench/measurements.md"
# The heading of the first column, and what measures each row once.
TABLES: dict[str, tuple[str, Callable[[], Rows]]] = {
    "kafka": ("system, and load", kafka.figures),
    "kafka-clients": ("system, and load", kafka_clients.figures),
    "steps": ("mode, and delay one way", steps.figures),
    "appends": ("appends of one producer, up to a follower", loads.appends),
    "main": ("calls of the key-value store", loads.main),
    "loads": ("flags", loads.others),
    "modes": ("flags", loads.modes),
    "neighbours": ("load", neighbours.figures),
    "links": ("flags", peers.slow_links),
    "peers": ("system, and calls in flight", peers.on_loopback),
    "peers-links": ("system, and links", peers.on_slow_links),
    "order": ("what", ordering.figures),
    "appends-http": ("server, and connections", single_appends.figures),
    "replicas": ("each way", replicas.figures),
    "upkeep": ("what", lasting.figures),
    "week": ("what, and the size of the order", week.figures),
    "gateway": ("`redis-benchmark`", gateway.figures),
    "cometbft": ("application", cometbft.figures),
    "faults": ("what", loads.faults),
    "growth": ("state on disk", loads.growth),
    "cores": ("cores", loads.cores),
    "pieces": ("flags", pieces.on_loopback),
    "pieces-links": ("flags, and loss", pieces.on_links),
    "pieces-cores": ("options", pieces.with_all_cores),
    "components": ("what", components.figures),
}


def caption(runs: int) -> str:
    version = subprocess.check_output(["twostep", "--version"], text=True).split()[1]
    names = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    processor = re.sub(r"\((R|TM)\)| Processor", "", names[0]) if names else os.uname().machine
    return f"Median (least–most) of {runs} runs; twostep {version}; {len(os.sched_getaffinity(0))} cores of {processor}."


def write(name: str, runs: list[Rows]) -> None:
    text = f"{table(TABLES[name][0], runs)}\n\n{caption(len(runs))}"
    replace(PAGE, name, text)
    if name == "steps":
        replace(ROOT / "README.md", name, steps.summary(PAGE.read_text()))
    elif name == "kafka":
        replace(ROOT / "README.md", name, kafka.summary(PAGE.read_text()))
        (ROOT / "docs/kafka.svg").write_text(chart.beside_kafka(PAGE.read_text()))
    elif name == "peers":
        (ROOT / "docs/peers.svg").write_text(chart.beside_peers(PAGE.read_text()))


def measure(names: list[str], rounds: int) -> None:
    runs: dict[str, list[Rows]] = {name: [] for name in names}
    for number in range(rounds):
        for name, measured in runs.items():
            os.sync()
            measured.append(TABLES[name][1]())
            print(f"round {number + 1}, {name}: {measured[-1]}", file=sys.stderr, flush=True)
            write(name, measured)


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/measure", description="Run the benchmarks, and update the figures in the manual.")
    parser.add_argument("tables", nargs="*", metavar="TABLE", help=f"the tables to measure: {', '.join(TABLES)} (default: all)")
    parser.add_argument("--rounds", type=int, default=5, help="how many times to measure each figure; raise it on a busy machine (default: 5)")
    parser.add_argument("--check", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    names = args.tables or list(TABLES)
    if unknown := set(names) - TABLES.keys():
        parser.error(f"no table {min(unknown)}; there are {', '.join(TABLES)}")
    if args.rounds < 1:
        parser.error("--rounds: expected at least 1")
    if os.geteuid() != 0:
        parser.error("it needs root, for a network of its own")
    for program in "etcd", "nats-server":
        if any(name.startswith("peers") for name in names) and not shutil.which(program):
            parser.error(f"the tables of peers need {program} on the PATH; install it, or name other tables")
    if args.check:
        print(*names)
    else:
        # Idle brokers would take processor time from the other tables.
        with kafka.RUNNING:
            measure([name for name in names if name.startswith("kafka")], args.rounds)
        measure([name for name in names if not name.startswith("kafka")], args.rounds)


if __name__ == "__main__":
    main()
