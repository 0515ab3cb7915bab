"""Drives stock Kafka clients against twostep or Kafka, and judges guarantees 1 to 3.

Run it with a Python that has the packages of requirements.txt. A seed fixes the clients and the
faults, but not the timing. A wrong seed leaves its logs and `history.jsonl` in a temporary folder.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from pprint import pformat
from time import monotonic

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from kafka_judge import judge
from kafka_judge.log import Log
from kafka_judge.plan import ONLY_TWOSTEP, RESTORES, draw
from kafka_judge.play import play
from kafka_judge.processes import Processes
from kafka_judge.reached import situations
from kafka_judge.scenes import BY_NAME
from kafka_judge.stage import Stage
from kafka_judge.systems import Kafka, Twostep

MODULES = ["confluent_kafka", "kafka", "lz4", "snappy", "zstandard"]


@dataclass
class Report:
    seed: int
    seconds: float
    reached: dict[str, int]
    violations: dict[str, str]
    folder: Path | None


def main() -> int:
    options = parse_options()
    reports = []
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        try:
            for done in as_completed([pool.submit(run_seed, seed, options) for seed in options.seeds]):
                reports.append(done.result())
                show(reports[-1])
        finally:
            pool.shutdown(cancel_futures=True)
    summarise(reports, options.system)
    return int(any(report.violations for report in reports))


def run_seed(seed: int, options: argparse.Namespace) -> Report:
    # The seed's processes must end with it, also those that are frozen.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    began, is_twostep = monotonic(), options.system == "twostep"
    plan = draw(seed, is_twostep, options.scenes)
    folder = Path(tempfile.mkdtemp(prefix=f"kafka-judge-{options.system}-{seed}-"))
    processes = Processes(folder)
    stage = Stage(Twostep(processes, plan, options.program) if is_twostep else Kafka(processes, plan, options.jars))
    failures = play(stage, seed)
    log = Log(stage.history)
    violations = judge.violations(log) | failures
    is_kept = violations or options.keep
    if is_kept:
        (folder / "plan.txt").write_text(pformat(plan, width=120) + "\n")
        (folder / "history.jsonl").write_text(stage.history.transcript())
    else:
        shutil.rmtree(folder)
    return Report(seed, monotonic() - began, situations(log), violations, folder if is_kept else None)


def show(report: Report) -> None:
    counts = " ".join(f"{name}={count}" for name, count in report.reached.items() if count)
    print(f"seed {report.seed} {'WRONG' if report.violations else 'clean'} in {report.seconds:.0f} s: {counts}")
    for name, evidence in report.violations.items():
        print(f"  VIOLATION {name}: {evidence}")
    if report.folder:
        print(f"  logs in {report.folder}")
    sys.stdout.flush()


def summarise(reports: list[Report], system: str) -> None:
    seeds: Counter[str] = Counter()
    wrong: dict[str, list[int]] = defaultdict(list)
    for report in reports:
        seeds.update({name: int(count > 0) for name, count in report.reached.items()})
        for name in report.violations:
            wrong[name].append(report.seed)
    print("\nseeds that reached each situation:", *(f"{name}={seeds[name]}" for name in sorted(seeds)))
    for name in sorted(wrong):
        print(f"{name}: seeds", *sorted(wrong[name]))
    print(f"{sum(not report.violations for report in reports)} of {len(reports)} seeds are clean on {system}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--system", choices=["twostep", "kafka"], default="twostep")
    add("--program", default="twostep", help="the program of twostep, if it is not the one in PATH")
    add("--jars", type=lambda text: Path(text).resolve(), help="Kafka's libraries, which bench/kafka/install copies")
    add("--seeds", type=seed_range, default="0..20", help="one seed, or A..B, which excludes B")
    add("--jobs", type=int, default=1, help="how many seeds run at once; each needs about one core")
    add("--scenes", nargs="+", choices=BY_NAME, help="play these scenes in place of the drawn ones")
    add("--keep", action="store_true", help="also keep the logs of clean seeds")
    options = parser.parse_args()
    scenes = options.scenes or []
    if options.jobs < 1 or not options.seeds:
        parser.error("a run needs at least one job and one seed")
    if sum(scene in RESTORES for scene in scenes) > 1:
        parser.error("a seed can have only one restore or salvage")
    if missing := [name for name in MODULES if not find_spec(name)]:
        parser.error(f"this Python lacks {', '.join(missing)}; install {Path(__file__).with_name('requirements.txt')}")
    if options.system == "twostep":
        options.program = os.path.abspath(
            shutil.which(options.program) or parser.error(f"there is no program {options.program}")
        )
    elif not (options.jars and any(options.jars.glob("kafka_*.jar"))):
        parser.error("--system kafka needs --jars with a directory of Kafka's libraries")
    elif unfit := ONLY_TWOSTEP.intersection(scenes):
        parser.error(f"Kafka has no counterpart to {', '.join(sorted(unfit))}")
    return options


def seed_range(text: str) -> range:
    first, dots, end = text.partition("..")
    return range(int(first), int(end) if dots else int(first) + 1)


if __name__ == "__main__":
    sys.exit(main())
