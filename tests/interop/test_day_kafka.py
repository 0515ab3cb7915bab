"""The judge of the ordinary day accepts right users of Kafka's clients, and rejects falsified ones."""

import math
import unittest
from array import array
from dataclasses import replace
from types import SimpleNamespace

from day import judge, kafka_rules, report
from day.history import (
    REVOKED_ASSIGNMENT,
    Append,
    Commit,
    Content,
    Group,
    History,
    Interruption,
    KafkaFailure,
    Lookup,
    Place,
    Reading,
    Sighting,
    Standstill,
    fingerprint,
)
from day.kafka_consumers import GroupMember
from day.kafka_watch import KafkaWatch
from day.payloads import Payloads
from day.records import Record
from day.web import Endpoint
from day.writers import Ledger

CONTENTS = [Content.of(b"x" * size) for size in range(100, 104)]
CLIENTS = ["a1", "b2", "b2", "b2"]
ORDER = [Sighting(Place(2 + k, 0), CLIENTS[k], CONTENTS[k], (50 + k) * 10**6 + 999_999, 0, k) for k in range(4)]
FINGERPRINTS = [fingerprint(CLIENTS[k], 50 + k, CONTENTS[k]) for k in range(4)]
REFUSAL = KafkaFailure(11, "bolt", "append", "TOPIC_AUTHORIZATION_FAILED", "", 9)


def right_history() -> History:
    """The first append uses HTTP. The group commits each second, and reads from the second append on."""
    appends = [Append("acme", "acme/light-0", CONTENTS[:1], 1, place=ORDER[0].place, acknowledged=2)]
    appends += [
        Append("bolt", "bolt/light-kafka-2", [CONTENTS[k]], 1, offsets=(k, k), acknowledged=2, uses_kafka=True, time_ms=50 + k)
        for k in (1, 2, 3)
    ]
    commits = [Commit(at, min(1 + at, 4), at + 0.5) for at in range(100)]
    group = Group("group", "bolt", 1, array("q", [1, 2, 3]), array("I", FINGERPRINTS[1:]), commits, [Lookup(0.6, 0.7, 1)])
    return History(ended=100, appends=appends, readings=[Reading("replica", Place(1, 0), sightings=list(ORDER))], groups=[group])


