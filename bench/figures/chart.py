"""Draws latency over throughput, from the tables of measurements.md."""

import math

from tables import read

# The colour and the dashes of each system, and what its acknowledgement promises.
Systems = dict[str, tuple[str, str, str]]
LOGS: Systems = {
    "twostep": ("#0b6bcb", "", "signed, synced on 3 of 4 nodes; tolerates one liar"),
    "Kafka, flushed": ("#d1690e", "7 4", "flushed on 3 brokers, or on 2 if one has failed; tolerates one crash"),
    "Kafka": ("#57606a", "2 3", "written on those brokers, not flushed; tolerates one crash"),
}
PEERS: Systems = {
    "twostep": ("#0b6bcb", "", "signed, synced on 3 of 4 nodes, executed; tolerates one liar"),
    "etcd": ("#d1690e", "7 4", "synced on 2 of 3 nodes, executed; tolerates one crash"),
    "NATS, synced": ("#2c8a4b", "2 3", "synced on 2 of 3 nodes; tolerates one crash"),
    "NATS": ("#57606a", "1 5", "written on 2 of 3 nodes, not synced; tolerates one crash"),
}
WIDTH, LEFT, RIGHT, TOP, BOTTOM = 860, 60, 830, 50, 290


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{words}</text>'


def line(points: list[tuple[float, float]], colour: str, width: float = 1, dashes: str = "") -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="{width}" stroke-dasharray="{dashes}"/>'


def beside_kafka(page: str) -> str:
    rows = {label: row for label, row in read(page, "kafka").items() if label.endswith(("at a time", "in flight"))}
    return draw("Appends of 512 bytes up to a consumer, with 1, 1,024 and 8,192 in flight. All on the same machine, over loopback", LOGS, rows)


def beside_peers(page: str) -> str:
    title = "Writes of 512 bytes, on 1,000 keys where a system has keys. All on the same machine, over loopback"
    return draw(title, PEERS, read(page, "peers"))


def draw(title: str, systems: Systems, rows: dict[str, list[list[float]]]) -> str:
    step = 20_000 * math.ceil(max(max(row[0]) for row in rows.values()) / 160_000)
    most = step * math.ceil(max(max(row[0]) for row in rows.values()) / step)
    powers = [math.log10(ms) for row in rows.values() for ms in row[1]]
    low, high = math.floor(min(powers)), math.floor(max(powers)) + 1

    def place(rate: float, ms: float) -> tuple[float, float]:
        return LEFT + (RIGHT - LEFT) * rate / most, BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - low) / (high - low)

    parts = [text(LEFT, 18, title), text(LEFT, 40, "median latency, ms. Thin lines span all runs"), text(RIGHT, BOTTOM + 34, "writes a second", "end")]
    for power in range(low, high + 1):
        _, y = place(0, 10**power)
        parts += [line([(LEFT, y), (RIGHT, y)], "#e6e9ed"), text(LEFT - 6, y + 4, f"{10**power:g}", "end")]
    for tick in range(0, most + 1, step):
        x, _ = place(tick, 1)
        parts += [line([(x, TOP), (x, BOTTOM)], "#f1f3f5"), text(x, BOTTOM + 16, f"{tick:,}", "middle")]
    y = BOTTOM + 34
    for system, (colour, dashes, promise) in systems.items():
        points = [row[:2] for label, row in rows.items() if label.split(";")[0] == system]
        parts.append(line([place(rate[0], ms[0]) for rate, ms in points], colour, 2, dashes))
        for rate, ms in points:
            parts.append(line([place(min(rate), ms[0]), place(max(rate), ms[0])], colour))
            parts.append(line([place(rate[0], min(ms)), place(rate[0], max(ms))], colour))
        y += 18
        parts += [line([(LEFT, y - 4), (LEFT + 28, y - 4)], colour, 2, dashes), text(LEFT + 36, y, system), text(LEFT + 130, y, promise)]
    head = f'<svg viewBox="0 0 {WIDTH} {y + 12}" role="img" xmlns="http://www.w3.org/2000/svg" font-family="sans-serif" font-size="12">'
    return "\n".join([head, f"<title>{title}</title>", '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
