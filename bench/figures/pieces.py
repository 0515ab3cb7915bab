"""Each piece of the engine, on and off."""

import re
import subprocess
import sys

from loads import report
from peers import network
from tables import Rows

# The flags of each row, and the driver that must run.
ON_LOOPBACK = {
    "": "io_uring",
    "--driver mio": "mio",
    "--transport udp --mtu 1472": "udp",
    "--in-flight 1": "io_uring",
    "--lanes 2": "io_uring",
    "--pin auto": "io_uring",
    "--spin-us 50": "io_uring",
}
WITH_ALL_CORES = {
    "lanes=1": "io_uring",
    "lanes=2": "io_uring",
    "lanes=2 pin=auto": "io_uring",
    "lanes=2 spin_us=50": "io_uring",
    "lanes=2 driver=mio": "mio",
}
FED = re.compile(r"^(.*): (\d+) calls a second; driver: (\w+)", re.MULTILINE)


def require_driver(row: str, ran: str | None, wanted: str) -> None:
    """A node falls back to mio if the system refuses io_uring, and the row would then compare mio with itself."""
    if ran != wanted:
        sys.exit(f"the row `{row or 'none'}` needs the driver {wanted}, but the nodes reported {ran or 'no driver'}")


def on_loopback() -> Rows:
    rows = {}
    for flags, driver in ON_LOOPBACK.items():
        command = f"bench --mode fab --durability sync {flags}"
        loaded, lone = report(f"{command} --for 2s"), report(f"{command} --for 500ms --clients 1 --pipeline 1")
        for run in loaded, lone:
            require_driver(flags, run.get("driver"), driver)
        rows[f"`{flags}`" if flags else "none"] = {
            "a second": loaded["ops_per_s"],
            "p99, ms": loaded["p99_us"] / 1000,
            "CPU for each, µs": loaded["cpu_us_per_op"],
            "lone call, p50, ms": lone["p50_us"] / 1000,
            "its system calls": lone["syscalls_per_op"],
        }
    return rows


def on_links() -> Rows:
    def run(loss_percent: int, testnet: str, load: str) -> dict[str, float]:
        return network(f"--delay-ms 10 --loss-per-mille {10 * loss_percent}", load, f"--mode fab {testnet}")["twostep"]

    def full(loss_percent: int, testnet: str) -> dict[str, float]:
        speed = run(loss_percent, testnet, "--for 2s")
        return {name: speed[name] for name in ("a second", "p99, ms")}

    rows = {}
    for loss in 0, 1, 5:
        for flags in "--transport tcp", "--transport udp":
            light = run(loss, flags, "--rate 500 --for 2s")
            rows[f"`{flags}`; {loss} %"] = full(loss, flags) | {f"at 500 a second: {name}": light[name] for name in ("p50, ms", "p99, ms")}
    return rows | {f"`{flags}`; 0 %": full(0, flags) for flags in ("--in-flight 1", "--in-flight 64")}


def with_all_cores() -> Rows:
    output = subprocess.check_output(["fed_node", "1", *WITH_ALL_CORES], text=True, timeout=600)
    found = {options: (float(rate), driver) for options, rate, driver in FED.findall(output)}
    for options, driver in WITH_ALL_CORES.items():
        require_driver(options, found[options][1], driver)
    return {f"`{options}`": {"calls a second": rate} for options, (rate, _) in found.items()}
