"""The judge of Kafka clients accepts right histories, and each rule rejects a falsified one."""

import unittest
from collections.abc import Iterable
from dataclasses import replace

from kafka_judge import judge, plan, scenes
from kafka_judge.history import (
    Acked,
    Assigned,
    Audited,
    CommitBegan,
    CommitEnded,
    Event,
    Failed,
    GaveUp,
    History,
    Mode,
    OutOfRange,
    Read,
    Restored,
    SawCommit,
    SawEnds,
    Sent,
    Sought,
    parse,
)
from kafka_judge.log import Log
from kafka_judge.progress import GROUP, Progress
from kafka_judge.reached import situations

DIGEST, TIME = 77, 1_000
TIMED_OUT, TOO_LARGE, NOT_ENOUGH_REPLICAS = 7, 10, 19
FAR = 1 << 54


def sent(record: str, at: float = 1, mode: Mode = Mode.IDEMPOTENT) -> Sent:
    return Sent(record.partition("/")[0], at, record, DIGEST, mode)


def acked(record: str, offset: int | None, at: float = 2) -> Acked:
    return Acked(record.partition("/")[0], at, record, offset, None if offset is None else TIME)


def appended(records: str, offset: int, at: float = 1) -> list[Event]:
    """One batch, which is acknowledged a second after its sending."""
    names = records.split()
    return [*(sent(one, at) for one in names), *(acked(one, offset + index, at + 1) for index, one in enumerate(names))]


def reads(records: str, offset: int = 0, at: float = 3, client: str = "reader") -> list[Read]:
    return [Read(client, at, offset + index, one, DIGEST, TIME, "client") for index, one in enumerate(records.split())]


def reader(records: str, offset: int = 0, at: float = 3, client: str = "reader") -> list[Event]:
    return [Sought(client, at, offset), *reads(records, offset, at, client)]


def commit(tag: str, offset: int, tenure: float, at: float, error: str | None = None, called: float = 0) -> list[Event]:
    member, called = tag.partition("/")[0], called or at
    return [CommitBegan(member, at, tag, offset, tenure), CommitEnded(member, called + 0.5, tag, called, error)]


def saw(tag: str, offset: int, at: float) -> SawCommit:
    return SawCommit("observer", at + 0.1, at, tag, offset)


def ends(oldest: int, latest: int, at: float) -> SawEnds:
    return SawEnds("observer", at + 0.1, at, oldest, latest)


class Case(unittest.TestCase):
    retention_s: float | None = None

    def expect(self, rules: str, *events: Event) -> None:
        found = judge.violations(Log(History(events, self.retention_s)))
        self.assertEqual(set(found), set(rules.split()), found)


class Records(Case):
    BATCHES = (*appended("a/0 a/1", 0), *appended("b/0", 2))

    def test_a_right_history(self) -> None:
        readers = *reader("a/0 a/1 b/0"), *reader("a/1 b/0", 1, client="other")
        self.expect("", *self.BATCHES, *readers, ends(0, 3, 4), Audited("judge", 5))

    def test_a_split_batch(self) -> None:
        self.expect("false-offset appended-twice", *appended("a/0 a/1", 0), sent("b/0"), *reader("a/0 b/0 a/1"))

    def test_two_acknowledgements_of_one_offset(self) -> None:
        self.expect("false-offset", *self.BATCHES, *appended("c/0", 2))

    def test_readers_that_disagree(self) -> None:
        [first] = reads("a/0")
        for other in replace(first, record="b/0"), replace(first, timestamp=1), replace(first, sender="another"):
            self.expect("two-values", sent("a/0"), sent("b/0"), first, replace(other, client="other"))

    def test_an_invented_or_changed_record(self) -> None:
        self.expect("never-sent", *reader("a/0"))
        self.expect("never-sent", replace(sent("a/0"), digest=1), *reader("a/0"))

    def test_a_false_time(self) -> None:
        self.expect("false-time", sent("a/0"), replace(acked("a/0", 0), timestamp=1), *reader("a/0"))

    def test_a_lost_record_shows_after_the_audit(self) -> None:
        self.expect("", *self.BATCHES, *reader("a/0 a/1"))
        self.expect("acknowledged-but-absent", *self.BATCHES, *reader("a/0 a/1"), Audited("judge", 5))

    def test_an_acknowledgement_without_an_offset(self) -> None:
        self.expect("", sent("a/0"), acked("a/0", None), *reader("a/0"), Audited("judge", 5))
        self.expect("acknowledged-but-absent", sent("a/0"), acked("a/0", None), Audited("judge", 5))

    def test_only_retries_without_idempotence_may_repeat(self) -> None:
        for mode in Mode:
            self.expect("" if mode == Mode.RETRYING else "appended-twice", sent("a/0", mode=mode), *reader("a/0 a/0"))

    def test_only_idempotence_promises_the_order(self) -> None:
        for mode in Mode:
            records = sent("a/0", mode=mode), sent("a/1", mode=mode)
            self.expect("reordered" if mode == Mode.IDEMPOTENT else "", *records, *reader("a/1 a/0"))

    def test_a_later_call_gets_a_later_offset(self) -> None:
        self.expect("", *appended("a/0", 1), *appended("b/0", 0, at=1.5))
        self.expect("placed-in-the-past", *appended("a/0", 1), *appended("b/0", 0, at=2.5))