class Judge(unittest.TestCase):
    def setUp(self) -> None:
        self.history = right_history()
        self.appends = self.history.appends
        [self.group] = self.history.groups

    def breaks(self, *rules: str) -> None:
        """Exactly these rules reject the history. The next check begins with a right one again."""
        findings = judge.findings(self.history)
        self.assertEqual(set(findings), set(rules), findings)
        text = [*report.figures(self.history), *report.verdict(findings)]
        self.assertEqual(text[-1], "WRONG" if rules else "RIGHT")
        self.setUp()

    def read(self, *offsets: int) -> None:
        self.group.offsets = array("q", offsets)
        self.group.fingerprints = array("I", [FINGERPRINTS[min(offset, 3)] for offset in offsets])

    def restore(self, began: float, ended: float) -> None:
        """Only the last operation is from the restored cluster."""
        self.history.standstills.append(Standstill(began, ended))
        self.history.readings[0].sightings[3] = ORDER[3]._replace(offset=2**55)
        self.appends[3] = replace(self.appends[3], offsets=(2**55, 2**55), due=began, acknowledged=ended + 1)
        self.read(1, 2, 2**55)

    def test_a_right_history(self) -> None:
        self.breaks()

    def test_each_rule_has_a_test(self) -> None:
        self.assertEqual([rule.__name__ for rule in kafka_rules.RULES if not hasattr(self, f"test_{rule.__name__}")], [])

    def test_the_rules_about_places_judge_offsets_too(self) -> None:
        self.appends[1].contents = [CONTENTS[1]._replace(attributes_crc=1)]
        self.breaks("acknowledged_at_its_place")
        self.appends.append(replace(self.appends[3]))
        self.breaks("exactly_once")
        self.history.readings[0].sightings.append(ORDER[3]._replace(place=Place(9, 0), offset=4))
        self.read(1, 2, 3, 4)
        self.breaks("exactly_once")
        self.appends[3].organisation = "acme"
        self.breaks("true_clients")

    def test_kafka_answers_are_true(self) -> None:
        for offset, time_ms in (3, 54), (3, None), (4, 53):
            self.appends[3].offsets, self.appends[3].time_ms = (offset, offset), time_ms
            self.breaks("kafka_answers_are_true")

    def test_kafka_producers_keep_their_order(self) -> None:
        self.appends.reverse()
        self.breaks("kafka_producers_keep_their_order")
        self.appends[1:] = [replace(self.appends[3], writer="bolt/light-kafka-3"), *self.appends[1:3]]
        self.breaks()

    def test_kafka_appends_succeed(self) -> None:
        for acknowledged, rules in (31, []), (31.1, ["kafka_appends_succeed"]):
            self.appends[3].acknowledged = acknowledged
            self.breaks(*rules)
        for delay_s, rules in (30, []), (30.1, ["kafka_appends_succeed"]):
            self.restore(10, 50)
            self.appends[3].acknowledged = 50 + delay_s
            self.breaks(*rules)
        for error in None, REFUSAL._replace(error="_TRANSPORT"), REFUSAL:
            self.history.interruptions.append(Interruption("bolt", 10, 12, replaces_keys=True))
            self.appends[3].offsets, self.appends[3].final_error = None, error
            self.breaks(*([] if error == REFUSAL else ["kafka_appends_succeed"]))

    def test_no_kafka_request_fails(self) -> None:
        unknown = REFUSAL._replace(error="REQUEST_TIMED_OUT")
        for failure, replaces_keys, is_excused in (
            (unknown, False, True),
            (unknown._replace(error="_TRANSPORT", sent=12, at=13), False, True),
            (REFUSAL, True, True),
            (REFUSAL, False, False),
            (REFUSAL._replace(sent=12.1, at=13), True, False),
            (unknown._replace(organisation="acme"), True, False),
            (unknown._replace(at=9.9), True, False),
            (unknown._replace(sent=12.1, at=13), True, False),
            (unknown._replace(error="OUT_OF_ORDER_SEQUENCE_NUMBER"), True, False),
            (unknown._replace(error="OFFSET_OUT_OF_RANGE"), True, False),
            (unknown._replace(error="_FATAL"), True, False),
        ):
            for is_of_member in False, True:
                self.history.interruptions.append(Interruption("bolt", 10, 12, replaces_keys))
                (self.group.failures if is_of_member else self.history.kafka_failures).append(failure)
                self.breaks(*([] if is_excused else ["no_kafka_request_fails"]))

    def test_a_new_coordinator_excuses_a_rebalance_until_the_member_commits_again(self) -> None:
        for error in "UNKNOWN_MEMBER_ID", REVOKED_ASSIGNMENT:
            for organisation, at, is_excused in ("bolt", 14, True), ("bolt", 9, False), ("bolt", 16, False), ("acme", 14, False):
                self.history.interruptions.append(Interruption(organisation, 10, 12))
                for commit in self.group.commits[10:15]:
                    commit.acknowledged = math.inf
                slower = replace(self.group, commits=self.group.commits[:10] + self.group.commits[20:], failures=[])
                self.history.groups.append(slower)
                self.group.failures.append(KafkaFailure(at, "bolt", "commit", error, "", at))
                self.breaks(*([] if is_excused else ["no_kafka_request_fails"]))

    def test_groups_read_the_order(self) -> None:
        for offsets in (), (1, 2), (2, 3), (1, 3), (1, 2, 2, 3), (1, 2, 3, 3), (1, 3, 2), (0, 1, 2, 3), (1, 2, 3, 4):
            self.read(*offsets)
            self.breaks("groups_read_the_order")
        for seen in ("a1", 52, CONTENTS[2]), ("b2", 53, CONTENTS[2]), ("b2", 52, CONTENTS[2]._replace(attributes_crc=1)):
            self.group.fingerprints[1] = fingerprint(*seen)
            self.breaks("groups_read_the_order")
        self.restore(10, 12)
        self.breaks()
        self.restore(10, 12)
        self.read(1, 2, 3)
        self.breaks("groups_read_the_order")

    def test_groups_keep_committing(self) -> None:
        for first, last, rules in (10, 39, []), (10, 40, ["groups_keep_committing"]), (70, 100, ["groups_keep_committing"]):
            for commit in self.group.commits[first:last]:
                commit.acknowledged = math.inf
            self.breaks(*rules)
        for began, rules in (10, []), (45, ["groups_keep_committing"]):
            self.restore(began, 50)
            del self.group.commits[10:60]
            self.breaks(*rules)

    def test_groups_keep_their_offsets(self) -> None:
        for offset, is_true in (1, False), (2, True), (3, True), (4, False), (-1001, False):
            self.group.lookups.append(Lookup(2.1, 2.6, offset))
            self.breaks(*([] if is_true else ["groups_keep_their_offsets"]))
        self.group.lookups.append(Lookup(2.6, 2.7, 2))
        self.breaks("groups_keep_their_offsets")
        self.group.lookups.clear()
        self.breaks("groups_keep_their_offsets")


