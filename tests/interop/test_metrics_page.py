"""docs/metrics.md lists what real processes export. With TWOSTEP_BLESS=1 this test writes its lists."""

import os
import re
import unittest

from chains import Chain
from support import ROOT, Cluster, eventually, free_port, get

PAGE = ROOT / "docs/metrics.md"
# A metric that only a rare state exports is still declared in one of these files.
SOURCES = ["engine/src/node/observe/ops/metrics.rs", "engine/src/mirror/ops.rs", "adapters/src/order/metrics.rs", "adapters/src/kafka/metrics.rs"]


def scrape(port, awaited):
    """The help text of each metric, once all the `awaited` ones have a value."""

    def complete():
        text = get(port, "/metrics")[1]
        return all(f"\ntwostep_{name}" in text for name in awaited) and text

    text, metrics = eventually(f"{awaited} are exported", complete), {}
    for name, meaning in re.findall(r"^# HELP (\w+) (.*)$", text, re.MULTILINE):
        is_histogram = f"# TYPE {name} histogram" in text
        metrics[name] = meaning + (" A histogram." if is_histogram else "")
    return metrics


def exported():
    with Cluster("--order --kafka") as cluster:
        cluster.start_nodes()
        port = free_port()
        cluster.start("mirror", f"twostep mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{port}")
        cluster.run("twostep consumers set index oldest --cluster client-0")
        node = scrape(cluster.ops_port, ["consumer_lag_decrees", "order_copies", "gate_shut"])
        mirror = scrape(port, ["behind_decrees", "behind_seconds"])
        port, kafka_port = free_port(), free_port()
        cluster.start("gateway", f"twostep gateway --cluster ../client-0 --http 127.0.0.1:{port} --kafka 127.0.0.1:{kafka_port}")
        scrape(port, ["gateway_kafka_connections"])
        cluster.run(f"kcat -L -b 127.0.0.1:{kafka_port}")
        gateway = scrape(port, ["gateway_kafka_requests"])
    with Chain(is_sdk=False) as chain:
        chain.begin()
        node |= scrape(chain.ops_port, ["chain_height"])
        gateway |= scrape(chain.http_port, ["gateway_chain_height", "gateway_newest_decree", "gateway_missing_links", "gateway_requests"])
    return {"Nodes": node, "Gateways": gateway, "Mirrors": mirror}


class Metrics(unittest.TestCase):
    maxDiff = None

    def test_the_page_has_each_metric(self):
        page = PAGE.read_text().split("\n## ")[0]
        for heading, metrics in exported().items():
            page += f"\n## {heading}\n\n" + "".join(f"- `{name}`: {metrics[name]}\n" for name in sorted(metrics))
        if os.environ.get("TWOSTEP_BLESS"):
            PAGE.write_text(page)
        self.assertEqual(PAGE.read_text(), page)
        for source in SOURCES:
            names = re.findall(r'(?:Gauge,|Counter,|register\()[\s\[]*"(\w+)"', (ROOT / source).read_text())
            self.assertTrue(names, source)
            self.assertEqual([name for name in names if not re.search(f"`twostep_(gateway_)?{name}(_total)?`", page)], [])
