"""Followers, mirrors, proofs and appends over HTTP."""

import base64
import http.client
import json
import os
import re
import statistics
import subprocess
import time
from pathlib import Path
from typing import Any

from support import Cluster, eventually, free_port, get
from tables import Rows

FOLLOW = "twostep client follow --cluster"


def bench(cluster: Cluster, flags: str) -> dict[str, Any]:
    output = cluster.run(f"twostep bench --cluster client-0 --signed --json {flags}")
    return json.loads(output.splitlines()[-1])


def cpu_s(pid: int, name: str = "") -> float:
    threads = [one for one in Path(f"/proc/{pid}/task").iterdir() if name in (one / "comm").read_text()]
    return sum(int((one / "schedstat").read_text().split()[0]) for one in threads) / 1e9


def keeping_all() -> Cluster:
    cluster = Cluster()
    for node in range(4):
        cluster.configure(node, "order_bytes", 0)
    cluster.start_nodes()
    return cluster


def quietly(cluster: Cluster, command: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command.split(), cwd=cluster.path, stdout=subprocess.DEVNULL)


def history() -> dict[str, float]:
    with keeping_all() as cluster:
        operations = bench(cluster, "--for 6s")["operations"]
        last = cluster.status(0)["status"]["executed"]
        begun = time.monotonic()
        follower = quietly(cluster, f"{FOLLOW} client-0 --from 1 --until {last}")
        _, follower.returncode, usage = os.wait4(follower.pid, 0)
        rate = operations / (time.monotonic() - begun)
        assert follower.returncode == 0
    return {"operations a second that `client follow` reads from the history": rate, "MiB of memory that it takes": usage.ru_maxrss / 1024}


def idle() -> dict[str, float]:
    with keeping_all() as cluster:
        bench(cluster, "--keep-keys --keys 20000 --op-bytes 200 --for 100ms")
        nodes = [cluster.processes[f"node-{node}"].pid for node in range(4)]

        def percent(commands: list[str]) -> float:
            waiting = [quietly(cluster, command) for command in commands]
            time.sleep(3)
            before = sum(map(cpu_s, nodes))
            time.sleep(3)
            spent = sum(map(cpu_s, nodes)) - before
            for process in waiting:
                assert process.poll() is None
                process.kill()
                process.wait()
            return 100 * spent / 3

        # The nodes still tidy up after the fill.
        time.sleep(5)
        return {
            "% of a core that four idle nodes take": percent([]),
            "the same with a watch on 20,000 keys": percent(["twostep watch bench/ --cluster client-0"]),
            "the same with 64 followers": percent([f"{FOLLOW} client-0"] * 64),
        }


def over_http() -> dict[str, float]:
    with Cluster("--state-machine null") as cluster:
        cluster.start_nodes()
        cluster.start_gateway()
        producer, replica = (http.client.HTTPConnection("127.0.0.1", cluster.http_port) for _ in range(2))
        replica.request("GET", "/order")
        stream, lags = replica.getresponse(), []
        for _ in range(30):
            time.sleep(0.1)
            producer.request("POST", "/order", b"x" * 512)
            producer.getresponse().read()
            answered = time.monotonic()
            stream.readline()
            lags.append(1000 * (time.monotonic() - answered))
        producer.close()
        replica.close()

        line = json.dumps({"operation_base64": base64.b64encode(b"x" * 512).decode()})
        (cluster.path / "body").write_text(f"{line}\n" * 256)
        posted = cluster.run(f"ab -q -k -l -c 32 -n 2000 -p body {cluster.url}/order/batch")
        assert "Non-2xx" not in posted, posted
        batches_per_s = float(re.findall(r"Requests per second: +(\S+)", posted)[0])
        return {
            "ms from the answer to a lone `POST /order` until a replica behind HTTP has it": statistics.median(lags),
            "appends of 512 bytes a second, in batches of 256 on 32 connections": 256 * batches_per_s,
        }


def proof() -> dict[str, float]:
    with keeping_all() as cluster:
        bench(cluster, "--for 1s")
        for window in 512, 1024:
            cluster.run(f"twostep cluster set window={window} --cluster admin-0 --yes")
            bench(cluster, "--for 1s")
        cluster.run(f"{FOLLOW} client-0 --proof proof")
        name = re.findall(r"^cluster (\S+)", cluster.run("twostep cluster show --cluster admin-0"), re.MULTILINE)[0]
        proven = json.loads(cluster.run(f"twostep check proof --id {name} --json"))
    return {"operations a second that `twostep check` verifies in a proof of three epochs": proven["operations"] / proven["seconds"]}


def new_mirror() -> dict[str, float]:
    with keeping_all() as cluster:
        keys = "--keep-keys --keys 600000 --op-bytes 512"
        half = round(bench(cluster, f"{keys} --for 3s")["ops_per_s"] / 2)
        cluster.start("load", f"twostep bench --cluster ../client-0 --signed {keys} --rate {half} --for 120s")
        eventually("the keys are filled", lambda: "ops/s" in cluster.log("load"))
        port, begun = free_port(), time.monotonic()
        cluster.start("mirror", f"twostep mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{port}")
        eventually("the mirror is current", lambda: get(port, "/readyz")[0] == 200)
        assert cluster.processes["load"].poll() is None
        return {"s until a new mirror of 300 MB is ready, under half the peak load": time.monotonic() - begun}


def figures() -> Rows:
    parts = over_http, history, idle, new_mirror, proof
    return {label: {"result": figure} for part in parts for label, figure in part().items()}
