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


class Prometheus:
    def __init__(self, cluster: Cluster) -> None:
        self._nodes = [str(ops) for ops in cluster.ops]
        self._gateways = [str(gateway) for gateways in cluster.gateways.values() for gateway in gateways]
        self._firing: set[str] = set()

    async def start(self, directory: Path, processes: Processes) -> None:
        jobs = {"twostep": self._nodes, "twostep-gateway": self._gateways}
        settings = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(ROOT / "deploy/alerts.yml")],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": targets}]} for job, targets in jobs.items()],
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
        return [
            Alert(time.monotonic(), one["labels"]["alertname"], self._node(one["labels"]), one["annotations"]["summary"])
            for one in new
        ]

    def _node(self, labels: dict[str, str]) -> int | None:
        if "peer" in labels:
            return int(labels["peer"])
        return self._nodes.index(labels["instance"]) if labels.get("instance") in self._nodes else None

    async def _scrapes_all(self) -> bool:
        answer = await web.ask(ADDRESS, "GET", "/api/v1/query?query=up==1")
        return answer.status == 200 and len(answer.json()["data"]["result"]) == len(self._nodes + self._gateways)

    async def _get(self, path: str) -> Any:
        answer = await web.ask(ADDRESS, "GET", f"/api/v1/{path}")
        if answer.status != 200:
            raise Mishap(f"Prometheus answers {answer.status} {answer.text}")
        return answer.json()["data"]
