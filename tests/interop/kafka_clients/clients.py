"""The six clients. Each has a small program, and all programs take the same arguments:

    BROKERS TOPIC produce SETTING …     Sends all records of its input once for each setting, and prints their
                                        offsets. A setting is a codec, or `idempotent`.
    BROKERS TOPIC consume GROUP COUNT   Joins the group, prints this many records, commits after the last, and leaves.

records.py describes the lines. The programs keep the defaults of their clients where they can.
"""

import sys
from dataclasses import dataclass
from pathlib import Path

from processes import INSTALLED, Command, call, java
from records import Consumed, Record
from topic import Topic

HERE = Path(__file__).resolve().parent
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


@dataclass(frozen=True)
class Client:
    command: Command
    # Clients without the setting `idempotent` are idempotent by default.
    settings: tuple[str, ...] = CODECS
    # Two clients refuse a header whose value is null, although they read one.
    sends_null_headers: bool = True

    def produce(self, topic: Topic, records: list[Record]) -> list[int]:
        lines = "".join(f"{record.line()}\n" for record in records)
        done = call([*self.command, topic.brokers, topic.name, "produce", *self.settings], lines)
        # librdkafka only warns if the broker's versions rule out a codec.
        assert "not compressing" not in done.stderr, done.stderr
        return [int(line) for line in done.stdout.splitlines()]

    def consume(self, topic: Topic, group: str, count: int) -> list[Consumed]:
        done = call([*self.command, topic.brokers, topic.name, "consume", group, str(count)])
        return [Consumed.parse(line) for line in done.stdout.splitlines()]


JAVA = Client(java("Client"))
LIBRDKAFKA = Client([sys.executable, HERE / "librdkafka_client.py"], (*CODECS, "idempotent"))
FRANZ_GO = Client([INSTALLED / "bin/go-client", "franz-go"])
SARAMA = Client([INSTALLED / "bin/go-client", "sarama"], (*CODECS, "idempotent"))
# Its other codecs are plug-ins by other authors.
KAFKAJS = Client(["node", HERE / "kafkajs_client.js"], ("none", "gzip", "idempotent"), sends_null_headers=False)
KAFKA_PYTHON = Client([sys.executable, HERE / "kafka_python_client.py"], sends_null_headers=False)
