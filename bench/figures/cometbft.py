"""Four nodes of twostep beside four of CometBFT.

Both are synced, and run the same application behind a socket. The load uses the RPC. With a delay,
the nodes are that far from each other and from the load; the gateway is beside the load.
"""

import contextlib
import json
import signal
from collections.abc import Iterator

from chains import CHAIN, SIGNERS, Chain, run, set_option
from support import eventually, free_port, get
from tables import Rows

# The other three validators have this stake, too. With more than six times as much, the first one commits alone.
STAKE = 10**9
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
