"""The judge of the ordinary day accepts a right history, and each of its rules rejects a falsified one."""

import json
import unittest
from dataclasses import replace

from day import judge, kafka_rules, report
from day.history import (
    Alert,
    Append,
    Backlog,
    Change,
    Checkpoint,
    Comparison,
    Content,
    Cut,
    Entry,
    Event,
    Expulsion,
    Failure,
    History,
    Incident,
    Interruption,
    Kind,
    Lag,
    Opening,
    Outage,
    Place,
    Reading,
    Sighting,
    Signer,
    Standstill,
)
from day.payloads import Payloads
from day.readers import Consumer, CutOff, Replica
from day.records import Record
from day.web import Endpoint

START = Place(1, 2**32 - 1)
PLACES = [Place(2, 0), Place(3, 1), Place(3, 2), Place(5, 0), Place(6, 0)]
CONTENTS = [Content.of(b"x" * size) for size in range(100, 105)]
CLIENTS = ["a1", "b2", "b2", "a1", "b2"]
ORDER = [Sighting(PLACES[k], CLIENTS[k], CONTENTS[k], 1000 + k, 70 + k, k) for k in range(5)]
# Each event lasts ten seconds.
BEGINS = {kind: 100 + 15 * k for k, kind in enumerate(Kind)}
SIGNERS = [Signer("a0", "acme"), Signer("b0", "bolt"), Signer("c0", "cora")]
ENTRIES = [
    Entry(SIGNERS[::-1], True, ["eden is a member", "node 4 belongs to eden"]),
    Entry(SIGNERS[1:2], False, ["client b2 (bolt/gateway) gets the keys k"]),
]


def right_history():
    def append(organisation, writer, first, count, **fields):
        return Append(
            organisation,
            writer,
            CONTENTS[first : first + count],
            1,
            attempts=1,
            place=PLACES[first],
            offsets=(first, first + count - 1),
            needs_offsets=True,
            acknowledged=2,
            **fields,
        )

    return History(
        began=0,
        ended=300,
        appends=[
            append("acme", "acme/light-0", 0, 1, sequence=0, mark=b"first"),
            append("bolt", "bolt/import", 1, 2, key="batch"),
            append("acme", "acme/light-0", 3, 1, sequence=1),
            append("bolt", "bolt/light-1", 4, 1, key="single"),
            append("bolt", "bolt/import", 1, 2, key="batch", is_repeat=True, was_called_repeat=True),
        ],
        openings=[Opening(0, "acme", "acme/light-0", k, mark) for k, mark in enumerate([None, b"first", None])],
        readings=[
            Reading("replica", START, sightings=list(ORDER)),
            Reading("peer", START, "bolt", sightings=list(ORDER)),
            Reading("consumer", START, checkpoints=[Checkpoint(PLACES[1], 71), Checkpoint(PLACES[4], 74)]),
            Reading("slow", PLACES[0], is_whole=False, sightings=[one._replace(stream_crc=9) for one in ORDER[1:3]]),
        ],
        events=[Event(kind, began, began + 10) for kind, began in BEGINS.items()],
        lags=[Lag("node 1", 10, 21, 3_000_000, 1_000_000)],
        changes=[Change(3, SIGNERS, True, ("eden is a member",)), Change(4, SIGNERS[1:2], False, ("b2", "keys k"))],
        entries={"acme": list(ENTRIES), "bolt": list(ENTRIES)},
        comparisons=[Comparison(5, {"member acme"}, {"member acme"})],
        retention_s=60,
        expiries=[70, 180, 290],
    )


