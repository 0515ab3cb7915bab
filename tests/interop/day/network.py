"""The machines of a scene. Each node and each gateway has one.

    machine ── link with a rate ──┐
    machine ── link with a rate ──┤ router ── delay line
    machine ── link with a rate ──┘

A second, unlimited link leads from each machine to the scene, which plays the applications beside a
gateway and the monitoring beside a node. On loopback, all machines share the scene's network.
"""

import multiprocessing
import subprocess
from dataclasses import dataclass
from pathlib import Path

from . import delay_line

DELAY_S = 0.010
LINK_BYTES_PER_S = 50_000_000 // 8


@dataclass(frozen=True)
class Machine:
    # Other machines reach it here.
    public: str
    # The scene reaches it here.
    private: str
    # These words run a command on it.
    prefix: tuple[str, ...] = ()


@dataclass(frozen=True)
class Network:
    machines: list[Machine]
    link_bytes_per_s: int | None


def loopback(count: int) -> Network:
    return Network([Machine(f"127.77.{k}.2", f"127.78.{k}.2") for k in range(count)], None)


def links(count: int) -> Network:
    """Needs a sandbox, which also removes all this. Call it before the first thread starts."""
    device = delay_line.open_device("delay")
    multiprocessing.get_context("fork").Process(target=delay_line.run, args=(device, DELAY_S), daemon=True).start()
    settings = Path("/proc/sys/net/ipv4")
    (settings / "ip_forward").write_text("1")
    # Packets return from the delay line with the addresses of other links.
    for name in "all", "delay":
        (settings / f"conf/{name}/rp_filter").write_text("0")
    _shell("""
        mkdir -p /run/netns && mount -t tmpfs names /run/netns
        ip link set delay txqueuelen 10000 up
        ip route add default dev delay table 100
    """)
    rate = f"root tbf rate {LINK_BYTES_PER_S}bps burst 32k latency 50ms"
    for k in range(count):
        _shell(f"""
            ip netns add m{k}
            ip -n m{k} link set lo up
            ip link add public{k} up type veth peer name public netns m{k}
            ip link add private{k} up type veth peer name private netns m{k}
            ip address add 10.77.{k}.1/24 dev public{k}
            ip address add 10.78.{k}.1/24 dev private{k}
            ip -n m{k} address add 10.77.{k}.2/24 dev public
            ip -n m{k} address add 10.78.{k}.2/24 dev private
            ip -n m{k} link set public up
            ip -n m{k} link set private up
            ip -n m{k} route add 10.77.0.0/16 via 10.77.{k}.1
            ip rule add iif public{k} lookup 100
            tc qdisc add dev public{k} {rate}
            tc -n m{k} qdisc add dev public {rate}
        """)
    machines = [Machine(f"10.77.{k}.2", f"10.78.{k}.2", ("nsenter", f"--net=/run/netns/m{k}")) for k in range(count)]
    return Network(machines, LINK_BYTES_PER_S)


def _shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)
