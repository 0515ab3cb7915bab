"""A Flink job on two task managers counts exactly, although a task manager and the leading gateway die."""

import itertools
import threading
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from flink_cluster import FlinkCluster
from processes import Servers
from records import numbered
from service import as_produced, empty_topic

RECORDS_MAX = 100_000


@contextmanager
def steady_producer(topic):
    """One idempotent producer sends 100 records a second, so that each death finds records after the last checkpoint.

    Yields the list of the records so far. In the end, each must have got its index as its offset.
    """
    sent, stop = [], threading.Event()

    def paced():
        for batch in itertools.batched(numbered(range(RECORDS_MAX)), 5, strict=True):
            if stop.wait(0.05):
                return
            sent.extend(batch)
            yield from batch

    with ThreadPoolExecutor(1) as pool:
        offsets = pool.submit(topic.append, paced())
        try:
            yield sent
        finally:
            stop.set()
    assert offsets.result() == list(range(len(sent))), "the producer got false offsets"


def running_counts(records):
    counts = Counter()
    for offset, record in enumerate(records):
        counts[record.key] += 1
        yield offset, record.key.decode(), counts[record.key]


class Flink(unittest.TestCase):
    def test_counts_exactly_across_the_death_of_a_task_manager_and_of_a_gateway(self):
        with empty_topic() as topic, Servers() as servers:
            group = topic.group("flink")
            flink = FlinkCluster(servers, topic, group)
            flink.start_task_manager("first")
            flink.start_task_manager("second")

            def wait_for_count(count, when):
                servers.wait_until(f"the job publishes {count} lines {when}", lambda: len(flink.published()) >= count)

            with steady_producer(topic) as sent:
                wait_for_count(200, "at first")
                self.assertEqual(flink.task_managers("Reduce"), {"first", "second"})
                self.assertEqual(flink.restores(), 0)

                [reader] = flink.task_managers("Source")
                servers.kill(reader)
                flink.start_task_manager("replacement")
                wait_for_count(len(sent) + 200, "without the task manager")
                self.assertGreater(flink.restores(), 0)

                topic.kill_leader()
                wait_for_count(len(sent) + 200, "without the gateway")

            # The job commits an offset only after a checkpoint that includes it.
            servers.wait_until("the job commits the end", lambda: topic.committed(group) == len(sent))
            wait_for_count(len(sent), "in the end")
            self.assert_same([as_produced(consumed) for consumed in topic.read()], sent)
            self.assert_same(flink.published(), running_counts(sent))

    def assert_same(self, found, expected):
        """Compares them singly, because a diff of the lists takes minutes."""
        for index, (one, wanted) in enumerate(itertools.zip_longest(found, expected)):
            self.assertEqual(one, wanted, f"at index {index}")