class Failures(Case):
    def failed(self, code: int | None, mode: Mode = Mode.ONE_ATTEMPT) -> list[Event]:
        return [sent("a/0", mode=mode), Failed("a", 2, "a/0", code, "")]

    def test_a_timeout_leaves_both_outcomes_open(self) -> None:
        for code in TIMED_OUT, None:
            self.expect("", *self.failed(code))
            self.expect("", *self.failed(code), *reader("a/0"))

    def test_a_timeout_that_is_reported_as_final(self) -> None:
        self.expect("", *self.failed(NOT_ENOUGH_REPLICAS))
        self.expect("failed-but-appended", *self.failed(NOT_ENOUGH_REPLICAS), *reader("a/0"))

    def test_most_errors_cover_only_the_last_attempt(self) -> None:
        self.expect("retries-ended", *self.failed(NOT_ENOUGH_REPLICAS, Mode.RETRYING), *reader("a/0"))
        self.expect("retries-ended failed-but-appended", *self.failed(TOO_LARGE, Mode.RETRYING), *reader("a/0"))

    def test_only_a_restore_excuses_a_fatal_error(self) -> None:
        self.expect("retries-ended", GaveUp("a", 2, ""), Restored("judge", 3, 1))
        self.expect("", Restored("judge", 3, 1), GaveUp("a", 4, ""))


class Positions(Case):
    BATCH = appended("a/0 a/1 a/2", 0)

    def test_a_gap_and_a_repeat(self) -> None:
        self.expect("gap", *self.BATCH, *reader("a/0"), *reads("a/2", 2))
        self.expect("gap", *self.BATCH, Sought("reader", 3, 0), *reads("a/1", 1))
        self.expect("repeat", *self.BATCH, *reader("a/0 a/1"), *reads("a/1", 1))

    def test_offsets_that_are_not_dense(self) -> None:
        self.expect("gap", *appended("a/0", 0), *appended("a/1", 5), *reader("a/0"), *reads("a/1", 5))

    def test_nothing_expires_without_a_retention(self) -> None:
        self.expect("false-out-of-range expired-early", *self.BATCH, ends(2, 3, 99), OutOfRange("reader", 99, 1))

    def test_the_end_is_fresh(self) -> None:
        self.expect("", *self.BATCH, ends(0, 0, 1.95))
        self.expect("stale-end", *self.BATCH, ends(0, 2, 2.05))


class Retention(Case):
    retention_s = 5
    BATCHES = (*appended("a/0 a/1", 0), *appended("a/2", 2, at=9))

    def test_old_records_expire_unread(self) -> None:
        late = OutOfRange("reader", 11, 0), *reader("a/2", 2, at=12)
        self.expect("", *self.BATCHES, ends(2, 3, 11), *late, Audited("judge", 13))

    def test_a_young_record_stays(self) -> None:
        self.expect("expired-early", *self.BATCHES, ends(3, 3, 11))
        self.expect("false-out-of-range", *self.BATCHES, OutOfRange("reader", 11, 2), ends(3, 3, 20))

    def test_a_retained_offset_is_in_range(self) -> None:
        self.expect("false-out-of-range", *self.BATCHES, ends(1, 3, 10), OutOfRange("reader", 11, 1))

    def test_an_expired_offset_is_not_the_oldest_afterwards(self) -> None:
        events = *self.BATCHES, OutOfRange("reader", 11, 1), ends(2, 3, 12)
        self.expect("", *events, ends(1, 3, 10.95))
        self.expect("stale-oldest", *events, ends(1, 3, 11.05))

    def test_expiry_excuses_no_silent_gap(self) -> None:
        self.expect("gap", *self.BATCHES, ends(2, 3, 11), *reader("a/0"), *reads("a/2", 2, at=12))


