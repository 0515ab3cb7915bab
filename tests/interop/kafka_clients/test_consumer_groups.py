"""The tool kafka-consumer-groups."""

import time
import unittest
from datetime import UTC, datetime, timedelta

import clients
from kafka_tools import only_row, run_tool, tool_command
from processes import Servers
from records import numbered
from service import empty_topic


def groups_tool(topic, arguments):
    return run_tool(topic, f"kafka-consumer-groups {arguments}")


def cells(output, *headings):
    row = only_row(output)
    return [row[heading] for heading in headings]


class ConsumerGroups(unittest.TestCase):
    def test_lists_describes_and_deletes_an_idle_group(self):
        with empty_topic() as topic:
            group, other = topic.group("idle"), topic.group("other")
            topic.append(numbered(range(30)))
            topic.commit(group, 12)
            topic.commit(other, 20)

            def listed():
                return {name for name in groups_tool(topic, "--list").split() if name.startswith(topic.group(""))}

            self.assertEqual(listed(), {group, other})
            output = groups_tool(topic, f"--describe --group {group}")
            found = cells(output, "GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "CONSUMER-ID")
            self.assertEqual(found, [group, topic.name, "0", "12", "30", "18", "-"])

            self.assertIn("was successful", groups_tool(topic, f"--delete --group {group}"))
            self.assertEqual(listed(), {other})
            self.assertEqual([topic.committed(group), topic.committed(other)], [None, 20])

    def test_describes_and_protects_a_group_with_a_member(self):
        with empty_topic() as topic, Servers() as servers:
            group = topic.group("active")
            topic.append(numbered(range(30)))
            settings = "--command-property client.id=ann --command-property auto.commit.interval.ms=200"
            consumer = f"kafka-console-consumer --topic {topic.name} --group {group} --from-beginning {settings}"
            servers.start("member", tool_command(topic, consumer))
            servers.wait_until("the member commits", lambda: topic.committed(group) == 30)

            output = groups_tool(topic, f"--describe --group {group}")
            self.assertEqual(cells(output, "CURRENT-OFFSET", "LAG", "CLIENT-ID"), ["30", "0", "ann"])
            [member] = cells(output, "CONSUMER-ID")
            output = groups_tool(topic, f"--describe --group {group} --members")
            self.assertEqual(cells(output, "CONSUMER-ID", "CLIENT-ID", "#PARTITIONS"), [member, "ann", "1"])
            self.assertIn("127.0.0.1", only_row(output)["HOST"])

            self.assertIn("GroupNotEmptyException", groups_tool(topic, f"--delete --group {group}"))
            self.assertEqual(topic.committed(group), 30)

    def test_resets_offsets(self):
        with empty_topic() as topic:
            group = topic.group("reset")
            topic.append(numbered(range(10)))
            time.sleep(1)
            topic.append(numbered(range(10, 30)))
            topic.commit(group, 25)
            stored = topic.read()
            self.assertLess(stored[9].timestamp_ms, stored[10].timestamp_ms)
            second_append = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=stored[10].timestamp_ms)

            resets = {
                "--shift-by -7": 18,
                "--to-earliest": 0,
                f"--to-datetime {second_append.isoformat(timespec='milliseconds')}": 10,
            }
            for reset, offset in resets.items():
                output = groups_tool(topic, f"--reset-offsets --group {group} --topic {topic.name} {reset} --execute")
                self.assertEqual(cells(output, "NEW-OFFSET"), [str(offset)], reset)
                self.assertEqual(topic.committed(group), offset, reset)
            self.assertEqual(clients.LIBRDKAFKA.consume(topic, group, 20), stored[10:])
