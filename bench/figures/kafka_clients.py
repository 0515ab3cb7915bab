"""Kafka's Java clients, on a gateway of twostep and on Kafka."""

import re
from pathlib import Path

import loads
from brokers import Brokers, Shape
from kafka import MANY_CLIENTS, warm_brokers
from support import Cluster, eventually, free_port
from tables import Rows

SHAPES = {
    "one at a time": Shape(1),
    "8,192 in flight": Shape(8192),
    MANY_CLIENTS: Shape(1, producers=100),
}
# Each of Java's clients has several connections.
CROWD = {"800 producers with one a second, and 200 committing consumers": Shape(1, producers=800, rate=1, committing_consumers=200)}


def through_gateway(brokers: Brokers, shape: Shape) -> dict[str, float]:
    with Cluster("--order --kafka") as cluster:
        cluster.start_nodes()
        address = f"127.0.0.1:{free_port()}"
        cluster.start("gateway", f"twostep gateway --cluster ../client-0 --kafka {address}")
        eventually("the gateway is ready", lambda: "READY" in cluster.log("gateway"))
        report = brokers.load_on(address, shape)
        status = Path(f"/proc/{cluster.processes['gateway'].pid}/status").read_text()
        peak_kib = int(re.findall(r"VmHWM:\s*(\d+)", status)[0])
        return loads.speed_of(report) | {"the gateway's peak memory, MiB": peak_kib / 1024}


def one_round(brokers: Brokers) -> Rows:
    rows = {}
    for label, shape in SHAPES.items():
        rows[f"twostep; {label}"] = through_gateway(brokers, shape)
        rows[f"Kafka; {label}"] = loads.speed_of(brokers.measure(shape, False))
        rows[f"Kafka, flushed; {label}"] = loads.speed_of(brokers.measure(shape, True))
    for label, shape in CROWD.items():
        rows[f"twostep; {label}"] = through_gateway(brokers, shape)
        rows[f"Kafka; {label}"] = loads.speed_of(brokers.measure(shape, False))
    return rows


def figures() -> Rows:
    return one_round(warm_brokers())
