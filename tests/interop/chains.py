"""Chains with a genesis file: that of the Cosmos SDK, and the kvstore of CometBFT. `run` builds them."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from support import PATIENCE_S, Cluster, eventually, free_port, get

CHAIN = "demo-1"
KEYS = "--keyring-backend test"
SIGNERS = 64


def run(command: str) -> str:
    done = subprocess.run(command.split(), capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def set_option(path: Path, key: str, value: str) -> None:
    """Sets each line of this key in a file of TOML."""
    text, count = re.subn(rf"^{key} = .*$", f"{key} = {value}", path.read_text(), flags=re.MULTILINE)
    assert count, f"{path} has no {key}"
    path.write_text(text)


def make_sdk_homes(path: Path, signers: int = 0, first_stake: int = 10**10) -> list[Path]:
    """Four validators. The first home has the key `ann`, too. The `signers` are those of `chaind sends`.

    By default the first validator has more than two thirds of the stake, so its vote decides."""
    homes = [path / f"app-{node}" for node in range(4)]
    for home in homes:
        run(f"chaind init {home.name} --chain-id {CHAIN} --home {home}")
    genesis = homes[0] / "config/genesis.json"
    keys = [(home, "validator") for home in homes] + [(homes[0], "ann")]
    added = [json.loads(run(f"chaind keys add {name} {KEYS} --home {home} --output json")) for home, name in keys]
    (path / "ann.mnemonic").write_text(added[-1]["mnemonic"])
    addresses = run(f"chaind sends {CHAIN} {signers} 0 --home {homes[0]}").split() + [key["address"] for key in added]
    file = json.loads(genesis.read_text())
    state, coins = file["app_state"], [{"denom": "stake", "amount": str(10**12)}]
    account = {"@type": "/cosmos.auth.v1beta1.BaseAccount"}
    state["auth"]["accounts"] = [account | {"address": one, "account_number": str(place)} for place, one in enumerate(addresses)]
    state["bank"]["balances"] = [{"address": one, "coins": coins} for one in addresses]
    state["gov"]["params"] |= {"voting_period": "15s", "expedited_voting_period": "2s"}
    (homes[0] / "config/gentx").mkdir()
    for node, home in enumerate(homes):
        (home / "config/genesis.json").write_text(json.dumps(file))
        stake = first_stake if node == 0 else 10**9
        out = f"--output-document {homes[0]}/config/gentx/{node}.json"
        run(f"chaind genesis gentx validator {stake}stake --chain-id {CHAIN} {KEYS} --home {home} --ip 127.0.0.1 {out}")
    run(f"chaind genesis collect-gentxs --home {homes[0]}")
    for home in homes[1:]:
        shutil.copy(genesis, home / "config")
    return homes


def make_kvstore_homes(path: Path) -> list[Path]:
    run(f"cometbft testnet --v 4 --o {path} --node-dir-prefix app-")
    return [path / f"app-{node}" for node in range(4)]


def sdk_command(home: Path, address: str) -> str:
    flags = (
        f"--grpc.address 127.0.0.1:{free_port()} --minimum-gas-prices 0stake --log_level warn --state-sync.snapshot-interval 20"
    )
    return f"chaind start --home {home} {flags} --with-comet=false --transport socket --address {address}"


class Chain(Cluster):
    """Four nodes with their applications, and a gateway."""

    def __init__(self, is_sdk: bool, flags: str = "", signers: int = 0, first_stake: int = 10**10, program: str = "twostep") -> None:
        super().__init__(f"--state-machine abci {flags}", program=program)
        self.is_sdk, self.ports = is_sdk, [free_port() for _ in range(5)]
        self.homes = make_sdk_homes(self.path, signers, first_stake) if is_sdk else make_kvstore_homes(self.path)
        # The program of a chain that is none of the SDK; or what the SDK's gets beside its usual flags and variables.
        self.application, self.sdk_flags, self.variables = "kvstore", "", ""
        self.genesis = self.homes[0] / "config/genesis.json"
        for node in range(4):
            shutil.copy(self.genesis, self.path / f"node-{node}")

    def begin(self, gateway: str = "") -> None:
        for node in range(4):
            self.start_application(node)
            self.start_node(node)
        self.start_gateway(gateway)
        eventually("the first block", lambda: "block_id" in get(self.http_port, "/block")[1])

    def start_application(self, node: int, variables: str = "") -> None:
        address = f"tcp://127.0.0.1:{self.ports[node]}"
        sdk = f"{sdk_command(self.path / f'app-{node}', address)} {self.sdk_flags}"
        command = sdk if self.is_sdk else f"{self.application} {address}"
        self.start(f"app-{node}", f"env {self.variables} {variables} {command}")

    def start_node(self, node: int, flags: str = "") -> None:
        super().start_node(node, f"--state-machine abci --abci tcp://127.0.0.1:{self.ports[node]} {flags}")

    def height(self) -> int:
        return int(self.rpc("status")["sync_info"]["latest_block_height"])

    def chaind(self, words: str) -> Any:
        return json.loads(run(f"chaind {words} --home {self.homes[0]} --node {self.url} --output json"))

    def tx(self, words: str, signer: str = "ann") -> Any:
        """Sends a transaction, and waits for its success."""
        sent = self.chaind(f"tx {words} --from {signer} {KEYS} --chain-id {CHAIN} --gas 400000 --yes")
        assert sent["code"] == 0, sent
        eventually("it is executed", lambda: "error" not in json.loads(get(self.http_port, f"/tx?hash=0x{sent['txhash']}")[1]))
        done = self.chaind(f"query tx {sent['txhash']}")
        assert done["code"] == 0, done
        return done

    def address(self, name: str, flags: str = "") -> str:
        return run(f"chaind keys show {name} --address {flags} {KEYS} --home {self.homes[0]}").strip()

    def wait_equal(self, nodes: list[int]) -> None:
        """The digest of the application covers the app hashes of all blocks."""

        def are_equal() -> bool:
            digests = [self.status(node).get("status", {}).get("digests") for node in nodes]
            return bool(digests[0]) and all(one == digests[0] for one in digests)

        try:
            eventually("equal digests", are_equal)
        except AssertionError as error:
            answers = [self.status(node) for node in nodes]
            found = [answer.get("status", {}).get("digests") or answer.get("error") for answer in answers]
            raise AssertionError(f"{error}: {found}") from None
