"""Prometheus with the shipped alerts, set up as deploy/README.md says."""

import json
import time
from pathlib import Path
from typing import Any

from support import ROOT

from . import web
from .cluster import Cluster
from .history import Alert
from .processes import Mishap, Processes, eventually

ADDRESS = web.Endpoint("127.0.0.1", 9090)
JOBS = ("twostep", "twostep-gateway")


class Prometheus:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._firing: set[str] = set()
        self._targets = 0
        self._organisations: dict[str, str] = {}

    def list_the_targets(self) -> None:
        """Prometheus notices the new files by itself."""
        cluster = self._cluster
        gateways = {str(gateway): name for name, gateways in cluster.gateways.items() for gateway in gateways}
        nodes = [str(cluster.ops[node]) for node in cluster.nodes]
        for job, targets in zip(JOBS, (nodes, list(gateways)), strict=True):
            draft = cluster.directory / f"{job}.draft"
            draft.write_text(json.dumps([{"targets": targets}]))
            draft.replace(draft.with_suffix(".json"))
        self._organisations |= gateways
        self._targets = len(nodes) + len(gateways)

    async def start(self, directory: Path, processes: Processes) -> None:
        self.list_the_targets()
        settings = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(ROOT / "deploy/alerts.yml")],
            "scrape_configs": [
                {"job_name": job, "file_sd_configs": [{"files": [f"{job}.json"], "refresh_interval": "5s"}]} for job in JOBS
            ],
        }
        (directory / "prometheus.yml").write_text(json.dumps(settings))
        processes.start(
            "prometheus",
            [
                "prometheus",
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=prometheus",
                f"--web.listen-address={ADDRESS}",
            ],
        )
        await eventually("Prometheus scrapes all nodes and gateways", self._scrapes_all)
        if not (await self._get("rules"))["groups"]:
            raise Mishap("Prometheus has no alerts")

    async def new_alerts(self) -> list[Alert]:
        """Those that have begun to fire since the last call."""
        alerts = (await self._get("alerts"))["alerts"]
        firing = {json.dumps(alert["labels"], sort_keys=True): alert for alert in alerts if alert["state"] == "firing"}
        new = [alert for labels, alert in firing.items() if labels not in self._firing]
        self._firing = set(firing)
        return [self._alert(one["labels"], one["annotations"]["summary"]) for one in new]

    def _alert(self, labels: dict[str, str], summary: str) -> Alert:
        instance = labels.get("instance", "")
        node = next((node for node, ops in enumerate(self._cluster.ops) if str(ops) == instance), None)
        if "peer" in labels:
            node = dict(enumerate(self._cluster.numbered)).get(int(labels["peer"]))
        return Alert(time.monotonic(), labels["alertname"], node, summary, self._organisations.get(instance))

    async def _scrapes_all(self) -> bool:
        answer = await web.ask(ADDRESS, "GET", "/api/v1/query?query=up==1")
        return answer.status == 200 and len(answer.json()["data"]["result"]) == self._targets

    async def _get(self, path: str) -> Any:
        answer = await web.ask(ADDRESS, "GET", f"/api/v1/{path}")
        if answer.status != 200:
            raise Mishap(f"Prometheus answers {answer.status} {answer.text}")
        return answer.json()["data"]
