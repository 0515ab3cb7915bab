"""What the gateway lacks fails at once in Kafka's own client, with an error that names the reason."""

import unittest

from processes import call, java
from records import numbered
from service import as_produced, differs_from_kafka, empty_topic

OUTCOMES = {
    "ordinary member": r"^no error$",
    "static member": r"^UnsupportedProtocolFieldException: .*GroupInstanceId",
    "new group protocol": r"^UnsupportedVersionException: .*CONSUMER",
    "consume another topic": r"^TopicAuthorizationException: .*other",
    "produce to another topic": r"^TopicAuthorizationException: .*other",
    "transaction": r"^TransactionalIdAuthorizationException: ",
    "create the topic": r"^TopicExistsException: ",
    "create another topic": r"^PolicyViolationException: ",
    "delete the topic": r"^UnsupportedVersionException: .*DELETE_TOPICS",
}
# A client that retries gives up after 30 s or more.
AT_ONCE_MS = 5000


@differs_from_kafka
class Unsupported(unittest.TestCase):
    def test_fails_at_once_and_by_name(self):
        with empty_topic() as topic:
            records = numbered(range(3))
            topic.append(records)
            attempts = [line.split("\t") for line in call([*java("Unsupported"), topic.brokers, topic.name]).stdout.splitlines()]

            self.assertEqual([name for name, *_ in attempts], list(OUTCOMES))
            for name, duration_ms, outcome in attempts:
                with self.subTest(name):
                    self.assertRegex(outcome, OUTCOMES[name])
                    if outcome != "no error":
                        self.assertLess(int(duration_ms), AT_ONCE_MS)
            self.assertEqual([as_produced(consumed) for consumed in topic.read()], records)
