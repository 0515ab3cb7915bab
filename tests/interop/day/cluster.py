"""The directories, nodes and gateways of the organisations, run by the words of the manual."""

import asyncio
import json
import secrets
import shutil
import signal
from dataclasses import dataclass
from pathlib import Path

from . import web
from .network import Network
from .processes import Processes, eventually
from .web import Endpoint

ORGANISATIONS = ("acme", "bolt", "cora", "dune")
NEWCOMER = "eden"
EVERYBODY = (*ORGANISATIONS, NEWCOMER)
# One for its node, and one for its gateways and commands.
MACHINES_PER_ORGANISATION = 2
NODE_PORT = 27100
OPS_PORT = 27200
HTTP_PORT = 26657
KAFKA_PORT = 9092
LABEL = "gateway"


@dataclass
class Member:
    node: int
    node_keys: str
    admin_keys: str
    client_keys: str
    client_directory: str
    # These are empty until an admin has looked them up.
    admin_id: str = ""
    client_id: str = ""


class Cluster:
    """Node k belongs to organisation k. A restored cluster has its own numbers, which `numbered` translates."""

    def __init__(self, program: Path, network: Network, directory: Path, processes: Processes) -> None:
        # What the next command or server runs.
        self.program = program
        self.directory = directory
        # False while the protocol version is below 5.
        self.has_history = True
        # The gateway of this organisation serves Kafka's clients from its next start on.
        self.kafka_user: str | None = None
        self.members: dict[str, Member] = {}
        self.numbered: list[int] = []
        self._processes = processes
        count = len(network.machines) // MACHINES_PER_ORGANISATION
        self._node_machines = network.machines[:count]
        self._offices = dict(zip(EVERYBODY[:count], network.machines[count:], strict=True))
        self._node_ports = [NODE_PORT] * count
        self.ops = [Endpoint(machine.private, OPS_PORT) for machine in self._node_machines]
        self.gateways: dict[str, list[Endpoint]] = {}
        # What deploy/twostep.service sets: `auto` means two lanes on up to four cores.
        self.node_options = {"lanes": "2"}

    @property
    def nodes(self) -> list[int]:
        return [member.node for member in self.members.values()]

    async def form(self) -> None:
        """docs/forming.md, until the nodes run. Releases without a history know neither members nor compression."""
        flags = ["--compression"] if self.has_history else []
        flags += ["--kafka"] if self.kafka_user else []
        for name in ORGANISATIONS:
            member = self.members[name] = await self.create_keys(name)
            admin, client = (f"{name}=", f"{name}/{LABEL}=") if self.has_history else ("", "")
            flags += [
                f"--member {name}={self.address(member.node)},{member.node_keys}",
                f"--admin {admin}{member.admin_keys}",
                f"--client {client}{member.client_keys}",
            ]
        await self.run(ORGANISATIONS[0], f"cluster new --order --encryption on {' '.join(flags)}")
        self.numbered = self.nodes
        for name, member in self.members.items():
            for role in "node", "admin", "client":
                await self.run(name, f"join {name}/{role} --cluster cluster.toml")
            self.start_node(member.node)
        await self.wait_for_nodes()

    async def create_keys(self, name: str) -> Member:
        (self.directory / name).mkdir(exist_ok=True)
        return Member(
            EVERYBODY.index(name),
            await self.run(name, f"keygen {name}/node --node"),
            await self.run(name, f"keygen {name}/admin --admin"),
            await self.run(name, f"keygen {name}/client"),
            f"{name}/client",
        )

    async def run(
        self, organisation: str, command: str, lasts_s: float = 0, statuses: tuple[int, ...] = (0,), lines: bytes = b""
    ) -> str:
        return await self._processes.run(self._words(self._offices[organisation].prefix, command), lasts_s, statuses, lines)

    async def run_at_node(self, node: int, command: str) -> str:
        return await self._processes.run(self._words(self._node_machines[node].prefix, command))

    async def start_gateway(self, organisation: str) -> Endpoint:
        gateways = self.gateways.setdefault(organisation, [])
        number = len(gateways)
        gateways.append(Endpoint(self._offices[organisation].private, HTTP_PORT + number, secrets.token_hex(32)))
        token = self.directory / organisation / f"token-{number}"
        token.touch(0o600)
        token.write_text(gateways[number].token)
        await self._start_gateway(organisation, number)
        return gateways[number]

    async def restart_gateway(self, organisation: str) -> None:
        """With the present program, and the present directory of the client."""
        await self._processes.stop(f"gateway-{organisation}-0", signal.SIGTERM)
        await self._start_gateway(organisation, 0)

    async def remove_gateway(self, organisation: str) -> None:
        del self.gateways[organisation]
        await self._processes.stop(f"gateway-{organisation}-0", signal.SIGTERM)

    def start_node(self, node: int) -> None:
        self._start(node, f"node --config {node_directory(node)}/config.toml")

    def start_joining(self, node: int, helper: int, fingerprint: str) -> None:
        self._start(node, f"join {node_directory(node)} --from {self.address(helper)} --id {fingerprint}")

    async def stop_node(self, node: int, how: signal.Signals) -> None:
        await self._processes.stop(f"node-{node}", how)

    async def start_successor(self, node: int) -> str:
        """docs/membership.md, "Replace a dead node". Returns what the admins must submit."""
        await asyncio.to_thread(shutil.rmtree, self.directory / node_directory(node))
        helper = next(other for other in self.nodes if other != node)
        fingerprint = await self.fingerprint(EVERYBODY[helper])
        keys = await self.run_at_node(node, f"keygen {node_directory(node)} --node")
        self._node_ports[node] += 1
        self.start_joining(node, helper, fingerprint)
        return f"{self.address(node)},{keys}"

    async def fingerprint(self, name: str) -> str:
        shown = await self.run(name, f"cluster show --json --cluster {name}/admin")
        return str(json.loads(shown)["fingerprint"])

    async def back_up(self, node: int) -> None:
        """docs/runbook.md, "Make a backup"."""
        name = EVERYBODY[node]
        decree = await self.run(name, f"cluster snapshot --cluster {name}/admin")
        await self.run_at_node(node, f"backup {name}/saved --dir {node_directory(node)} --decree {decree}")
        await self.run_at_node(node, f"backup {name}/saved")
        await asyncio.to_thread(shutil.rmtree, self.directory / name / "saved")

    async def wait_for_nodes(self) -> None:
        await self.wait_ready(*(self.ops[node] for node in self.nodes))

    async def wait_ready(self, *servers: Endpoint) -> None:
        async def are_ready() -> bool:
            self._processes.check()
            return all([(await web.ask(server, "GET", "/readyz")).status == 200 for server in servers])

        await eventually(f"{', '.join(map(str, servers))} ready", are_ready)

    def address(self, node: int) -> str:
        return f"{self._node_machines[node].public}:{self._node_ports[node]}"

    def broker(self, organisation: str) -> Endpoint:
        """The token of the gateway is also the password of Kafka's clients."""
        return self.gateways[organisation][0]._replace(port=KAFKA_PORT)

    async def _start_gateway(self, organisation: str, number: int) -> None:
        """deploy/twostep-gateway.service"""
        gateway = self.gateways[organisation][number]
        client = self.members[organisation].client_directory
        command = f"gateway --cluster {client} --http {gateway} --http-token-file {organisation}/token-{number}"
        if organisation == self.kafka_user:
            command += f" --kafka {self.broker(organisation)} --kafka-password-file {organisation}/token-{number}"
        self._processes.start(f"gateway-{organisation}-{number}", self._words(self._offices[organisation].prefix, command))
        await self.wait_ready(gateway)

    def _start(self, node: int, command: str) -> None:
        options = {**self.node_options, "ops": str(self.ops[node])}
        variables = {f"TWOSTEP_{name.upper()}": value for name, value in options.items()}
        self._processes.start(f"node-{node}", self._words(self._node_machines[node].prefix, command), variables)

    def _words(self, prefix: tuple[str, ...], command: str) -> list[str]:
        return [*prefix, str(self.program), *command.split()]


def node_directory(node: int) -> str:
    return f"{EVERYBODY[node]}/node"
