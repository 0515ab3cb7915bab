"""Four nodes of twostep or of CometBFT, as real processes."""

import asyncio
import base64
import json
import os
import re
import subprocess
from abc import ABC, abstractmethod
from ipaddress import IPv4Address
from pathlib import Path

from plan import NODES, Plan
from relay import Relay

# Node K uses each port plus K.
NODE_PORT, APPLICATION_PORT, RELAY_PORT, RPC_PORT = 9410, 9420, 9430, 9440

COMETBFT_OPTIONS = {
    # A transaction with one holder waits for that node's turn, which needs empty blocks.
    "create_empty_blocks_interval": '"300ms"',
    "timeout_commit": '"100ms"',
    "timeout_propose": '"1s"',
    "timeout_prevote": '"200ms"',
    "timeout_precommit": '"200ms"',
    "timeout_precommit_delta": '"50ms"',
    "timeout_broadcast_tx_commit": '"20s"',
    # After this time-out CometBFT proposes transactions that it has not rechecked.
    "recheck_timeout": '"60s"',
    "peer_gossip_sleep_duration": '"20ms"',
    "flush_throttle_timeout": '"5ms"',
    "send_rate": "1000000000",
    "recv_rate": "1000000000",
    "pex": "false",
}


class System(ABC):
    wallet_port: int
    restartable: range

    def __init__(self, program: str, folder: Path, plan: Plan) -> None:
        self.program, self.folder, self.plan = program, folder, plan
        # Each process has its own loopback address, so parallel seeds share no port.
        self.host = str(IPv4Address("127.64.0.0") + os.getpid())
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.relays: dict[int, Relay] = {}

    @abstractmethod
    async def start(self, testnet_program: str) -> None: ...

    @abstractmethod
    def start_node(self, node: int) -> None: ...

    def run(self, program: str, words: str) -> str:
        return subprocess.check_output([program, *words.split()], cwd=self.folder, text=True, timeout=60)

    def spawn(self, name: str, words: str) -> None:
        with open(self.folder / f"{name}.log", "a") as log:
            command = [self.program, *words.split()]
            self.processes[name] = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)

    async def start_relay(self, node: int, port: int) -> None:
        self.relays[node] = Relay(self.host, port)
        await asyncio.start_server(self.relays[node].serve, self.host, RELAY_PORT + node)

    def block_limits(self) -> dict[str, str]:
        return {"max_bytes": str(self.plan.max_bytes), "max_gas": str(self.plan.max_gas)}

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


class Twostep(System):
    """The relays stand between the gateway and the nodes."""

    wallet_port, restartable = RPC_PORT, NODES

    async def start(self, testnet_program: str) -> None:
        addresses = f"--host {self.host} --base-port {NODE_PORT}"
        self.run(testnet_program, f"testnet --dir . --state-machine abci {addresses}")
        key = {"type": "tendermint/PubKeyEd25519", "value": base64.b64encode(b"k" * 32).decode()}
        genesis = {
            "chain_id": "wallets",
            "genesis_time": "2025-01-01T00:00:00Z",
            "consensus_params": {"block": self.block_limits()},
            "validators": [{"pub_key": key, "power": "1"}],
        }
        cluster = self.folder / "client-0/cluster.toml"
        for node in NODES:
            if self.plan.has_genesis:
                (self.folder / f"node-{node}/genesis.json").write_text(json.dumps(genesis))
            cluster.write_text(cluster.read_text().replace(f":{NODE_PORT + node}", f":{RELAY_PORT + node}"))
            await self.start_relay(node, NODE_PORT + node)
            self.start_node(node)
        self.spawn("gateway", f"gateway --cluster client-0 --timeout 20s --http {self.host}:{RPC_PORT}")

    def start_node(self, node: int) -> None:
        application = f"tcp://{self.host}:{APPLICATION_PORT + node}"
        self.spawn(f"node-{node}", f"node --config node-{node}/config.toml --abci {application}")


class CometBft(System):
    """Wallets use node 0, through the only relay. Like the gateway, that node keeps running."""

    wallet_port, restartable = RELAY_PORT, NODES[1:]

    async def start(self, testnet_program: str) -> None:
        self.run(testnet_program, "testnet --v 4 --o . --node-dir-prefix node-")
        ids = [self.run(self.program, f"show-node-id --home node-{node}").strip() for node in NODES]
        await self.start_relay(0, RPC_PORT)
        for node in NODES:
            config = self.folder / f"node-{node}/config"
            genesis = json.loads((config / "genesis.json").read_text())
            genesis["consensus_params"]["block"] = self.block_limits()
            genesis["consensus_params"]["evidence"]["max_bytes"] = "1000"
            (config / "genesis.json").write_text(json.dumps(genesis))
            peers = ",".join(f"{ids[peer]}@{self.host}:{NODE_PORT + peer}" for peer in NODES if peer != node)
            text = (config / "config.toml").read_text()
            for key, value in (COMETBFT_OPTIONS | {"persistent_peers": f'"{peers}"'}).items():
                text, count = re.subn(rf"(?m)^{key} = .*$", f"{key} = {value}", text)
                assert count == 1, f"CometBFT has no option {key}"
            (config / "config.toml").write_text(text)
            self.start_node(node)

    def start_node(self, node: int) -> None:
        ports = {"p2p.laddr": NODE_PORT, "rpc.laddr": RPC_PORT, "proxy_app": APPLICATION_PORT}
        flags = " ".join(f"--{flag} tcp://{self.host}:{port + node}" for flag, port in ports.items())
        self.spawn(f"node-{node}", f"start --home node-{node} {flags}")
