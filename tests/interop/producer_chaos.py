"""Named producers are killed in mid-work and sometimes run twice, while nodes lie and nodes and gateways die.

The command and both examples each append a file of their own. The order must equal each file.
This needs `twostep` and `go` in PATH.
"""

import argparse
import collections
import contextlib
import itertools
import json
import random
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from faults import FAULTY_FLAGS, Faults, start_gateway
from support import PATIENCE_S, ROOT, Cluster, eventually, free_port, get

PIECES_PER_KILL = 40
EXAMPLES = ROOT / "examples/order"


def line(name: str, number: int) -> bytes:
    return f"{name}-{number}\n".encode()


class Input:
    """A file that becomes readable piece by piece. An empty line ends each piece, so the examples send it at once."""

    def __init__(self, name: str, lines: int, pieces: int) -> None:
        self.starts = [lines * piece // pieces for piece in range(pieces + 1)]
        self.pieces = [b"".join(line(name, one) for one in range(*ends)) + b"\n" for ends in itertools.pairwise(self.starts)]
        self.readable = [threading.Event() for _ in self.pieces]

    def feed(self, process: subprocess.Popen) -> None:
        assert process.stdin
        with contextlib.suppress(BrokenPipeError), process.stdin as pipe:
            for piece, readable in zip(self.pieces, self.readable, strict=True):
                readable.wait()
                pipe.write(piece)
                pipe.flush()


class Run:
    """One process of a producer, which reads the input from its first line."""

    def __init__(self, command: list[str], source: Input) -> None:
        self.errors = tempfile.TemporaryFile("w+")
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=self.errors)
        threading.Thread(target=source.feed, args=[self.process], daemon=True).start()

    def end(self) -> str:
        """Kills the process if it still runs, and returns how it has ended."""
        self.process.kill()
        status = self.process.wait()
        with self.errors:
            self.errors.seek(0)
            errors = self.errors.read()
        if status > 0 and "fenced" in errors:
            return "fenced"
        endings = {0: "complete", -9: "killed", 69: "busy", 74: "unknown"}
        assert status in endings, f"{self.process.args!r} ended with {status}: {errors}"
        return endings[status]


class Producer:
    """Starts and kills the runs of one name."""

    def __init__(self, name: str, command: list[str], gateways: list[int], options: argparse.Namespace) -> None:
        self.name, self.command, self.gateways, self.options = name, [*command, name], gateways, options
        self.input = Input(name, options.lines, (options.kills + 1) * PIECES_PER_KILL)
        self.random = random.Random(f"{options.seed} {name}")
        self.runs: list[Run] = []
        self.counts: collections.Counter[str] = collections.Counter()

    def work(self, ended: threading.Event) -> None:
        began = time.monotonic()
        try:
            for piece, readable in enumerate(self.input.readable):
                if ended.wait(began + self.options.seconds * piece / len(self.input.pieces) - time.monotonic()):
                    return
                self.supervise()
                stage, step = divmod(piece, PIECES_PER_KILL)
                if stage % 4 == 1 and step == PIECES_PER_KILL // 3:
                    self.runs.append(Run(self.command, self.input))
                    self.counts["ran twice"] += 1
                if stage > 0 and step == 0:
                    self.kill_at(piece)
                readable.set()
            eventually(f"{self.name} is complete", self.supervise)
        finally:
            self.kill()

    def supervise(self) -> bool:
        """Keeps a run alive. Returns true once one has completed the input."""
        for run in [run for run in self.runs if run.process.poll() is not None]:
            self.runs.remove(run)
            self.counts[run.end()] += 1
        if not self.runs and not self.counts["complete"]:
            self.runs.append(Run(self.command, self.input))
        return self.counts["complete"] > 0

    def kill_at(self, piece: int) -> None:
        """Waits until the present runs have appended something, and kills them just after they get this piece."""
        earlier = self.input.starts[piece - PIECES_PER_KILL + 1]

        def has_advanced() -> bool:
            assert not self.supervise(), f"{self.name} reports success before the end of its input"
            status, text = get(self.random.choice(self.gateways), f"/order/producers/{self.name}")
            return status == 200 and json.loads(text)["next"] > earlier

        eventually(f"{self.name} gets beyond line {earlier}", has_advanced)
        self.supervise()
        self.input.readable[piece].set()
        time.sleep(self.random.uniform(0, 0.01))
        self.kill()

    def kill(self) -> None:
        for run in self.runs:
            run.process.kill()
        while self.runs:
            self.counts[self.runs.pop().end()] += 1


