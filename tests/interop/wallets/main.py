"""Drives seeded applications and wallets against twostep or CometBFT 0.38, and judges each answer.

A seed fixes the applications and the scenes, but not the timing of the processes. A failing seed
leaves its logs and `history.txt` in a temporary folder.
"""

import argparse
import asyncio
import os
import shutil
import sys
import tempfile
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from time import monotonic

from plan import draw
from play import play
from reached import situations
from scenes import SCENES
from stage import Stage
from systems import CometBft, Twostep


@dataclass
class Report:
    seed: int
    summary: str
    reached: dict[str, int]
    violations: dict[str, str]


def main() -> int:
    options = parse_options()
    totals: Counter[str] = Counter()
    seeds: Counter[str] = Counter()
    failed: dict[str, list[int]] = defaultdict(list)
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        try:
            for done in as_completed([pool.submit(run_seed, seed, options) for seed in options.seeds]):
                report = done.result()
                show(report)
                totals.update(report.reached)
                seeds.update(name for name, count in report.reached.items() if count)
                for name in report.violations:
                    failed[name].append(report.seed)
        finally:
            pool.shutdown(cancel_futures=True)
    print(f"\n{'reached':24}{'seeds':>7}{'times':>9}")
    for name in sorted(totals):
        print(f"{name:24}{seeds[name]:7}{totals[name]:9}")
    for name in sorted(failed):
        print(f"{name}: seeds", *sorted(failed[name]))
    clean = set(options.seeds).difference(*failed.values())
    print(f"{len(clean)} of {len(options.seeds)} seeds are clean on {options.system}")
    return 1 if failed else 0


def run_seed(seed: int, options: argparse.Namespace) -> Report:
    began = monotonic()
    plan = draw(seed, options.system == "twostep", options.scenes)
    folder = Path(tempfile.mkdtemp(prefix=f"wallets-{options.system}-{seed}-"))
    stage = Stage((Twostep if plan.is_twostep else CometBft)(options.program, folder, plan))
    asyncio.run(play(stage, seed, options.testnet_program or options.program))
    violations = stage.violations()
    summary = f"{' '.join(plan.scenes)}; {monotonic() - began:.1f} s, CPU {sum(os.times()[:4]):.1f} s"
    if violations or options.keep:
        (folder / "history.txt").write_text(f"{plan}\n{stage.history.transcript()}")
        summary += f"; logs in {folder}"
    else:
        shutil.rmtree(folder)
    return Report(seed, summary, situations(plan, stage.history), violations)


def show(report: Report) -> None:
    print(f"seed {report.seed} {'FAILED' if report.violations else 'clean'}: {report.summary}")
    for name, evidence in report.violations.items():
        print(f"  VIOLATION {name}: {evidence}")
    print("  reached", *(f"{name}={count}" for name, count in report.reached.items() if count), flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--system", choices=["twostep", "cometbft"], default="twostep")
    add("--seeds", type=seed_range, default="0..20", help="one seed, or A..B, which excludes B")
    add("--jobs", type=int, default=4, help="how many seeds run at once")
    add("--program", help="the system's program, if it is not the one in PATH")
    add("--testnet-program", type=executable, help="an older release that makes the cluster, in its protocol version")
    add("--scenes", nargs="+", choices=SCENES, default=list(SCENES), help="draw only from these scenes")
    add("--keep", action="store_true", help="also keep the logs of clean seeds")
    options = parser.parse_args()
    if options.jobs < 1 or not options.seeds:
        parser.error("a run needs at least one job and one seed")
    options.program = executable(options.program or options.system)
    options.scenes = list(dict.fromkeys(options.scenes))
    return options


def seed_range(text: str) -> range:
    first, dots, end = text.partition("..")
    return range(int(first), int(end) if dots else int(first) + 1)


def executable(name: str) -> str:
    return os.path.abspath(shutil.which(name) or sys.exit(f"there is no program {name}"))


if __name__ == "__main__":
    sys.exit(main())
