"""Kafka's console producer and consumer, and its tools for topics."""

import time
import unittest

from kafka_tools import run_tool
from records import Record, numbered
from service import IS_CONTROL, as_produced, empty_topic


class Tools(unittest.TestCase):
    def test_console_producer_and_consumer(self):
        with empty_topic() as topic:
            parsing = "--reader-property parse.key=true --reader-property parse.headers=true --reader-property null.marker=NULL"
            lines = "from:ann,from:bob\tcolour\tblue\nNULL\tNULL\tplain\nNULL\tcolour\tNULL\n"
            run_tool(topic, f"kafka-console-producer --topic {topic.name} {parsing}", lines)
            headers = (("from", b"ann"), ("from", b"bob"))
            sent = [Record(b"colour", b"blue", headers), Record(None, b"plain"), Record(b"colour", None)]
            self.assertEqual([as_produced(consumed) for consumed in topic.read()], sent)

            group = topic.group("console")
            printing = "--formatter-property print.offset=true --formatter-property print.key=true"
            consumer = f"kafka-console-consumer --topic {topic.name} {printing}"
            printed = ["Offset:0\tcolour\tblue", "Offset:1\tnull\tplain", "Offset:2\tcolour\tnull"]
            output = run_tool(topic, f"{consumer} --group {group} --from-beginning --max-messages 2")
            self.assertEqual(output.splitlines(), printed[:2])
            self.assertEqual(topic.committed(group), 2)
            output = run_tool(topic, f"{consumer} --partition 0 --offset 1 --max-messages 2")
            self.assertEqual(output.splitlines(), printed[1:])

    def test_topics(self):
        with empty_topic() as topic:
            names = run_tool(topic, "kafka-topics --list").split()
            # The control's broker also has the topics of other tests.
            self.assertEqual([name for name in names if name == topic.name or not IS_CONTROL], [topic.name])

            summary, partition = run_tool(topic, f"kafka-topics --describe --topic {topic.name}").splitlines()
            self.assertRegex(summary, rf"^Topic: {topic.name}\t.*PartitionCount: 1\t")
            self.assertRegex(partition, r"\tPartition: 0\tLeader: (\d+)\tReplicas: [\d,]*\b\1\b[\d,]*\tIsr: [\d,]*\b\1\b")

    def test_configs(self):
        with empty_topic() as topic:
            output = run_tool(topic, f"kafka-configs --describe --all --topic {topic.name}")
            self.assertIn(" message.timestamp.type=LogAppendTime ", output)
            self.assertIn(" cleanup.policy=delete ", output)

    def test_get_offsets(self):
        with empty_topic() as topic:
            topic.append(numbered(range(5)))
            time.sleep(1)
            topic.append(numbered(range(5, 12)))
            times_ms = [consumed.timestamp_ms for consumed in topic.read()]
            self.assertLess(times_ms[4], times_ms[5])

            offsets = {"earliest": 0, "latest": 12, times_ms[4] + 1: 5, times_ms[5]: 5, times_ms[-1] + 1: None}
            for when, offset in offsets.items():
                output = run_tool(topic, f"kafka-get-offsets --topic {topic.name} --time {when}")
                self.assertEqual(output.split(), [] if offset is None else [f"{topic.name}:0:{offset}"], when)
