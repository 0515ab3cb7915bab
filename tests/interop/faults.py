"""The faults that producer_chaos.py and ledger_chaos.py share."""

import collections
import itertools
import random
import subprocess
import time

from support import PATIENCE_S, Cluster

FAULTY_FLAGS = "--snapshot-every 512 --allow-misbehaviour --faults true --disk-faults lose-unsynced"
# One node tells all lies, because f is 1.
LIAR = 0
LIES = """silent equivocating-leader two-faced poisoned-window stale-proposals double-voter lying-reporter
    body-withholder voucher-forger proof-forger proof-hoarder vote-inflater restless-leader lying-learner snapshot-liar
    censoring-leader slow-leader backdating-leader tag-spoiler false-doubter favouring-leader""".split()


class Faults:
    """Lets the liar lie, and kills nodes and gateways. `gateways` maps their ports to their clients."""

    def __init__(self, cluster: Cluster, gateways: dict[int, int], seed: int) -> None:
        self.cluster, self.gateways, self.random = cluster, gateways, random.Random(seed)
        self.lies = itertools.cycle(self.random.sample(LIES, len(LIES)))
        self.counts: collections.Counter[str] = collections.Counter()

    def play_round(self) -> None:
        # The cluster may refuse to hand the lead over, so the report counts how often the liar led.
        lead = ["twostep", "lead", str(LIAR), "--dir", "."]
        led = subprocess.run(lead, cwd=self.cluster.path, capture_output=True, timeout=PATIENCE_S).returncode == 0
        lie = next(self.lies)
        assert self.cluster.control(LIAR, request="misbehave", strategy=lie) == "done"
        self.counts["lies of a leader" if led else "lies of another node"] += 1
        self.pause()
        port = self.random.choice(list(self.gateways))
        self.kill("gateway", port)
        self.pause()
        start_gateway(self.cluster, port, self.gateways[port])
        self.pause()
        assert self.cluster.control(LIAR, request="misbehave") == "done"
        node = self.random.randrange(4)
        print(f"node {LIAR} was {lie}; killing node {node}", flush=True)
        self.kill("node", node)
        self.pause()
        self.cluster.start_nodes([node])
        self.pause()

    def kill(self, kind: str, number: int) -> None:
        for name, process in self.cluster.processes.items():
            assert process.poll() is None, f"{name} has ended by itself"
        self.cluster.stop(f"{kind}-{number}")
        del self.cluster.processes[f"{kind}-{number}"]
        self.counts[f"killed {kind}s"] += 1

    def pause(self) -> None:
        time.sleep(self.random.uniform(0.5, 2.5))


def start_gateway(cluster: Cluster, port: int, client: int) -> None:
    cluster.start(f"gateway-{port}", f"twostep gateway --cluster ../client-{client} --http 127.0.0.1:{port}")
