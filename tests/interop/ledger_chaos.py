"""Three replicas of examples/ledger and their gateways are killed, while nodes lie and die.

A fourth one joins after the retention has removed the beginning. Each call must run once, each read must be fresh, and
no replica may hold half a batch. All must end equal, and the next checkpoint must name one that is then corrupted.
This needs `twostep` in PATH.
"""

import argparse
import collections
import itertools
import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from faults import FAULTY_FLAGS, Faults
from ledgers import (
    MALFORMED,
    Ledger,
    ask,
    check_corruption_is_named,
    check_equal,
    deposit,
)
from support import Cluster, eventually, get

BATCH = 200
CALLERS = ["ann", "bob", "eve"]
CHECKPOINT_EVERY_S = 3
# Ledgers stay down for longer, so they depend on their named consumers.
RETENTION = "2s"


class LedgerFaults(Faults):
    """Also keeps one ledger down, for some of the pauses between the other faults."""

    def __init__(self, cluster: Cluster, ledgers: list[Ledger], seed: int) -> None:
        super().__init__(cluster, {one.gateway: one.client for one in ledgers}, seed)
        self.ledgers = ledgers
        self.down: list[Ledger] = []

    def pause(self) -> None:
        if not self.down:
            self.down.append(victim := self.random.choice(self.ledgers))
            self.kill("ledger", victim.client)
        elif self.random.random() < 0.5:
            self.restart_ledger()
        super().pause()

    def restart_ledger(self) -> None:
        if self.down:
            self.down.pop().start()

    def add_ledger(self) -> None:
        self.restart_ledger()
        late = Ledger(self.cluster, len(self.ledgers), CHECKPOINT_EVERY_S)
        eventually("the beginning is gone", lambda: get(late.gateway, "/order?from=1&limit=1")[0] == 410)
        late.start()
        assert "use --peer" in (error := late.last_error()), error
        print(f"a ledger without a peer says: {error}", flush=True)
        late.wipe()
        late.start(self.random.choice(self.ledgers))
        assert late.accounts()
        self.ledgers.append(late)
        self.gateways[late.gateway] = late.client


class User:
    """The only one who pays into the account of this name, so it always knows the balance."""

    def __init__(self, name: str, ledgers: list[Ledger], ended: threading.Event) -> None:
        self.name, self.ledgers, self.ended, self.balance = name, ledgers, ended, 0
        self.counts: collections.Counter[str] = collections.Counter()

    def make_calls(self) -> None:
        numbers = itertools.count(1)
        while not self.ended.wait(0.1):
            self.call(next(numbers))
            self.read()

    def call(self, number: int) -> None:
        """Gives up if the first try gets `never`. If that was false, the balance is too high from then on."""

        def attempt() -> Any:
            path = f"/calls/{self.name}/{number}"
            status, answer = ask(random.choice(self.ledgers).port, "PUT", path, {"deposit": 1, "to": self.name})
            assert status in (0, 200, 503, 504), (path, status, answer)
            assert status != 200 or answer == {"outcome": "done", "result": {"balance": self.balance + 1}}, (path, answer, self.balance)
            self.counts[answer.get("outcome", "no answer")] += 1
            return answer.get("outcome")

        outcome = attempt()
        if outcome == "never":
            return
        if outcome != "done" or number % 4 == 0:
            eventually(f"call {number} of {self.name} is done", lambda: attempt() == "done")
        self.balance += 1

    def append_batches(self) -> None:
        while not self.ended.wait(0.2):
            operations = [deposit(self.name)] * BATCH
            operations.insert(random.randrange(BATCH + 1), random.choice(MALFORMED))
            random.choice(self.ledgers).append(f"batch-{self.balance}", operations)
            self.balance += BATCH
            self.counts["done"] += 1
            self.read()

    def read(self) -> None:
        ledger = random.choice(self.ledgers)
        status, answer = ask(ledger.port, "GET", f"/accounts/{self.name}")
        assert status in (0, 503, 504) or answer == {"balance": self.balance}, (ledger.name, self.name, answer, self.balance)
        self.counts["fresh reads" if status == 200 else "failed reads"] += 1

    def watch_databases(self) -> None:
        """A fresh read waits for the end of a batch. So this looks into the files, also those of killed ledgers."""
        while not self.ended.wait(0.02):
            ledger = random.choice(self.ledgers)
            for (balance,) in ledger.sql(f"select balance from accounts where name = '{self.name}'"):
                assert balance % BATCH == 0, f"{ledger.name} shows a part of a batch: {balance}"
                self.counts["views of whole batches"] += 1


def play(faults: LedgerFaults, seconds: float) -> list[User]:
    ended, began = threading.Event(), time.monotonic()
    *callers, bulk = users = [User(name, faults.ledgers, ended) for name in [*CALLERS, "bulk"]]
    tasks = [*(one.make_calls for one in callers), bulk.append_batches, bulk.watch_databases]
    with ThreadPoolExecutor(len(tasks)) as pool:
        works = [pool.submit(task) for task in tasks]
        try:
            while time.monotonic() < began + seconds and not any(work.done() for work in works):
                faults.play_round()
                if len(faults.ledgers) == 3 and time.monotonic() > began + seconds / 2:
                    faults.add_ledger()
            faults.restart_ledger()
        finally:
            ended.set()
    for work in works:
        work.result()
    return users


def compare_checkpoints(ledgers: list[Ledger]) -> int:
    """From its first checkpoint on, each ledger must have made the same ones. Returns their number."""
    expected = list(ledgers[0].checkpoints().items())
    for ledger in ledgers:
        made = list(ledger.checkpoints().items())
        assert made == expected[-len(made) :], (ledger.name, set(made) ^ set(expected[-len(made) :]))
    return len(expected)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="how long the faults last")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="repeats the choice of faults")
    options = parser.parse_args()
    print(json.dumps(vars(options)), flush=True)
    with Cluster(f"--order --clients 4 {FAULTY_FLAGS}") as cluster:
        cluster.start_nodes()
        ledgers = [Ledger(cluster, client, CHECKPOINT_EVERY_S) for client in range(3)]
        for ledger in ledgers:
            ledger.start()
        check_equal(ledgers)
        cluster.run(f"twostep cluster set retention={RETENTION} --yes --timeout 30s --cluster admin-0")
        faults = LedgerFaults(cluster, ledgers, options.seed)
        users = play(faults, options.seconds)
        print(json.dumps({one.name: one.counts for one in users} | {"faults": faults.counts}), flush=True)
        assert [one.accounts() for one in ledgers] == [{one.name: one.balance for one in users}] * 4
        check_equal(ledgers)
        checkpoints = compare_checkpoints(ledgers)
        check_corruption_is_named(ledgers)
        assert all(one.counts["fresh reads"] for one in users) and users[-1].counts["views of whole batches"], "too few reads"
        assert faults.counts["lies of a leader"] > 0, "the liar never led"
        print(f"the ledgers agree on {checkpoints} checkpoints, and the next one has named a corrupt ledger")


if __name__ == "__main__":
    main()
