"""Gives each test an empty topic: that of a new cluster with two gateways, or one of the control's broker."""

import os
import unittest
from collections.abc import Iterator
from contextlib import contextmanager

from broker import shared_broker
from confluent_kafka.admin import AdminClient
from processes import PATIENCE_S
from records import Consumed, Record
from support import Cluster, eventually, free_port
from topic import Topic

IS_CONTROL = bool(os.environ.get("KAFKA_CONTROL"))
SENDER_HEADER = "twostep-client"
differs_from_kafka = unittest.skipIf(IS_CONTROL, "Kafka differs here")


@contextmanager
def empty_topic() -> Iterator[Topic]:
    if IS_CONTROL:
        yield shared_broker().new_topic()
        return
    with Cluster("--order --kafka") as cluster:
        cluster.start_nodes()
        gateways = {start_gateway(cluster, name): name for name in ("gateway-0", "gateway-1")}
        for address in gateways:
            eventually(f"{address} names both gateways and a leader", lambda at=address: announced_leader(at, set(gateways)))

        def kill_leader() -> None:
            leader = eventually("a gateway leads", lambda: announced_leader(",".join(gateways), set(gateways)))
            cluster.stop(gateways[leader])

        yield Topic(",".join(gateways), "order", kill_leader)


def as_produced(consumed: Consumed) -> Record:
    """The record without the header that names its sender. A gateway adds exactly one."""
    record = consumed.record
    headers = tuple(header for header in record.headers if header[0] != SENDER_HEADER)
    assert len(record.headers) - len(headers) == (0 if IS_CONTROL else 1), consumed
    return record._replace(headers=headers)


def start_gateway(cluster: Cluster, name: str) -> str:
    address = f"127.0.0.1:{free_port()}"
    cluster.start(name, f"twostep gateway --cluster ../client-0 --kafka {address}")
    eventually(f"{name} is ready", lambda: f"READY for Kafka clients at {address}" in cluster.log(name))
    return address


def announced_leader(bootstrap: str, gateways: set[str]) -> str | None:
    """The leader's address, if the brokers are exactly these gateways."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    metadata = admin.list_topics("order", PATIENCE_S)
    brokers = {number: f"{broker.host}:{broker.port}" for number, broker in metadata.brokers.items()}
    partition = metadata.topics["order"].partitions.get(0)
    return brokers.get(partition.leader) if partition and set(brokers.values()) == gateways else None
