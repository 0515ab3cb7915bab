"""Kafka's tools. The registry has their classes, but not the scripts that start them."""

from processes import Command, call, java
from topic import Topic

MAIN_CLASSES = {
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
}


def tool_command(topic: Topic, line: str) -> Command:
    name, *arguments = line.split()
    return [*java(MAIN_CLASSES[name]), "--bootstrap-server", topic.brokers, *arguments]


def run_tool(topic: Topic, line: str, text: str = "") -> str:
    """The output. Several tools exit with 0 after an error, so the caller must check it."""
    return call(tool_command(topic, line), text).stdout


def only_row(output: str) -> dict[str, str]:
    """The cells of a table with one row, by their headings."""
    lines = [line.split() for line in output.splitlines() if line.strip()]
    starts = [index for index, cells in enumerate(lines) if cells[0] == "GROUP"]
    assert starts == [len(lines) - 2], output
    return dict(zip(lines[-2], lines[-1], strict=True))
