"""The Redis gateway, beside one Redis server that syncs each write."""

from support import Cluster, eventually, free_port, listens
from tables import Rows

SCRIPT = "return(redis.call('incr',KEYS[1]))"
MANY = "-P 16 -c 50 -n 100000 -r 100000 -d 200"
LOADS = {
    f"`-t set {MANY}`, a second": f"-t set {MANY}",
    "the same with `-t get`": f"-t get {MANY}",
    "`-c 50`, a script that increments one key, a second": f"-c 50 -n 10000 eval {SCRIPT} 1 hot",
    "the same with a random key for each call": f"-c 50 -n 10000 -r 100000 eval {SCRIPT} 1 n:__rand_int__",
    "`-t set -c 1`: an ordered write, p50, ms": "-t set -c 1 -n 1000",
    "`-t get -c 1`: a fresh read, p50, ms": "-t get -c 1 -n 1000",
}


def benchmark(cluster: Cluster, port: int, flags: str) -> float:
    fields = cluster.run(f"redis-benchmark -p {port} --csv {flags}").splitlines()[-1].split('","')
    # From the end: the rate, then the mean, least, p50, p95, p99 and longest time.
    return float(fields[-4] if "-c 1 " in flags else fields[-7])


def figures() -> Rows:
    rows: Rows = {label: {} for label in LOADS}
    for column, flags in ("twostep", ""), ("with `--state disk`", "--state disk --state-cache-bytes 8MiB"):
        with Cluster(f"--snapshot-every 256 {flags}") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            for label, load in LOADS.items():
                rows[label][column] = benchmark(cluster, cluster.redis_port, load)
    with Cluster() as folder:
        port = free_port()
        folder.start("redis", f"redis-server --port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always")
        eventually("Redis listens", lambda: listens(port))
        for label, load in LOADS.items():
            rows[label]["one Redis server"] = benchmark(folder, port, load)
    return rows
