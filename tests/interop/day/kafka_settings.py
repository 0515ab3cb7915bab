"""What all Kafka clients of the day share. Other settings keep the defaults of librdkafka."""

from typing import Any

from .web import Endpoint

LIBRARY = "confluent_kafka"
TOPIC = "order"
# The clients report each error to the scene, so the library need only log those that end it.
LOG_CRITICAL = 2


def settings(broker: Endpoint, name: str) -> dict[str, Any]:
    return {
        "bootstrap.servers": str(broker),
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": name,
        "sasl.password": broker.token,
        "log_level": LOG_CRITICAL,
    }