class Evidence(unittest.TestCase):
    def test_a_member_records_the_sender_and_the_time_apart_from_the_record(self) -> None:
        def seen(headers: list[tuple[str, bytes | None]], kind: int = 2) -> int:
            member = GroupMember("bolt", "group", Endpoint("", 0), 7, 0)
            fields = {"error": None, "offset": 7, "key": b"", "value": None, "headers": headers, "timestamp": (kind, 50)}
            member._take(SimpleNamespace(**{name: lambda value=value: value for name, value in fields.items()}))
            return member.reading.fingerprints[0]

        true = fingerprint("b2", 50, Record(None, b"", (("retry", None),)).content())
        sender = ("twostep-client", b"b2")
        self.assertEqual(seen([("retry", None), sender]), true)
        self.assertNotIn(true, [seen([("retry", None), sender], 1), seen([("retry", b""), sender]), seen([("retry", None)])])
        self.assertNotEqual(seen([("retry", None), sender, sender]), true)

    def test_the_watch_records_each_error_once_across_a_restart(self) -> None:
        history = History()
        watch = KafkaWatch(history, "bolt")
        line = '\ntwostep_gateway_kafka_requests_total{api="%s",error="%s"} %d'
        for asked, (successes, errors) in enumerate([(5, 0), (9, 2), (9, 2), (1, 1)]):
            metrics = line % ("Produce", "NONE", successes) + line % ("Produce", "REQUEST_TIMED_OUT", errors)
            watch.see(metrics + line % ("JoinGroup", "MEMBER_ID_REQUIRED", 1), asked)
        self.assertEqual({one.error for one in history.kafka_failures}, {"REQUEST_TIMED_OUT"})
        self.assertEqual([one.sent for one in history.kafka_failures], [0, 0, 2])
        self.assertEqual(history.kafka_answers, {"Produce": 10})

    def test_a_member_has_reached_a_place_only_after_its_offset(self) -> None:
        ledger = Ledger(History(), Payloads(1))
        for decree, offsets in (5, (0, 1)), (8, (4, 5)), (6, (2, 3)):
            ledger.acknowledge(Append("acme", "import", CONTENTS[:2], 0, offsets=offsets), Place(decree, 0))
        self.assertEqual([ledger.place_before(offset) for offset in (1, 2, 5, 6)], [(0, 0), (5, 1), (5, 1), (8, 1)])
