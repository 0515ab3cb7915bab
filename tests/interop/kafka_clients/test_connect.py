"""The file sink of standalone Kafka Connect."""

import unittest

from processes import Servers, java
from records import numbered
from service import empty_topic
from support import free_port


def connect_command(servers, topic, name, file):
    worker = {
        "bootstrap.servers": topic.brokers,
        "listeners": f"http://127.0.0.1:{free_port()}",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "offset.storage.file.filename": servers.path / "source-offsets",
        "offset.flush.interval.ms": 500,
        # The default scans each class of each library.
        "plugin.discovery": "service_load",
    }
    sink = {"name": name, "connector.class": "FileStreamSink", "topics": topic.name, "file": file}
    files = servers.write_settings("worker.properties", worker), servers.write_settings("sink.properties", sink)
    return [*java("org.apache.kafka.connect.cli.ConnectStandalone"), *files]


class Connect(unittest.TestCase):
    def test_file_sink_writes_each_record_once_across_a_restart(self):
        with empty_topic() as topic, Servers() as servers:
            name, file = topic.group("sink"), servers.path / "sink.txt"
            written = []

            def append(count):
                records = numbered(range(len(written), len(written) + count))
                topic.append(records)
                written.extend(record.value for record in records)

            def expect_all():
                servers.wait_until("the sink commits all", lambda: topic.committed(f"connect-{name}") == len(written))
                self.assertEqual(file.read_bytes().splitlines(), written)

            for _ in range(2):
                append(300)
                servers.start("connect", connect_command(servers, topic, name, file))
                expect_all()
                append(200)
                expect_all()
                servers.terminate("connect")
