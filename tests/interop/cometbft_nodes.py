"""Runs a chain on four nodes of CometBFT, to compare its answers and its speed."""

import json

from chains import Chain, run, set_option
from support import eventually, free_port, get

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
