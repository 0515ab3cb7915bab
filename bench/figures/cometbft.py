"""Four nodes of twostep beside four of CometBFT.

Both are synced, and run the same application behind a socket. The load uses the RPC. With a delay,
the nodes are that far from each other and from the load; the gateway is beside the load.
"""

import contextlib
import json
import signal
from collections.abc import Iterator

from chains import CHAIN, SIGNERS, Chain, run
from cometbft_nodes import delayed, start_cometbft
from tables import Rows

# The other three validators have this stake, too. With more than six times as much, the first one commits alone.
STAKE = 10**9
LONE = 5


def start_twostep(chain: Chain, delay_ms: int) -> None:
    for node, port in enumerate(delayed(chain, [chain.base_port + node for node in range(4)], delay_ms)):
        chain.configure(node, "listen", f"127.0.0.1:{port}")
    chain.begin()


@contextlib.contextmanager
def awake(chain: Chain) -> Iterator[None]:
    """The other system sleeps meanwhile: CometBFT makes blocks for as long as the app hash changes."""
    for process in chain.processes.values():
        process.send_signal(signal.SIGCONT)
    yield
    for process in chain.processes.values():
        process.send_signal(signal.SIGSTOP)


def compare(is_sdk: bool, delay_ms: int, first_stake: int = STAKE) -> dict[str, float]:
    senders, count = (SIGNERS - 1, 8) if is_sdk else (256, 16)
    rates, times = {}, {}
    with Chain(is_sdk, "", SIGNERS, first_stake) as ours, Chain(is_sdk, "", SIGNERS, first_stake) as theirs:
        file = ""
        if is_sdk:
            (ours.path / "sends").write_text(run(f"chaind sends {CHAIN} {SIGNERS} {2 * (LONE + count)} --home {ours.homes[0]}"))
            file = f"-file {ours.path}/sends"
        for name, chain, start in ("twostep", ours, start_twostep), ("CometBFT", theirs, start_cometbft):
            with awake(chain):
                start(chain, delay_ms)
                # The first turn warms the chain up. The first sender makes the lone commits, and the others the load.
                for turn in range(2):
                    command = f"rpcload -url {chain.url} {file}"
                    lone = chain.run(f"{command} -senders 1 -first {turn * LONE} -count {LONE} -lone")
                    many = chain.run(f"{command} -skip 1 -senders {senders} -first {turn * count} -count {count}")
            measured = json.loads(lone) | json.loads(many)
            rates[f"{name}, a second"], times[f"{name}, lone commit, ms"] = measured["txs_per_s"], measured["p50_ms"]
    return rates | times


def figures() -> Rows:
    return {
        "`kvstore`": compare(False, 0),
        "`kvstore`, at 10 ms": compare(False, 10),
        "transfers of the Cosmos SDK": compare(True, 0),
        "the same, at 10 ms": compare(True, 10),
        "the same, if one validator has 77 % of the stake": compare(True, 10, 10 * STAKE),
    }
