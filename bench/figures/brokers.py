"""Three brokers of Kafka on loopback, and the process that puts load on them."""

import json
import os
import subprocess
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import eventually, free_port, listens

# The collector is set as Kafka's own start script sets it. The heap has all its pages before any load.
JVM = [
    "-Xms1g", "-Xmx1g", "-XX:+AlwaysPreTouch", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
]


@dataclass(frozen=True)
class Shape:
    """`in_flight` and `rate` hold for each producer. Without a rate, an answer starts the next append."""

    in_flight: int
    op_bytes: int = 512
    producers: int = 1
    rate: int = 0
    seconds: int = 8
    payload: str = "zeros"
    compresses: bool = False
    # They read beside the consumer that is measured, and commit ten times a second.
    committing_consumers: int = 0

    def flags(self) -> str:
        """Those of `twostep bench` that determine the operations."""
        return f"--producers {self.producers} --op-bytes {self.op_bytes} --payload {self.payload}"


def java(*arguments: str) -> list[str]:
    installed = os.environ["KAFKA"]
    return ["java", *JVM, "-cp", f"{installed}/classes:{installed}/libs/*", *arguments]


def properties(node: int, ports: list[int], folder: Path) -> str:
    """Each broker is a controller, too, at the port after its own."""
    settings = {
        "node.id": node,
        "process.roles": "broker,controller",
        "listeners": f"PLAINTEXT://127.0.0.1:{ports[node]},CONTROLLER://127.0.0.1:{ports[node] + 1}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": ",".join(f"{voter}@127.0.0.1:{port + 1}" for voter, port in enumerate(ports)),
        "log.dirs": folder / f"broker-{node}",
        "auto.create.topics.enable": "false",
        "offsets.topic.num.partitions": 1,
        "log.segment.delete.delay.ms": 500,
        "log.initial.task.delay.ms": 500,
        "replica.fetch.max.bytes": 4 << 20,
        # The kernel sizes these buffers.
        "socket.send.buffer.bytes": -1,
        "socket.receive.buffer.bytes": -1,
        "replica.socket.receive.buffer.bytes": -1,
    }
    return "".join(f"{key}={value}\n" for key, value in settings.items())


@dataclass
class Brokers:
    folder: Path
    load: subprocess.Popen[str]

    def measure(self, shape: Shape, flushes: bool) -> dict[str, float]:
        """The report of the consumer, on a new topic."""
        report = self.load_on("flush" if flushes else "cache", shape)
        eventually("the brokers have deleted the topic", lambda: not any(self.folder.glob("broker-*/load-*")))
        return report

    def load_on(self, target: str, shape: Shape) -> dict[str, float]:
        """`target` is `flush`, `cache`, or the address of a gateway whose order is empty."""
        assert self.load.stdin and self.load.stdout
        payload = self.folder / f"{shape.payload}-{shape.op_bytes}"
        if not payload.exists():
            subprocess.run(["twostep", "bench", *shape.flags().split(), "--save-payload", payload], check=True, timeout=60)
        os.sync()
        words = target, shape.producers, shape.in_flight, shape.op_bytes, shape.rate, shape.seconds
        print(*words, "lz4" if shape.compresses else "none", shape.committing_consumers, payload, file=self.load.stdin, flush=True)
        report = self.load.stdout.readline()
        assert report, "the load on Kafka has ended"
        return json.loads(report)


@contextmanager
def running() -> Iterator[Brokers]:
    with tempfile.TemporaryDirectory() as name, ExitStack() as processes:

        def start(command: list[str], **pipes: Any) -> subprocess.Popen[str]:
            process = processes.enter_context(subprocess.Popen(command, text=True, cwd=name, **pipes))
            processes.callback(process.kill)
            return process

        folder, ports, cluster = Path(name), [free_port() for _ in range(3)], uuid.uuid4().hex[:22]
        for node in range(3):
            file = folder / f"{node}.properties"
            file.write_text(properties(node, ports, folder))
            subprocess.check_output(java("kafka.tools.StorageTool", "format", "-t", cluster, "-c", str(file)), timeout=120)
        for node in range(3):
            start(java("kafka.Kafka", f"{node}.properties"))
        eventually("the brokers listen", lambda: all(map(listens, ports)))
        addresses = ",".join(f"127.0.0.1:{port}" for port in ports)
        yield Brokers(folder, start(java("Load", addresses), stdin=subprocess.PIPE, stdout=subprocess.PIPE))