class Judge(unittest.TestCase):
    def setUp(self):
        self.history = right_history()

    def breaks(self, *rules):
        """Exactly these rules reject the history. The next check begins with a right one again."""
        findings = judge.findings(self.history)
        self.assertEqual(set(findings), set(rules), findings)
        text = [*report.figures(self.history), *report.verdict(findings)]
        self.assertEqual(text[-1], "WRONG" if rules else "RIGHT")
        self.setUp()

    def add_operation(self, content):
        for reading in self.history.readings[:2]:
            reading.sightings[4:] = [Sighting(Place(5, 1), "a1", content, 0, 0, 4), ORDER[4]._replace(offset=5)]
        self.history.appends[3].offsets = (5, 5)

    def count(self, *offsets):
        """All readers and all answers have these offsets."""
        at = dict(zip(PLACES, offsets, strict=True))
        for reading in self.history.readings:
            reading.sightings = [one._replace(offset=at[one.place]) for one in reading.sightings]
        for append in self.history.appends:
            first = PLACES.index(append.place)
            append.needs_offsets = offsets[first] is not None
            append.offsets = (offsets[first], offsets[first + len(append.contents) - 1]) if append.needs_offsets else None

    def restore(self, began, ended):
        """Only the last operation is from the restored cluster."""
        self.history.standstills.append(Standstill(began, ended))
        self.history.appends[3].due, self.history.appends[3].acknowledged = ended + 1, ended + 2
        self.count(0, 1, 2, 3, 2**55)

    def test_a_right_history(self):
        self.breaks()

    def test_each_rule_has_a_test(self):
        rules = [rule for rule in judge.RULES if rule not in kafka_rules.RULES]
        self.assertEqual([rule.__name__ for rule in rules if not hasattr(self, f"test_{rule.__name__}")], [])

    def test_one_order(self):
        for change in {"content": CONTENTS[0]}, {"client": "a1"}, {"time_ns": 0}, {"place": Place(3, 3)}, {"offset": 3}:
            self.history.readings[1].sightings[2] = ORDER[2]._replace(**change)
            self.breaks("one_order")
        del self.history.readings[1].sightings[2]
        self.breaks("one_order")
        self.history.readings[1].sightings.append(ORDER[-1])
        self.breaks("one_order")
        del self.history.readings[3].sightings[0]
        self.breaks("one_order")
        for checkpoint in Checkpoint(PLACES[1], 0), Checkpoint(Place(4, 0), 71):
            self.history.readings[2].checkpoints[0] = checkpoint
            self.breaks("one_order")
        for order in [ORDER[1], ORDER[0], *ORDER[2:]], [ORDER[0], *ORDER]:
            self.history.readings = [Reading("replica", START, sightings=order)]
            self.breaks("one_order", "offsets_are_dense")

    def test_a_newcomer_reads_the_same_order(self):
        later = [one._replace(stream_crc=k) for k, one in enumerate(ORDER[3:])]
        for sightings, crc, rules in (
            (later, 1, []),
            (later, ORDER[4].stream_crc, ["one_order"]),
            (later[1:], 1, ["one_order"]),
            (None, 1, ["one_order"]),
        ):
            if sightings:
                self.history.readings.append(Reading("replica", PLACES[2], "eden", sightings=sightings))
            self.history.readings.append(Reading("consumer", PLACES[2], "eden", checkpoints=[Checkpoint(PLACES[4], crc)]))
            self.breaks(*rules)

    def test_readers_finish(self):
        self.history.readings[1].sightings.pop()
        self.breaks("readers_finish")
        self.history.readings[2].checkpoints.pop()
        self.breaks("readers_finish")
        self.history.readings[3].sightings.clear()
        self.breaks("readers_finish")
        self.history = History(ended=1)
        self.breaks("readers_finish")

    def test_acknowledged_at_its_place(self):
        self.history.appends[1].contents.reverse()
        self.breaks("acknowledged_at_its_place")
        self.history.appends[1].contents[0] = CONTENTS[1]._replace(attributes_crc=1)
        self.breaks("acknowledged_at_its_place")
        self.history.appends.append(replace(self.history.appends[3], key="lost", place=Place(4, 0)))
        self.breaks("acknowledged_at_its_place")

    def test_exactly_once(self):
        self.add_operation(CONTENTS[0])
        self.breaks("exactly_once")
        self.add_operation(Content.of(b"invented"))
        self.history.unrecorded_size = 77
        self.breaks("exactly_once")
        self.add_operation(Content.of(b"b" * 77))
        self.history.unrecorded_size = 77
        self.breaks()
        self.history.appends.append(replace(self.history.appends[3], key="other"))
        self.breaks("exactly_once")

    def test_an_unknown_append_is_not_an_invention(self):
        self.history.appends[3].place = None
        self.breaks("no_request_fails")

    def test_true_clients(self):
        self.history.appends[3].organisation = "acme"
        self.breaks("true_clients")
        self.history.appends[3].organisation = "cora"
        self.breaks("true_clients")

    def test_producers_keep_their_sequence(self):
        for first, second in (1, 0), (0, 2), (0, 0):
            self.history.appends[0].sequence = first
            self.history.appends[2].sequence = second
            self.history.openings.clear()
            self.breaks("producers_keep_their_sequence")

    def test_repeats_get_the_first_place(self):
        self.history.appends[4].place = PLACES[4]
        self.breaks("repeats_get_the_first_place", "answers_have_true_offsets")
        self.history.appends[4].was_called_repeat = False
        self.breaks("repeats_get_the_first_place")
        self.history.appends[3].was_called_repeat = True
        self.breaks("repeats_get_the_first_place")

    def test_offsets_are_dense(self):
        for offsets in (1, 2, 3, 4, 5), (0, 1, 3, 4, 5), (0, 1, 2, 2, 3), (0, 1, 2, None, 4), (0, 1, 2, 3, 2**55), [None] * 5:
            self.count(*offsets)
            self.breaks("offsets_are_dense")
        self.count(None, 0, 1, 2, 3)
        self.breaks()

    def test_offsets_continue_far_above_exactly_at_a_restore(self):
        self.restore(10, 12)
        self.breaks()
        for offsets in (0, 1, 2, 3, 4), (0, 1, 2, 3, 10**9), (0, 1, 2, 2**55, 2**55 + 1), (0, 1, 2, 2**55, 2**56):
            self.restore(10, 12)
            self.count(*offsets)
            self.breaks("offsets_are_dense")
        self.restore(10, 12)
        self.history.appends[2].due = 13
        self.breaks("offsets_are_dense")

    def test_answers_have_true_offsets(self):
        for number in 1, 4:
            for offsets in None, (0, 2), (1, 1):
                self.history.appends[number].offsets = offsets
                self.breaks("answers_have_true_offsets")

    def test_openings_return_the_last_mark(self):
        for number, mark in (0, b"first"), (1, None), (1, b"other"), (2, b"first"):
            self.history.openings[number] = self.history.openings[number]._replace(mark=mark)
            self.breaks("openings_return_the_last_mark")

    def test_a_stuck_consumer_has_its_true_lag(self):
        for offset, lag, is_true in (2, 1, True), (2, 2, True), (2, 0, False), (2, 3, False), (2, None, False), (1, 2, False):
            self.history.appends[3].due = 6
            self.history.backlogs.append(Backlog(5, PLACES[2], PLACES[2], offset, lag))
            self.breaks(*([] if is_true else ["a_stuck_consumer_has_its_true_lag"]))
        for lag, rules in (3, []), (2**55 - 1, ["a_stuck_consumer_has_its_true_lag"]):
            self.restore(10, 12)
            self.history.backlogs.append(Backlog(20, PLACES[2], PLACES[4], 2, lag))
            self.breaks(*rules)

    def test_no_request_fails(self):
        throttled = Failure(5, "acme", "repeat", 503, "throttled", "")
        for failure in throttled._replace(request="append"), throttled._replace(reason=""), throttled._replace(status=504):
            self.history.failures.append(failure)
            self.breaks("no_request_fails")
        self.history.readings[2].failures.append(throttled._replace(request="commit"))
        self.breaks("no_request_fails")
        self.history.failures.append(throttled)
        self.breaks()

    def test_only_the_demanding_client_may_be_told_to_wait(self):
        for organisation, status, rules in (
            ("acme", 503, []),
            ("acme", 422, ["no_request_fails"]),
            ("bolt", 503, ["no_request_fails"]),
        ):
            self.history.demanding = "acme"
            self.history.failures.append(Failure(5, organisation, "append", status, "", ""))
            self.breaks(*rules)

    def test_an_interruption_excuses_only_the_calls_that_it_meets(self):
        unknown = Failure(11, "acme", "append", 504, "", "", sent=9)
        for failure, replaces_keys, rules in (
            (unknown, False, []),
            (unknown._replace(status=0, sent=12, at=13), False, []),
            (unknown._replace(status=403, reason="revoked"), True, []),
            (unknown._replace(status=403, reason="revoked"), False, ["no_request_fails"]),
            (unknown._replace(reason="revoked"), False, ["no_request_fails"]),
            (unknown._replace(status=403), True, ["no_request_fails"]),
            (unknown._replace(status=403, text="admins have revoked or replaced its keys"), True, []),
            (unknown._replace(status=403, text="admins have revoked or replaced its keys"), False, ["no_request_fails"]),
            (unknown._replace(status=403, reason="quota"), True, ["no_request_fails"]),
            (unknown._replace(status=503, reason="throttled"), True, ["no_request_fails"]),
            (unknown._replace(status=409), True, ["no_request_fails"]),
            (unknown._replace(status=412, reason="fenced"), True, ["no_request_fails"]),
            (unknown._replace(organisation="bolt"), True, ["no_request_fails"]),
            (unknown._replace(at=9.9), True, ["no_request_fails"]),
            (unknown._replace(sent=12.1, at=13), True, ["no_request_fails"]),
        ):
            self.history.interruptions.append(Interruption("acme", 10, 12, replaces_keys))
            self.history.failures.append(failure)
            self.breaks(*rules)
        self.history.interruptions.append(Interruption("bolt", 0, 12, True))
        self.history.appends[3].place = None
        self.breaks("no_request_fails")

    def test_only_a_restore_fences_producers(self):
        for kind in Kind:
            self.history.failures.append(Failure(BEGINS[kind] + 1, "acme", "append", 412, "fenced", ""))
            self.breaks(*([] if kind == Kind.RESTORE else ["no_request_fails"]))
        self.history.failures.append(Failure(BEGINS[Kind.RESTORE] + 1, "acme", "append", 412, "gap", ""))
        self.breaks("no_request_fails")

    def test_an_expulsion_excuses_only_that_member_from_then_on(self):
        for organisation, at, rules in ("bolt", 11, []), ("bolt", 9, ["no_request_fails"]), ("acme", 11, ["no_request_fails"]):
            self.history.expulsions.append(Expulsion("bolt", 10, 12))
            self.history.failures.append(Failure(at, organisation, "append", 403, "revoked", ""))
            self.breaks(*rules)
        for organisation, rules in ("bolt", []), ("cora", ["readers_finish", "no_consumer_is_cut_off", "no_request_fails"]):
            self.history.expulsions.append(Expulsion(organisation, 10, 12))
            self.history.readings[1].sightings.pop()
            self.history.readings[1].cut_offs.append(Cut(11, "revoked"))
            self.history.appends[3].place = None
            self.breaks(*rules)

    def test_the_expelled_stay_out(self):
        def expel():
            self.history.expulsions.append(Expulsion("bolt", 10, 12))
            del self.history.readings[1].sightings[3:]

        for place in PLACES[4], None:
            expel()
            self.history.appends[3] = replace(self.history.appends[3], due=13, place=place)
            self.breaks("the_expelled_stay_out")
        for read, rules in ([], []), ([ORDER[3]], ["the_expelled_stay_out"]):
            expel()
            self.history.appends[2].due = 13
            self.history.readings[1].sightings += read
            self.breaks(*rules)

    def test_the_history_names_each_signer(self):
        signed, alone = ENTRIES
        for entries in (
            [],
            [signed],
            [alone, signed],
            [signed, alone, alone],
            [signed._replace(signers=SIGNERS[:2]), alone],
            [signed._replace(signers=[*SIGNERS, SIGNERS[0]]), alone],
            [signed._replace(signers=[*SIGNERS[:2], Signer("c0", None)]), alone],
            [signed._replace(signers=[*SIGNERS[:2], Signer("d0", "cora")]), alone],
            [signed, alone._replace(is_signed=True)],
            [signed, alone._replace(changes=["client a1 (acme/gateway) gets the keys k"])],
        ):
            self.history.entries = {"acme": entries, "bolt": entries}
            self.breaks("the_history_names_each_signer")
        self.history.entries["bolt"][0] = signed._replace(changes=signed.changes[:1])
        self.breaks("the_history_names_each_signer")
        self.history.entries.clear()
        self.breaks("the_history_names_each_signer")

    def test_the_cluster_knows_who_owns_what(self):
        for found in set(), {"member acme", "member dune"}:
            self.history.comparisons.append(Comparison(5, {"member acme"}, found))
            self.breaks("the_cluster_knows_who_owns_what")

    def test_nobody_is_shut_out(self):
        self.history.punishments.append(Incident(5, "node 1 rations a client"))
        self.breaks("nobody_is_shut_out")
        self.history.starvations.append(Incident(5, "no success"))
        self.breaks("nobody_is_shut_out")

    def test_no_consumer_is_cut_off(self):
        self.history.readings[3].cut_offs.append(Cut(5, "reset"))
        self.breaks("no_consumer_is_cut_off")
        for organisation, cut, rules in (
            ("bolt", Cut(13, "", opened=1), []),
            ("acme", Cut(13, "", opened=1), ["no_consumer_is_cut_off"]),
            ("bolt", Cut(9, "", opened=1), ["no_consumer_is_cut_off"]),
            ("bolt", Cut(14, "", opened=13), ["no_consumer_is_cut_off"]),
        ):
            self.history.interruptions.append(Interruption(organisation, 10, 12))
            self.history.readings[1].cut_offs.append(cut)
            self.breaks(*rules)

    def test_the_leader_stays(self):
        calm = Kind.BURST, Kind.REPEAT, Kind.BACKUP, Kind.SLOW, Kind.ROTATION, Kind.RESTORE
        for at in 5, BEGINS[Kind.OUTAGE] + 11, *(BEGINS[kind] + 1 for kind in calm):
            self.history.leader_changes.append(Incident(at, ""))
            self.breaks("the_leader_stays")
        for kind in Kind.OUTAGE, Kind.RESTART, Kind.REPLACEMENT, Kind.UPGRADE, Kind.ADMISSION, Kind.EXPULSION:
            self.history.leader_changes.append(Incident(BEGINS[kind] + 1, ""))
            self.breaks()

    def test_a_restore_may_change_the_leader_only_while_its_nodes_start(self):
        began = BEGINS[Kind.RESTORE]
        for after, rules in (2, []), (5, []), (6, ["the_leader_stays"]):
            self.restore(began, began + 2)
            self.history.leader_changes.append(Incident(began + after, ""))
            self.breaks(*rules)

    def test_no_false_alert(self):
        alert = Alert(75, "TwostepNodeDown", 1, "")
        outage = Outage(1, 10, 80)
        for one, other in [
            (alert._replace(name="TwostepWastefulClient"), outage),
            (alert._replace(node=2), outage),
            (alert._replace(at=20), outage),
            (alert._replace(at=200), outage),
            (alert, outage._replace(began=60, ended=75)),
        ]:
            self.history.alerts.append(one)
            self.history.outages.append(other)
            self.breaks("no_false_alert")
        self.history.alerts.append(alert)
        self.history.outages.append(outage)
        self.breaks()

    def test_alerts_about_restarts_need_that_many(self):
        for count, rules in (2, ["no_false_alert"]), (3, []):
            self.history.alerts.append(Alert(75, "TwostepRestarting", 1, ""))
            self.history.outages += [Outage(1, 10, 11)] * count + [Outage(2, 10, 11)]
            self.breaks(*rules)

    def test_alerts_about_restarts_of_a_gateway_need_that_many(self):
        for count, rules in (2, ["no_false_alert"]), (3, []):
            self.history.alerts.append(Alert(75, "TwostepRestarting", None, "", "acme"))
            self.history.interruptions += [Interruption("acme", 10, 11)] * count + [Interruption("bolt", 10, 11)]
            self.breaks(*rules)

    def test_alerts_about_a_restore_need_it_to_last(self):
        for name, at, ended, rules in (
            ("TwostepNoQuorum", 30, 25, []),
            ("TwostepNoQuorum", 30, 19, ["no_false_alert"]),
            ("TwostepNoQuorum", 50, 25, ["no_false_alert"]),
            ("TwostepGatewayDown", 75, 70, []),
            ("TwostepGatewayDown", 30, 25, ["no_false_alert"]),
            ("TwostepDiskLost", 75, 70, ["no_false_alert"]),
        ):
            self.history.alerts.append(Alert(at, name, None, "", "acme"))
            self.restore(10, ended)
            self.history.interruptions.append(Interruption("acme", 10, ended))
            self.breaks(*rules)

    def test_health_tells_the_truth(self):
        for seconds, rules in (range(-1, 5), ["health_tells_the_truth"]), (range(0, 3), []), (range(50, 70), []):
            self.history.denials = [Incident(at, "") for at in seconds]
            self.breaks(*rules)

    def test_repairs_end_in_time(self):
        for ended, rules in (21, []), (21.1, ["repairs_end_in_time"]):
            self.history.repairs.append(Lag("node 1", 10, ended, 3_000_000, 1_000_000))
            self.breaks(*rules)

    def test_lags_end_in_time(self):
        for ended in 21.1, None:
            self.history.lags[0] = self.history.lags[0]._replace(ended=ended)
            self.breaks("lags_end_in_time")

    def test_the_retention_deletes(self):
        for expiries in [], [70], [70, 290]:
            self.history.expiries = expiries
            self.breaks("the_retention_deletes")
        for deletions, rules in ([], ["the_retention_deletes"]), ([350], []):
            self.history.ended = 700
            self.history.expiries = list(range(0, 700, 100))
            self.history.deletions = deletions
            self.breaks(*rules)

    def test_operations_succeed(self):
        self.history.mishaps.append(Incident(5, "the backup failed"))
        self.breaks("operations_succeed")


