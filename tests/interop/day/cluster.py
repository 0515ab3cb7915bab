"""What the operators of four organisations do, by the words of the manual."""

import asyncio
import secrets
import shutil
import signal
from pathlib import Path

from . import web
from .network import Network
from .processes import Processes, eventually
from .web import Endpoint

ORGANISATIONS = ("acme", "bolt", "cora", "dune")
NODES = range(len(ORGANISATIONS))
# One for each node, and one for each organisation's gateways and commands.
MACHINES = 2 * len(ORGANISATIONS)
NODE_PORT = 27100
OPS_PORT = 27200
HTTP_PORT = 26657
ADMINS_NEEDED = 3


class Cluster:
    """Node k belongs to organisation k."""

    def __init__(self, program: Path, network: Network, directory: Path, processes: Processes) -> None:
        self._program = str(program)
        self._directory = directory
        self._processes = processes
        self._node_machines = network.machines[: len(NODES)]
        self._offices = dict(zip(ORGANISATIONS, network.machines[len(NODES) :], strict=True))
        self._node_ports = [NODE_PORT for _ in NODES]
        self.ops = [Endpoint(machine.private, OPS_PORT) for machine in self._node_machines]
        self.gateways: dict[str, list[Endpoint]] = {name: [] for name in ORGANISATIONS}
        # What deploy/twostep.service sets: `auto` means two lanes on up to four cores.
        self.node_options = {"lanes": "2"}

    async def form(self) -> None:
        """docs/forming.md"""
        flags = []
        for node, name in enumerate(ORGANISATIONS):
            (self._directory / name).mkdir(exist_ok=True)
            flags += [
                f"--member {name}={self._address(node)},{await self.run(name, f'keygen {name}/node --node')}",
                f"--admin {await self.run(name, f'keygen {name}/admin --admin')}",
                f"--client {await self.run(name, f'keygen {name}/client')}",
            ]
        await self.run(ORGANISATIONS[0], f"cluster new --order --encryption on {' '.join(flags)}")
        for node, name in enumerate(ORGANISATIONS):
            for role in "node", "admin", "client":
                await self.run(name, f"join {name}/{role} --cluster cluster.toml")
            self.start_node(node)
        await self.wait_ready(*self.ops)

    async def run(self, organisation: str, command: str, lasts_s: float = 0, statuses: tuple[int, ...] = (0,)) -> str:
        return await self._processes.run(
            [*self._offices[organisation].prefix, self._program, *command.split()], lasts_s, statuses
        )

    async def run_at_node(self, node: int, command: str) -> str:
        return await self._processes.run([*self._node_machines[node].prefix, self._program, *command.split()])

    async def change(self, command: str) -> None:
        """docs/membership.md, "Several admins"."""
        first, *others = ORGANISATIONS[:ADMINS_NEEDED]
        await self.run(first, f"cluster {command} --yes --out change.toml --cluster {first}/admin")
        for name in others:
            await self.run(name, f"cluster sign change.toml --cluster {name}/admin")
        await self.run(others[-1], f"cluster submit change.toml --timeout 5m --cluster {others[-1]}/admin")
        (self._directory / "change.toml").unlink()

    async def show_to_admins(self) -> None:
        """A directory that is unused while all nodes are replaced would know no current address."""
        for name in ORGANISATIONS:
            await self.run(name, f"cluster show --cluster {name}/admin")

    async def start_gateway(self, organisation: str) -> Endpoint:
        """deploy/twostep-gateway.service"""
        office = self._offices[organisation]
        number = len(self.gateways[organisation])
        gateway = Endpoint(office.private, HTTP_PORT + number, secrets.token_hex(32))
        token = f"{organisation}/token-{number}"
        (self._directory / token).touch(0o600)
        (self._directory / token).write_text(gateway.token)
        command = f"gateway --cluster {organisation}/client --http {gateway} --http-token-file {token}"
        self._processes.start(f"gateway-{organisation}-{number}", [*office.prefix, self._program, *command.split()])
        self.gateways[organisation].append(gateway)
        await self.wait_ready(gateway)
        return gateway

    def start_node(self, node: int) -> None:
        self._start(node, f"node --config {node_directory(node)}/config.toml")

    async def stop_node(self, node: int, how: signal.Signals) -> None:
        await self._processes.stop(f"node-{node}", how)

    async def start_successor(self, node: int) -> str:
        """docs/membership.md, "Replace a dead node". Returns what the admins must submit."""
        await asyncio.to_thread(shutil.rmtree, self._directory / node_directory(node))
        helper = (node + 1) % len(NODES)
        shown = await self.run(ORGANISATIONS[helper], f"cluster show --cluster {ORGANISATIONS[helper]}/admin")
        cluster_id = next(line.split()[1] for line in shown.splitlines() if line.startswith("cluster "))
        keys = await self.run_at_node(node, f"keygen {node_directory(node)} --node")
        self._node_ports[node] += 1
        self._start(node, f"join {node_directory(node)} --from {self._address(helper)} --id {cluster_id}")
        return f"{self._address(node)},{keys}"

    async def back_up(self, node: int) -> None:
        """docs/runbook.md, "Make a backup"."""
        name = ORGANISATIONS[node]
        decree = await self.run(name, f"cluster snapshot --cluster {name}/admin")
        await self.run_at_node(node, f"backup {name}/saved --dir {node_directory(node)} --decree {decree}")
        await self.run_at_node(node, f"backup {name}/saved")
        await asyncio.to_thread(shutil.rmtree, self._directory / name / "saved")

    async def wait_ready(self, *servers: Endpoint) -> None:
        async def are_ready() -> bool:
            self._processes.check()
            return all([(await web.ask(server, "GET", "/readyz")).status == 200 for server in servers])

        await eventually(f"{', '.join(map(str, servers))} ready", are_ready)

    def _address(self, node: int) -> str:
        return f"{self._node_machines[node].public}:{self._node_ports[node]}"

    def _start(self, node: int, command: str) -> None:
        options = {**self.node_options, "ops": str(self.ops[node])}
        variables = {f"TWOSTEP_{name.upper()}": value for name, value in options.items()}
        self._processes.start(
            f"node-{node}", [*self._node_machines[node].prefix, self._program, *command.split()], variables
        )


def node_directory(node: int) -> str:
    return f"{ORGANISATIONS[node]}/node"
