"""What a gateway spends on `POST /order`, beside a bare HTTP server."""

import re

from ordering import cpu_s
from support import Cluster, eventually, listens
from tables import Rows

SCRIPT = """
local sent, body = 0, string.rep("x", 512)
request = function()
  sent = sent + 1
  return wrk.format("POST", "/order", {["Idempotency-Key"] = "key-" .. sent}, body)
end
done = function(summary, latency)
  print("result", summary.requests, summary.duration, latency:percentile(99))
end
"""


def measure(server: str, connections: int) -> dict[str, float]:
    """`server` takes its address last."""
    with Cluster("--state-machine null") as cluster:
        cluster.start_nodes()
        cluster.start("server", f"{server} 127.0.0.1:{cluster.http_port}")
        eventually("the server listens", lambda: listens(cluster.http_port))
        (cluster.path / "post.lua").write_text(SCRIPT)
        pid = cluster.processes["server"].pid
        before = cpu_s(pid)
        output = cluster.run(f"wrk -t 1 -c {connections} -d 6s -s post.lua {cluster.url}")
        assert "Non-2xx" not in output and "Socket errors" not in output, output
        requests, took_us, p99_us = map(float, re.findall(r"result\s(.*)", output)[0].split())
        return {"a second": 1e6 * requests / took_us, "p99, ms": p99_us / 1000, "its CPU for each, µs": 1e6 * (cpu_s(pid) - before) / requests}


def figures() -> Rows:
    gateway = "twostep gateway --cluster ../client-0"
    return {
        "a bare server of hyper; 100": measure("bare_http", 100),
        "the gateway; 100": measure(f"{gateway} --http", 100),
        "the gateway; 900": measure(f"{gateway} --http", 900),
        "with `--http-threads 2`; 900": measure(f"{gateway} --http-threads 2 --http", 900),
    }
