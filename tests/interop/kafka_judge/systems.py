"""Four nodes of twostep with two gateways, or one broker of Kafka, as real processes."""

import json
import os
import socket
import time
from abc import ABC, abstractmethod
from http.client import HTTPConnection, HTTPException
from ipaddress import IPv4Address
from pathlib import Path

from faults import FAULTY_FLAGS, LIAR

from .library import REQUEST_MS
from .plan import Plan
from .processes import Processes, Stuck
from .progress import BOUND_S

# Node or gateway K uses each port plus K.
NODE_PORT, OPS_PORT, BROKER_PORT, CONTROLLER_PORT = 9510, 9520, 9530, 9540
GATEWAY_TIMEOUT_S = 2
NODES = [f"node-{number}" for number in range(4)]


class System(ABC):
    """A *gateway* is a process that serves Kafka clients, so Kafka's broker is one."""

    gateways: dict[str, str]
    # If a quorum stands still for this long, requests end with a time-out.
    timeout_s: float
    ready_line: str

    def __init__(self, processes: Processes, plan: Plan) -> None:
        self.processes, self.plan = processes, plan
        # Each process has its own loopback address, so parallel seeds share no port.
        self.host = str(IPv4Address("127.128.0.0") + os.getpid())

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def gateway_command(self, name: str) -> list[str]: ...

    def start_gateways(self, *names: str) -> None:
        def starts() -> list[int]:
            logs = map(self.processes.log, names)
            return [log.read_text(errors="replace").count(self.ready_line) if log.exists() else 0 for log in logs]

        expected = [count + 1 for count in starts()]
        for name in names:
            self.processes.start(name, self.gateway_command(name))
        self.processes.wait_until("does-not-start", lambda: " or ".join(names), lambda: starts() == expected)


class Twostep(System):
    timeout_s = GATEWAY_TIMEOUT_S
    ready_line = "READY for Kafka clients at"
    testnet_flags = "--order --kafka"

    def __init__(self, processes: Processes, plan: Plan, program: str) -> None:
        super().__init__(processes, plan)
        self.program = program
        self.gateways = {f"gateway-{number}": f"{self.host}:{BROKER_PORT + number}" for number in range(2)}
        # The directory of the present cluster. The gateways keep their client's first directory.
        self.home = "first"
        self.cluster_flags = f"--host {self.host} --base-port {NODE_PORT} --ops {self.host}:{OPS_PORT} {FAULTY_FLAGS}"

    def start(self) -> None:
        compression = "--compression" if self.plan.has_compression else ""
        self._run(f"testnet --dir {self.home} {self.testnet_flags} {compression} {self.cluster_flags}")
        self.start_nodes(*NODES)
        if self.plan.retention_s:
            self._administer(f"cluster set retention={self.plan.retention_s}s --yes")
        self.start_gateways(*self.gateways)

    def gateway_command(self, name: str) -> list[str]:
        flags = f"--cluster first/client-0 --timeout {GATEWAY_TIMEOUT_S}s --kafka {self.gateways[name]}"
        return [self.program, "gateway", *flags.split()]

    def start_nodes(self, *names: str) -> None:
        for name in names:
            self.processes.start(name, [self.program, "node", "--config", f"{self.home}/{name}/config.toml"])
        self.wait_for_nodes()

    def wait_for_nodes(self) -> None:
        def unready() -> list[str]:
            return [name for number, name in enumerate(NODES) if not self._is_ready(number)]

        self.processes.wait_until("node-not-ready", lambda: str(unready()), lambda: not unready())

    def let_the_liar_lead(self) -> bool:
        """The cluster may refuse that."""
        return self.processes.run([self.program, "lead", str(LIAR), "--dir", self.home], must_succeed=False) is not None

    def lie(self, strategy: str | None) -> None:
        request = {"request": "misbehave"} | ({"strategy": strategy} if strategy else {})
        with socket.socket(socket.AF_UNIX) as control:
            control.settimeout(BOUND_S)
            control.connect(str(self.processes.folder / self.home / NODES[LIAR] / "control.sock"))
            control.sendall(json.dumps(request).encode() + b"\n")
            with control.makefile() as answers:
                if (answer := json.loads(answers.readline())) != "done":
                    raise Stuck("command-failed", f"{request}: {answer}")

    def back_up_at_a_snapshot(self, node: str) -> tuple[list[str], float]:
        """Returns the backup, and the time up to which it must have everything."""
        began = time.monotonic()
        decree = self._administer("cluster snapshot").strip()
        self._run(f"backup saved --dir {self.home}/{node} --decree {decree}")
        return ["saved"], began

    def back_up_stopped(self, nodes: list[str]) -> list[str]:
        for node in nodes:
            self._run(f"backup saved-{node} --dir {self.home}/{node}")
        return [f"saved-{node}" for node in nodes]

    def restore(self, backups: list[str]) -> None:
        self.home = "restored"
        self._run(f"restore {' '.join(backups)} --dir {self.home} {self.cluster_flags}")
        self._run(f"join first/client-0 --cluster {self.home}/client-0/cluster.toml")
        self.start_nodes(*NODES)

    def _run(self, words: str) -> str:
        return self.processes.run([self.program, *words.split()]) or ""

    def _administer(self, words: str) -> str:
        return self._run(f"{words} --cluster {self.home}/admin-0 --timeout {BOUND_S}s")

    def _is_ready(self, node: int) -> bool:
        connection = HTTPConnection(self.host, OPS_PORT + node, timeout=5)
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except OSError, HTTPException:
            return False
        finally:
            connection.close()


class Kafka(System):
    """One process is the broker and the controller. The first producer creates the topic."""

    timeout_s = REQUEST_MS / 1000
    ready_line = "Kafka Server started"

    def __init__(self, processes: Processes, plan: Plan, jars: Path) -> None:
        super().__init__(processes, plan)
        self.gateways = {"broker": f"{self.host}:{BROKER_PORT}"}
        # These options shorten the start.
        self.java = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*"]

    def start(self) -> None:
        lines = [f"{key}={value}\n" for key, value in self._settings().items()]
        (self.processes.folder / "broker.properties").write_text("".join(lines))
        storage = (
            "kafka.tools.StorageTool format --standalone --cluster-id a2Fma2EtanVkZ2UtMDAwMQ --config broker.properties"
        )
        self.processes.run([*self.java, *storage.split()])
        self.start_gateways("broker")

    def gateway_command(self, name: str) -> list[str]:
        # A broker that is frozen beyond its session fences itself, and then announces no broker.
        # But a restarted one waits for the end of its earlier session, so that must be short.
        session_ms = 2_000 if self.processes.log(name).exists() else 60_000
        override = f"broker.session.timeout.ms={session_ms}"
        return [*self.java, "kafka.Kafka", "broker.properties", "--override", override]

    def _settings(self) -> dict[str, object]:
        controller = f"{self.host}:{CONTROLLER_PORT}"
        settings: dict[str, object] = {
            "node.id": 0,
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{self.gateways['broker']},CONTROLLER://{controller}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": controller,
            "log.dirs": "data",
            "log.message.timestamp.type": "LogAppendTime",
            "log.cleaner.enable": "false",
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "group.initial.rebalance.delay.ms": 1000,
            "broker.heartbeat.interval.ms": 300,
        }
        if self.plan.retention_s:
            settings |= {
                "log.retention.ms": self.plan.retention_s * 1000,
                "log.roll.ms": 1_000,
                "log.retention.check.interval.ms": 300,
                "log.initial.task.delay.ms": 0,
            }
        return settings