class Evidence(unittest.TestCase):
    LINES = [
        b'{"cursor":"ab-%d.0","decree":%d,"index":0,"client":"c","time_ns":5,"operation_base64":"dGVh"}\n' % (k, k)
        for k in (2, 3, 4)
    ]

    def findings(self, *pieces):
        replica, consumer = (kind("acme", "name", Endpoint("", 0), "ab-1.0") for kind in (Replica, Consumer))
        replica._take(b"".join(self.LINES).replace(b',"operation', b',"ends_batch":true,"member":"acme","operation'))
        for piece in pieces:
            consumer._take(piece)
        consumer.checkpoint()
        return list(judge.one_order(History(readings=[replica.reading, consumer.reading])))

    def test_a_consumer_that_parses_nothing_still_shows_a_wrong_stream(self):
        first, second, third = self.LINES
        self.assertFalse(self.findings(first + second, third))
        self.assertTrue(self.findings(first, third))
        self.assertTrue(self.findings(first + second.replace(b"dGVh", b"dGVi"), third))

    def test_an_error_in_the_stream_is_a_cut_off(self):
        with self.assertRaisesRegex(CutOff, "503"):
            self.findings(self.LINES[0] + b'{"error":"busy","status":503}\n')

    def test_a_replica_commits_a_cursor_from_before_a_restore_as_it_got_it(self):
        replica = Replica("acme", "ledger", Endpoint("", 0), "0000000a-1.0")
        for decree in range(2, 103):
            cursor = f"0000000{'a' if decree < 102 else 'b'}-{decree}.0"
            line = {"cursor": cursor, "decree": decree, "index": 0, "client": "a1", "time_ns": 1}
            line |= {"ends_batch": True, "operation_base64": ""}
            replica._take(json.dumps(line, separators=(",", ":")).encode() + b"\n")
        self.assertEqual(replica._commit()["cursor"], "0000000a-101.0")

    def test_batches_are_repeatable_json_events_of_all_sizes(self):
        payloads = Payloads(7)
        records = [record for k in range(100) for record in payloads.batch(f"acme/import/{k}")]
        events = [record.value for record in records if record.value is not None]
        self.assertLess(len(events), len(records))
        self.assertEqual(len({json.loads(event)["id"] for event in events}), len(events))
        self.assertTrue(100 <= min(map(len, events)) < 120 and 150_000 < max(map(len, events)) <= 200_000)
        self.assertEqual(Payloads(7).batch("acme/import/0")[0], records[0])

    def test_each_difference_between_records_shows_in_their_contents(self):
        headers = (), (("a", None),), (("a", b""),), (("a", b""), ("b", b"")), (("b", b""), ("a", b""))
        records = [Record(value, key, some) for value in (None, b"", b"v") for key in (None, b"", b"k") for some in headers]
        self.assertEqual([Record.parse(json.loads(record.line())) for record in records], records)
        self.assertEqual(len({record.content() for record in records}), len(records))
