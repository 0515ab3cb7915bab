"""A lone call between distant nodes, where the number of message delays decides the latency."""

from peers import network
from tables import Rows, number, read

# The seconds of a run, by the delay in ms.
SECONDS = {10: 2, 40: 3}
TENTATIVE = ", with tentative execution"
SYSTEMS = {
    "`fab`": "--mode fab --tentative=off",
    "`lean`": "--mode lean --tentative=off",
    f"`fab`{TENTATIVE}": "--mode fab --tentative=on",
    f"`lean`{TENTATIVE}": "--mode lean --tentative=on",
}
# In both modes, this node has all roles and does not lead.
DOWN = 3


def columns(p50_ms: float, p99_ms: float, is_one_down: bool) -> dict[str, float]:
    prefix = "one node down: " if is_one_down else ""
    return {f"{prefix}p50, ms": p50_ms, f"{prefix}p99, ms": p99_ms}


def lone_call(system: str, delay_ms: int, is_one_down: bool) -> dict[str, float]:
    links = f"--delay-ms {delay_ms}" + (f" --down {DOWN}" if is_one_down else "")
    load = f"--clients 1 --pipeline 1 --op-bytes 512 --for {SECONDS[delay_ms]}s"
    speed = network(links, load, f"--durability memory {SYSTEMS[system]}")["twostep"]
    return columns(speed["p50, ms"], speed["p99, ms"], is_one_down)


def figures() -> Rows:
    return {f"{system}; {ms} ms": lone_call(system, ms, False) | lone_call(system, ms, True) for ms in SECONDS for system in SYSTEMS}


def summary(page: str) -> str:
    """The median p50 with all nodes, from the tables of the page."""
    rows = read(page, "bft-smart") | read(page, "steps")

    def line(system: str) -> str:
        cells = (number(rows[f"{system}; {ms} ms"][0][0]) for ms in SECONDS)
        return f"| {' | '.join([system, *cells])} |"

    return "\n".join(
        [
            f"| a lone call, p50 in ms | {' | '.join(f'{ms} ms one way' for ms in SECONDS)} |",
            "|---" * (len(SECONDS) + 1) + "|",
            *map(line, ("BFT-SMaRt", "`fab`", "`lean`", f"`fab`{TENTATIVE}", f"`lean`{TENTATIVE}")),
        ]
    )
