"""Each of six clients produces with each of its codecs, and continues where another client has committed."""

import time
import unittest

import clients
from records import Record, numbered
from service import as_produced, empty_topic

# The agreed time may differ a little from the clock of this process.
CLOCK_TOLERANCE_MS = 2000


def assorted(count, null_headers=True):
    """Records with all that a client could lose or confuse. They compress well, so no client skips its codec."""
    # kafkajs groups headers by their names, so the repeats are neighbours.
    headers = (("trace", b"2"), ("trace", b"1"), ("empty", b""), ("binary", b"\xff\x00"))
    special = [
        Record(None, b"no key"),
        Record(b"", b"empty key"),
        Record(b"null value", None),
        Record(b"empty value", b""),
        Record(bytes(range(256)), bytes(range(256)) * 300),
        Record(b"headers", b"in their order", headers),
        Record(None, b"null header", (("absent", None if null_headers else b""),)),
        Record(b"null value with headers", None, headers),
    ]
    return special + numbered(range(count - len(special)))


class Checks:
    client: clients.Client
    predecessor: clients.Client

    def test_produces(self):
        records = assorted(200, self.client.sends_null_headers)
        sent = records * len(self.client.settings)
        with empty_topic() as topic:
            earliest_ms = time.time() * 1000 - CLOCK_TOLERANCE_MS
            offsets = self.client.produce(topic, records)
            latest_ms = time.time() * 1000 + CLOCK_TOLERANCE_MS
            stored = topic.read()

            self.assertEqual(offsets, list(range(len(sent))))
            self.assertEqual([consumed.offset for consumed in stored], offsets)
            for consumed, record in zip(stored, sent, strict=True):
                setting = self.client.settings[consumed.offset // len(records)]
                self.assertEqual(as_produced(consumed), record, f"offset {consumed.offset}, with {setting}")
                self.assertTrue(earliest_ms <= consumed.timestamp_ms <= latest_ms, consumed.timestamp_ms)

    def test_resumes_from_the_commit_of_another_client(self):
        with empty_topic() as topic:
            group = topic.group("relay")
            # Both commits fall inside a batch.
            sent = assorted(100) * 3
            topic.append(sent[:150])
            topic.append(sent[150:])
            stored = topic.read()
            self.assertEqual([as_produced(consumed) for consumed in stored], sent)

            self.assert_records(self.predecessor.consume(topic, group, 70), stored[:70])
            self.assertEqual(topic.committed(group), 70)
            self.assert_records(self.client.consume(topic, group, 200), stored[70:270])
            self.assertEqual(topic.committed(group), 270)

    def assert_records(self, found, expected):
        """Compares them singly, because a diff of the lists takes minutes."""
        self.assertEqual([consumed.offset for consumed in found], [consumed.offset for consumed in expected])
        for consumed, wanted in zip(found, expected, strict=True):
            self.assertEqual(consumed, wanted)


class Java(Checks, unittest.TestCase):
    client, predecessor = clients.JAVA, clients.KAFKA_PYTHON


class Librdkafka(Checks, unittest.TestCase):
    client, predecessor = clients.LIBRDKAFKA, clients.JAVA


class FranzGo(Checks, unittest.TestCase):
    client, predecessor = clients.FRANZ_GO, clients.LIBRDKAFKA


class Sarama(Checks, unittest.TestCase):
    client, predecessor = clients.SARAMA, clients.FRANZ_GO


class Kafkajs(Checks, unittest.TestCase):
    client, predecessor = clients.KAFKAJS, clients.SARAMA


class KafkaPython(Checks, unittest.TestCase):
    client, predecessor = clients.KAFKA_PYTHON, clients.KAFKAJS