class Restores(Case):
    # The backup must have a/0. It also has a/1, and lacks a/2 and a/3.
    BEFORE = (*appended("a/0", 0), *appended("a/1 a/2 a/3", 1, at=4), Restored("judge", 10, 3))
    AFTER = (*appended("b/0", FAR, at=11), *reader("a/0 a/1", at=13), *reads("b/0", FAR, at=13))

    def test_a_right_restore(self) -> None:
        self.expect("", *self.BEFORE, ends(0, 2, 10.5), OutOfRange("ahead", 11, 4), *self.AFTER, Audited("judge", 14))

    def test_the_old_end_is_in_range(self) -> None:
        self.expect("false-out-of-range", *self.BEFORE, *self.AFTER, OutOfRange("other", 11, 2))

    def test_nothing_is_lost_before_the_restore(self) -> None:
        self.expect("false-out-of-range", *self.BEFORE, *self.AFTER, OutOfRange("other", 9, 3))

    def test_a_reader_beyond_the_backup_gets_no_silent_gap(self) -> None:
        ahead = *reader("a/3", 3, at=6, client="ahead"), *reads("b/0", FAR, at=13, client="ahead")
        self.expect("gap", *self.BEFORE, *self.AFTER, *ahead)

    def test_the_backup_keeps_what_was_acknowledged_before_it(self) -> None:
        self.expect("gap", *self.BEFORE[:-1], Restored("judge", 10, 9), *self.AFTER)

    def test_a_lost_offset_names_no_other_record(self) -> None:
        self.expect("false-offset placed-in-the-past", *self.BEFORE, *appended("b/0", 2, at=11))

    def test_a_retry_may_repeat_only_a_lost_record(self) -> None:
        self.expect("", *self.BEFORE, *self.AFTER, *reads("a/2", FAR + 1, at=13))
        self.expect("appended-twice", *self.BEFORE, *self.AFTER, *reads("a/1", FAR + 1, at=13))

    def test_only_commits_after_the_backup_may_be_lost(self) -> None:
        commits = *commit("m/0", 1, 1, at=2), *commit("m/1", 4, 1, at=6), Restored("judge", 10, 3)
        self.expect("", *commits, saw("m/0", 1, 11))
        self.expect("lost-commit", *commits, saw("m/0", 1, 9))
        self.expect("lost-commit", *commits, saw("", -1, 11))


