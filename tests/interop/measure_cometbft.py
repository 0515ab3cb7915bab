"""Four nodes of twostep beside four of CometBFT: `tests/interop/run measure_cometbft`.

Both are synced, and run the same application behind a socket. The load uses the RPC. With a delay,
the nodes are that far from each other and from the load; the gateway is beside the load.
"""

import contextlib
import json
import os
import signal
import statistics
import unittest
from collections.abc import Iterator

from chains import CHAIN, SIGNERS, Chain, run, set_option
from support import eventually, free_port, get

PAIRS = int(os.environ.get("PAIRS", "10"))
# By default the other three validators have this stake, too. With more than six times as much, the first one commits alone.
FIRST_STAKE = int(os.environ.get("FIRST_STAKE", str(10**9)))
LONE = 5
TUNING = {
    "timeout_commit": '"0s"',
    "skip_timeout_commit": "true",
    "create_empty_blocks": "false",
    "peer_gossip_sleep_duration": '"5ms"',
    "flush_throttle_timeout": '"1ms"',
    "send_rate": "1000000000",
    "recv_rate": "1000000000",
    "size": "20000",
    "pex": "false",
    "allow_duplicate_ip": "true",
    "addr_book_strict": "false",
    "log_level": '"error"',
}


def delayed(chain: Chain, ports: list[int], delay_ms: int) -> list[int]:
    """The ports at which servers listen, so that others reach them at these ports."""
    if not delay_ms:
        return ports
    own = [free_port() for _ in ports]
    chain.start("delay", f"delay {delay_ms}ms " + " ".join(f"{one}:{other}" for one, other in zip(ports, own, strict=False)))
    return own


def start_twostep(chain: Chain, delay_ms: int) -> None:
    for node, port in enumerate(delayed(chain, [chain.base_port + node for node in range(4)], delay_ms)):
        chain.configure(node, "listen", f"127.0.0.1:{port}")
    chain.begin()


def start_cometbft(chain: Chain, delay_ms: int) -> None:
    *ports, rpc = delayed(chain, [*(chain.base_port + node for node in range(4)), chain.http_port], delay_ms)
    names = [run(f"cometbft show-node-id --home {home}").strip() for home in chain.homes]
    for node, home in enumerate(chain.homes):
        peers = ",".join(f"{names[other]}@127.0.0.1:{chain.base_port + other}" for other in range(node))
        for key, value in (TUNING | {"persistent_peers": f'"{peers}"'}).items():
            set_option(home / "config/config.toml", key, value)
        if chain.is_sdk:
            file = json.loads(chain.genesis.read_text())
            own = {"initial_height": "1", "app_hash": "", "consensus_params": file["consensus"]["params"]}
            (home / "config/cometbft.json").write_text(json.dumps(file | own))
        chain.start_application(node)
        listen = f"--p2p.laddr tcp://127.0.0.1:{ports[node]} --rpc.laddr tcp://127.0.0.1:{free_port() if node else rpc}"
        genesis = "CMT_GENESIS_FILE=config/cometbft.json" if chain.is_sdk else ""
        application = f"--proxy_app tcp://127.0.0.1:{chain.ports[node]}"
        chain.start(f"node-{node}", f"env {genesis} cometbft start --home {home} {listen} {application}")
    eventually("the first block", lambda: '"last_height":"' in get(chain.http_port, "/blockchain")[1])


@contextlib.contextmanager
def awake(chain: Chain) -> Iterator[None]:
    """The other system sleeps meanwhile: CometBFT makes blocks for as long as the app hash changes."""
    for process in chain.processes.values():
        process.send_signal(signal.SIGCONT)
    yield
    for process in chain.processes.values():
        process.send_signal(signal.SIGSTOP)


class Measure(unittest.TestCase):
    def compare(self, is_sdk: bool, delay_ms: int, senders: int, count: int) -> None:
        each = LONE + count
        with Chain(is_sdk, "", SIGNERS, FIRST_STAKE) as ours, Chain(is_sdk, "", SIGNERS, FIRST_STAKE) as theirs:
            for chain, start in (ours, start_twostep), (theirs, start_cometbft):
                with awake(chain):
                    start(chain, delay_ms)
            file = ""
            if is_sdk:
                (ours.path / "sends").write_text(run(f"chaind sends {CHAIN} {SIGNERS} {PAIRS * each} --home {ours.homes[0]}"))
                file = f"-file {ours.path}/sends"

            def load(chain: Chain, pair: int) -> dict[str, float]:
                # The first sender makes the lone commits, and the others the load.
                command = f"rpcload -url {chain.url} {file}"
                with awake(chain):
                    lone = chain.run(f"{command} -senders 1 -first {pair * LONE} -count {LONE} -lone")
                    many = chain.run(f"{command} -skip 1 -senders {senders} -first {pair * count} -count {count}")
                return json.loads(lone) | json.loads(many)

            pairs = [{one: load(one, pair) for one in [ours, theirs][:: (-1) ** pair]} for pair in range(PAIRS)]
            for figure in "txs_per_s", "p50_ms":
                medians = [statistics.median(pair[one][figure] for pair in pairs) for one in (ours, theirs)]
                ratios = sorted(round(pair[ours][figure] / pair[theirs][figure], 2) for pair in pairs)
                print(f"{figure} of twostep and CometBFT: {medians}; ratio {statistics.median(ratios):.2f} of {ratios}")

    def test_kvstore(self) -> None:
        self.compare(False, 0, 256, 16)

    def test_kvstore_at_10_ms(self) -> None:
        self.compare(False, 10, 256, 16)

    def test_sdk(self) -> None:
        self.compare(True, 0, SIGNERS - 1, 8)

    def test_sdk_at_10_ms(self) -> None:
        self.compare(True, 10, SIGNERS - 1, 8)
