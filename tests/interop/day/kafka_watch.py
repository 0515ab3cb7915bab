"""Records the errors that a gateway counts for Kafka's clients.

Stock clients retry most errors without telling their application. The day permits no failed attempt,
so it reads the errors from the gateway's metrics.
"""

import asyncio
import re
import time
from collections import Counter

from . import web
from .history import History, KafkaFailure
from .web import Endpoint

PERIOD_S = 1
SAMPLE = re.compile(r'\ntwostep_gateway_kafka_requests_total{api="(\w+)",error="(\w+)"} (\d+)')
# In Kafka's protocol, these errors tell a client the broker's versions, and a new member its id.
HANDSHAKES = {("ApiVersions", "UNSUPPORTED_VERSION"), ("JoinGroup", "MEMBER_ID_REQUIRED")}
SUCCESS = "NONE"


class KafkaWatch:
    def __init__(self, history: History, organisation: str) -> None:
        self._history = history
        self._organisation = organisation
        self._counts: Counter[tuple[str, str]] = Counter()
        self._asked = time.monotonic()

    async def follow(self, gateway: Endpoint) -> None:
        while True:
            asked = time.monotonic()
            answer = await web.ask(gateway, "GET", "/metrics")
            if answer.status == 200:
                self.see(answer.body.decode(), asked)
            await asyncio.sleep(PERIOD_S)

    def see(self, metrics: str, asked: float) -> None:
        counts = Counter({(api, error): int(count) for api, error, count in SAMPLE.findall(metrics)})
        has_restarted = not counts >= self._counts
        for (api, error), count in (counts if has_restarted else counts - self._counts).items():
            if error == SUCCESS:
                self._history.kafka_answers[api] += count
            elif (api, error) not in HANDSHAKES:
                failure = KafkaFailure(time.monotonic(), self._organisation, api, error, "counted by the gateway", self._asked)
                self._history.kafka_failures += [failure] * count
        self._counts, self._asked = counts, asked