def compare_order(cluster: Cluster, names: list[str], lines: int) -> None:
    """Reads the whole order, up to a last operation of its own."""
    client = ["twostep", "client", "--cluster", f"{cluster.path}/client-0", "--timeout", f"{PATIENCE_S}s"]
    cursor = subprocess.check_output([*client, "append"], input=line("end", 0)).decode().split()[-1]
    decree = cursor.split("-")[1].split(".")[0]
    counts: collections.Counter[str] = collections.Counter()
    with tempfile.TemporaryFile() as order:
        subprocess.run([*client, "follow", "--from", "1", "--until", decree], stdout=order, check=True, timeout=10 * PATIENCE_S)
        order.seek(0)
        for found in order:
            operation = found.rpartition(b" ")[2]
            name = operation.partition(b"-")[0].decode()
            assert operation == line(name, counts[name]), f"expected line {counts[name]} of {name}, found {found!r}"
            counts[name] += 1
    assert counts == dict.fromkeys(names, lines) | {"end": 1}, counts


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="the time over which the input arrives")
    parser.add_argument("--lines", type=int, default=1_000_000, help="the lines of each file")
    parser.add_argument("--kills", type=int, default=100, help="how often each producer is killed")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="repeats the choice of faults")
    options = parser.parse_args()
    if options.kills < 1 or options.lines < (options.kills + 1) * PIECES_PER_KILL:
        parser.error(f"expected at least one kill, and {PIECES_PER_KILL} lines before and after each")
    return options


def main() -> None:
    options = parse_options()
    print(json.dumps(vars(options)), flush=True)
    with Cluster(f"--clients 2 --state-machine null --order-bytes 0 {FAULTY_FLAGS}") as cluster:
        subprocess.run(["go", "build", EXAMPLES / "producer.go"], cwd=cluster.path, check=True)
        cluster.start_nodes()
        gateways = [free_port(), free_port()]
        for port in gateways:
            start_gateway(cluster, port, client=1)
        urls = [f"http://127.0.0.1:{port}" for port in gateways]
        commands = {
            "command": ["twostep", "client", "append", "--cluster", f"{cluster.path}/client-1", "--resume", "--producer"],
            "python": [sys.executable, f"{EXAMPLES}/producer.py", ",".join(urls)],
            "go": [f"{cluster.path}/producer", ",".join(reversed(urls))],
        }
        producers = [Producer(name, command, gateways, options) for name, command in commands.items()]
        faults, ended = Faults(cluster, dict.fromkeys(gateways, 1), options.seed), threading.Event()
        with ThreadPoolExecutor(len(producers)) as pool:
            works = [pool.submit(producer.work, ended) for producer in producers]
            try:
                # `result` raises the failure of a producer.
                while len([work.result() for work in works if work.done()]) < len(works):
                    faults.play_round()
            finally:
                ended.set()
        print(json.dumps({one.name: one.counts for one in producers} | {"faults": faults.counts}), flush=True)
        compare_order(cluster, list(commands), options.lines)
        assert all(one.counts["killed"] >= options.kills for one in producers), "too few kills met a running producer"
        assert faults.counts["lies of a leader"] > 0, "the liar never led"
        print("the order equals each file")


if __name__ == "__main__":
    main()
