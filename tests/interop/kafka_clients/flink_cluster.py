"""A job manager that runs flink/Counts.java, and task managers with one slot each. Each is a process."""

import json
from typing import Any

from processes import Command, Servers, java
from support import free_port, get
from topic import Topic

JOB_ID = "0" * 31 + "1"
# Flink's start scripts derive these from one total. The registry has its modules, but not those scripts.
TASK_MANAGER_MEMORY = {
    "framework.heap.size": "128m",
    "framework.off-heap.size": "128m",
    "task.heap.size": "256m",
    "task.off-heap.size": "0m",
    "managed.size": "16m",
    "network.min": "64m",
    "network.max": "64m",
    "jvm-metaspace.size": "256m",
    "jvm-overhead.min": "192m",
    "jvm-overhead.max": "192m",
}


class FlinkCluster:
    def __init__(self, servers: Servers, topic: Topic, group: str) -> None:
        self._servers, self._rest_port = servers, free_port()
        self._output = servers.path / "counts"
        hosts = ["jobmanager.rpc.address", "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host"]
        settings: dict[str, object] = {
            **dict.fromkeys([*hosts, "rest.address", "rest.bind-address"], "127.0.0.1"),
            **{f"taskmanager.memory.{name}": size for name, size in TASK_MANAGER_MEMORY.items()},
            "rest.port": self._rest_port,
            "jobmanager.rpc.port": self._rest_port + 1,
            "taskmanager.cpu.cores": 1,
            "taskmanager.numberOfTaskSlots": 1,
            "parallelism.default": 2,
            "execution.checkpointing.interval": "1s",
            "execution.checkpointing.dir": (servers.path / "checkpoints").as_uri(),
            "restart-strategy.type": "fixed-delay",
            "restart-strategy.fixed-delay.attempts": 20,
            # Failed heartbeats reveal a dead task manager, and the default sends one in 10 s.
            "heartbeat.interval": "1s",
            # The REST API would otherwise answer from a cache for 3 s.
            "web.refresh-interval": "100ms",
        }
        self._settings = servers.write_settings("flink/config.yaml", settings, ": ")
        entry = self._command("org.apache.flink.container.entrypoint.StandaloneApplicationClusterEntryPoint")
        job = ["--job-id", JOB_ID, "--job-classname", "Counts", topic.brokers, topic.name, group, self._output.as_uri()]
        servers.start("job-manager", [*entry, *job])

    def start_task_manager(self, name: str) -> None:
        entry = self._command("org.apache.flink.runtime.taskexecutor.TaskManagerRunner")
        self._servers.start(name, [*entry, f"-Dtaskmanager.resource-id={name}"])

    def task_managers(self, vertex_name: str) -> set[str]:
        """The names of those that run the vertex whose name contains this text."""
        [vertex] = [vertex for vertex in self._ask("")["vertices"] if vertex_name in vertex["name"]]
        subtasks = self._ask(f"/vertices/{vertex['id']}")["subtasks"]
        return {subtask["taskmanager-id"] for subtask in subtasks if subtask["status"] == "RUNNING"}

    def restores(self) -> int:
        """How often the job has continued from a checkpoint."""
        return self._ask("/checkpoints")["counts"]["restored"]

    def published(self) -> list[tuple[int, str, int]]:
        """The offset, key and count in each line that a checkpoint has published. The other files start with a dot."""
        lines = (line.split() for file in self._output.glob("*/part-*") for line in file.read_text().splitlines())
        return sorted((int(offset), key, int(count)) for offset, key, count in lines)

    def _command(self, main_class: str) -> Command:
        # Flink's temporary files would outlive a killed process.
        options = [f"-Djava.io.tmpdir={self._servers.path}", "--add-opens=java.base/java.util=ALL-UNNAMED"]
        return [*java(main_class, *options, part="flink"), "--configDir", self._settings.parent]

    def _ask(self, path: str) -> Any:
        status, body = get(self._rest_port, f"/jobs/{JOB_ID}{path}")
        assert status == 200, f"{path}: {status} {body}"
        return json.loads(body)
