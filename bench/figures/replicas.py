"""A replica behind a gateway that is far from the nodes: history, and fresh reads."""

import http.client
import json
import re
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ordering import bench
from support import Cluster
from tables import Rows

WAYS_MS = 40, 120
HISTORY_BYTES = 500e6
OPERATION_BYTES = 4096
READING_S = 8


@contextmanager
def with_history(program: str = "twostep") -> Iterator[Cluster]:
    with Cluster("--state-machine null", program=program) as cluster:
        for node in range(4):
            cluster.configure(node, "order_bytes", 0)
            cluster.start(f"node-{node}", f"{program} node --config config.toml --faults true")
        cluster.wait_ready()
        ordered = 0
        while ordered < HISTORY_BYTES:
            ordered += OPERATION_BYTES * bench(cluster, f"--order --op-bytes {OPERATION_BYTES} --for 1s")["operations"]
        yield cluster


def move_clients(cluster: Cluster, way_ms: int) -> None:
    """Delays each message of a client in both directions. The nodes stay near each other."""
    for node in range(4):
        for peer in set(range(4)) - {node}:
            cluster.control(node, request="fault", peer=peer)
        cluster.control(node, request="fault", delay_min_us=1000 * way_ms, delay_max_us=1000 * way_ms)


def request(cluster: Cluster, path: str) -> http.client.HTTPResponse:
    link = http.client.HTTPConnection("127.0.0.1", cluster.http_port, timeout=60)
    link.request("GET", path, headers={"Connection": "close"})
    answer = link.getresponse()
    assert answer.status == 200, answer.read()
    return answer


def history_mb_per_s(cluster: Cluster) -> float:
    """Counts the bytes of operations, and the time from the request on."""
    begun, lines = time.monotonic(), 0
    with request(cluster, "/order?from=1&until=newest") as stream:
        while time.monotonic() - begun < READING_S and (text := stream.read1(1 << 20)):
            lines += text.count(b"\n")
    return lines * OPERATION_BYTES / 1e6 / (time.monotonic() - begun)


def peak_mib(cluster: Cluster) -> float:
    status = Path(f"/proc/{cluster.processes['gateway'].pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


def place(cursor: str) -> list[int]:
    return [int(number) for number in cursor.split("-")[1].split(".")]


def fresh_read_s(cluster: Cluster) -> float:
    """From the question for the end of the order until a current stream has reached that end."""
    times = []
    producer = http.client.HTTPConnection("127.0.0.1", cluster.http_port, timeout=60)
    with request(cluster, "/order?progress=1") as stream:
        for _ in range(5):
            producer.request("POST", "/order", b"x")
            producer.getresponse().read()
            begun = time.monotonic()
            end = place(json.load(request(cluster, "/order/end"))["newest"])
            while place(json.loads(stream.readline())["cursor"]) < end:
                pass
            times.append(time.monotonic() - begun)
    producer.close()
    return statistics.median(times)


def figures() -> Rows:
    rows: Rows = {}
    with with_history() as cluster:
        for way_ms in WAYS_MS:
            move_clients(cluster, way_ms)
            cluster.start_gateway()
            rows[f"{way_ms} ms"] = {
                "history, MB a second": history_mb_per_s(cluster),
                "the gateway's peak, MiB": peak_mib(cluster),
                "round trips of a fresh read": fresh_read_s(cluster) * 500 / way_ms,
            }
            cluster.stop("gateway")
    return rows
