"""A Kafka broker, the control of these tests. It starts slowly, so the tests share it and each gets a new topic."""

import atexit
import functools
import itertools

from confluent_kafka.admin import AdminClient, NewTopic
from processes import PATIENCE_S, Servers, call, java
from support import free_port, listens
from topic import Topic


class Broker:
    def __init__(self, servers: Servers) -> None:
        self._servers, self._port, self._numbers = servers, free_port(), itertools.count()
        self._address, controller = f"127.0.0.1:{self._port}", f"127.0.0.1:{self._port + 1}"
        settings: dict[str, object] = {
            "node.id": 1,
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{self._address},CONTROLLER://{controller}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": servers.path / "data",
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "group.initial.rebalance.delay.ms": 1000,
            "auto.create.topics.enable": "false",
        }
        self._settings = servers.write_settings("broker.properties", settings)
        call([*java("kafka.tools.StorageTool"), "format", "--cluster-id", "twostep-control-broker", "--config", self._settings])
        self._start()

    def new_topic(self) -> Topic:
        name = f"order-{next(self._numbers)}"
        admin = AdminClient({"bootstrap.servers": self._address, "log_level": 2})
        admin.create_topics([NewTopic(name, 1, config={"message.timestamp.type": "LogAppendTime"})])[name].result(PATIENCE_S)
        self._servers.wait_until("the broker knows the topic", lambda: name in admin.list_topics(timeout=PATIENCE_S).topics)
        return Topic(self._address, name, self._kill_and_restart)

    def _start(self) -> None:
        self._servers.start("broker", [*java("kafka.Kafka"), self._settings])
        self._servers.wait_until("the broker listens", lambda: listens(self._port))

    def _kill_and_restart(self) -> None:
        """No other broker can take over, so this one returns."""
        self._servers.kill("broker")
        self._start()


@functools.cache
def shared_broker() -> Broker:
    servers = Servers()
    atexit.register(servers.__exit__, None)
    return Broker(servers)