class Groups(Case):
    # The member `old` owns the partition from time 1, and `new` from time 10.
    OLD = (Assigned("old", 1), *commit("old/0", 1, 1, at=2))
    NEW = (Assigned("new", 10), *commit("new/0", 3, 10, at=11))

    def test_a_refused_late_commit(self) -> None:
        late = commit("old/1", 2, 1, at=3, error="UNKNOWN_MEMBER_ID", called=12)
        events = saw("", -1, 1), *self.OLD, saw("old/0", 1, 5), *self.NEW, *late, saw("new/0", 3, 14)
        self.expect("", *events)
        self.assertEqual(situations(Log(History(events)))["deposed-and-refused"], 1)

    def test_an_acknowledged_late_commit(self) -> None:
        self.expect("unfenced-commit", *self.OLD, *self.NEW, *commit("old/1", 2, 1, at=3, called=12))

    def test_a_late_answer_to_a_timely_commit(self) -> None:
        self.expect(
            "", *self.OLD, *self.NEW, CommitBegan("old", 3, "old/1", 2, 1), CommitEnded("old", 13, "old/1", 3, None)
        )

    def test_a_commit_in_doubt_counts_only_until_its_successor_commits(self) -> None:
        events = *self.OLD, *commit("old/1", 2, 1, at=3, error="timeout"), *self.NEW
        self.expect("", *events, saw("old/0", 1, 5), saw("old/1", 2, 10))
        self.expect("unfenced-commit", *events, saw("old/1", 2, 14))

    def test_a_new_tenure_fences_the_same_member(self) -> None:
        events = *commit("old/1", 2, 1, at=3, error="timeout"), *commit("old/2", 3, 10, at=11)
        self.expect("unfenced-commit", *events, saw("old/1", 2, 14))

    def test_a_member_may_learn_late_of_an_old_assignment(self) -> None:
        stale = Assigned("old", 12), *commit("old/0", 1, 12, at=13, error="ILLEGAL_GENERATION")
        self.expect("", *self.NEW, *stale, *commit("new/1", 4, 10, at=14), saw("new/1", 4, 15))

    def test_a_lost_commit(self) -> None:
        self.expect("lost-commit", *self.OLD, saw("", -1, 5))
        self.expect("lost-commit", *self.OLD, *commit("old/1", 2, 1, at=3), saw("old/0", 1, 5))

    def test_a_commit_in_doubt_stays_once_it_was_seen(self) -> None:
        events = *self.OLD, *commit("old/1", 2, 1, at=3, error="timeout"), saw("old/1", 2, 5)
        self.expect("lost-commit", *events, saw("old/0", 1, 6))

    def test_an_offset_that_nobody_has_committed(self) -> None:
        for false in saw("old/7", 1, 5), saw("old/0", 2, 5), saw("old/0", 1, 1):
            self.expect("never-committed", *self.OLD, false)

    def test_a_successor_resumes_at_the_commit(self) -> None:
        before = *appended("a/0 a/1 a/2", 0, at=0), *self.OLD, *reads("a/0 a/1", client="old"), Assigned("new", 10)
        self.expect("", *before, *reads("a/1 a/2", 1, 11, "new"))
        self.expect("member-jumped", *before, *reads("a/2", 2, 11, "new"))
        self.expect("member-jumped", *before, *reads("a/0", 0, 11, "new"))
        self.expect("member-jumped", *before, *reads("a/1", 1, 11, "old"))


class Progresses(unittest.TestCase):
    def laggards(self, events: Iterable[Event]) -> set[str]:
        progress = Progress(10, ["a", "reader", "observer", GROUP])
        for event in events:
            progress.notice([event])
        return progress.laggards

    def test_new_work_counts_in_any_order_of_the_clients(self) -> None:
        events = (
            *reads("a/1", 1, 13),
            *commit("m/0", 2, 1, at=13),
            *appended("a/1", 1, at=11),
            saw("", -1, 11),
            ends(0, 1, 11),
        )
        self.assertEqual(self.laggards(events), set())

    def test_old_work_that_ends_late_does_not_count(self) -> None:
        events = (
            *appended("a/0", 0, at=9.5),
            *reads("a/0", 0, 13),
            *commit("m/0", 1, 1, at=13),
            saw("", -1, 11),
            ends(0, 1, 9.95),
        )
        self.assertEqual(self.laggards(events), {"a", "reader", "observer", GROUP})

    def test_the_group_must_commit_a_new_record(self) -> None:
        events = *appended("a/1", 1, at=11), *commit("m/0", 1, 1, at=13), *commit("m/1", 2, 1, at=14, error="timeout")
        self.assertIn(GROUP, self.laggards(events))


class Seeds(unittest.TestCase):
    def test_twenty_seeds_draw_each_scene_of_kafka(self) -> None:
        drawn = {act.scene for seed in range(20) for act in plan.draw(seed, is_twostep=False).acts}
        self.assertEqual(drawn, scenes.BY_NAME.keys() - plan.ONLY_TWOSTEP)

    def test_each_scene_of_twostep_is_frequent(self) -> None:
        plans = [[act.scene for act in plan.draw(seed, is_twostep=True).acts] for seed in range(200)]
        for scene in scenes.BY_NAME:
            self.assertGreaterEqual(sum(scene in one for one in plans), 10, scene)
        self.assertFalse(any(plan.RESTORES <= set(one) for one in plans))

    def test_an_event_survives_its_line(self) -> None:
        for event in *appended("a/0", FAR), *reads("a/0"), *commit("m/0", 1, 1 / 3, at=2):
            self.assertEqual(parse(event.line()), event)


if __name__ == "__main__":
    unittest.main()
