"""The loads of `test-network`: slow links, and etcd and NATS JetStream beside twostep."""

import os
import re
import subprocess

from tables import Rows

MEDIAN = re.compile(r"^median: (.*): (\d+) ops/s, p50 (\S+) ms, p99 (\S+) ms", re.MULTILINE)


def network(links: str, load: str, testnet: str = "--snapshot-every 128") -> Rows:
    """By system."""
    command = [os.environ["TEST_NETWORK"], "--twostep", "twostep", "--testnet", testnet, *links.split(), "--", *load.split()]
    os.sync()
    found = MEDIAN.findall(subprocess.check_output(command, text=True, timeout=600))
    return {name_of(system): {"a second": float(rate), "p50, ms": float(p50), "p99, ms": float(p99)} for system, rate, p50, p99 in found}


def name_of(system: str) -> str:
    if "nats" in system.lower():
        return "NATS, synced" if "sync" in system else "NATS"
    return "etcd" if "etcd" in system else "twostep"


def by_system(rows: Rows) -> Rows:
    order = ["twostep", "etcd", "NATS, synced", "NATS"]
    return dict(sorted(rows.items(), key=lambda row: order.index(row[0].split(";")[0])))


def slow_links() -> Rows:
    lone, full = "--clients 1 --pipeline 1", "--clients 64 --pipeline 64"
    cases = [
        ("--delay-ms 10", lone, ""),
        ("--delay-ms 10", lone, "--tentative=off"),
        ("--delay-ms 10", "--rate 2000", ""),
        ("--delay-ms 40", "--rate 2000", ""),
        ("--delay-ms 10 --mbit 200", full, ""),
        ("--delay-ms 10 --mbit 200 --loss-per-mille 10", full, ""),
    ]
    rows = {}
    for links, load, testnet in cases:
        label = f"`{links}{testnet and ' --testnet ' + testnet} -- {load}`"
        rows[label] = network(links, f"{load} --op-bytes 512 --for 10s", f"--snapshot-every 128 {testnet}")["twostep"]
    return rows


def compare(links: str, clients: int) -> Rows:
    load = f"--keys 1000 --op-bytes 512 --clients {clients} --pipeline {clients} --for 6s"
    return network(f"--compare {links}", load, "--snapshot-every 256")


def on_loopback() -> Rows:
    return by_system({f"{system}; {count**2:,}": row for count in (1, 8, 32) for system, row in compare("--loopback", count).items()})


def on_slow_links() -> Rows:
    rates = (20, 1000)
    return by_system({f"{system}; {mbit:,} Mbit/s": row for mbit in rates for system, row in compare(f"--delay-ms 10 --mbit {mbit}", 32).items()})
