"""No command stops a replica of examples/ledger, and no replica records an error of its own machine."""

import errno
import functools
import logging
import queue
import sqlite3
import sys
import threading

from ledger_states import InOneOrder, business, operation, replica

SCHEMA = business.SCHEMA + "; create table t (k primary key, v); create table u (k unique on conflict rollback); insert into u values (1)"
FAILED = {"refused": "the command failed; see the log of a replica"}
kept = []


def throw(error):
    raise error


def recurse(db):
    return recurse(db)


def nested(levels):
    return functools.reduce(lambda inner, _: [inner], range(levels), 0)


def in_block(db):
    with db:
        pass


def catching(work, then=lambda db: None):
    def run(db):
        try:
            work(db)
        except Exception:
            return then(db)

    return run


def sql(statement, *values):
    return lambda db: db.execute(statement, values).fetchall()


def unfinished(db):
    kept.append(db.execute("insert into t values (1, 1), (2, 2), (3, 3) returning k"))


def fill(db):
    db.execute("pragma max_page_count = 1")
    db.execute("insert into t values (1, zeroblob(1000000))")


class Mute(replica.Refused):
    def __str__(self):
        raise RuntimeError


REFUSED = {
    "no row": lambda db: next(db.execute("select 1 from t")),
    "runtime": lambda db: throw(NotImplementedError()),
    "name": lambda db: throw(NameError()),
    "exit": lambda db: sys.exit(2),
    "base": lambda db: throw(GeneratorExit()),
    "group": lambda db: throw(ExceptionGroup("", [KeyError()])),
    "own OSError": lambda db: throw(PermissionError("not yours")),
    "recursion": recurse,
    "refusal without text": lambda db: throw(Mute()),
    "bytes as result": lambda db: b"x",
    "endless digits": lambda db: 10**5000,
    "very deep result": lambda db: nested(200_000),
    "wide integer": sql("select ?", 2**63),
    "surrogate": sql("select ?", "\ud800"),
    "overflow": sql("select sum(column1) from (values (?), (1))", 2**63 - 1),
    "malformed JSON": sql("select json('{')"),
    "no table": sql("select * from absent"),
    "too big": sql("select zeroblob(2000000000)"),
    "long pattern": sql("select 'a' like ?", "%" * 60_000),
    "not UTF-8": sql("select cast(x'ff' as text)"),
    "locked": lambda db: [db.execute("drop table t") for _ in db.execute("select * from sqlite_master")],
    "own unfinished write": lambda db: [unfinished(db), db.execute("savepoint mine")],
    "commit": lambda db: db.commit(),
    "commit in SQL": sql("commit"),
    "rollback": lambda db: db.rollback(),
    "block": in_block,
    "script": lambda db: db.executescript("select 1"),
    "release": sql("release REPLICA_COMMAND"),
    "cached release": sql("release replica_command"),
    "cached savepoint": sql("savepoint replica_command"),
    "close": lambda db: db.close(),
    "or rollback": sql("insert or rollback into t values (1, 1), (1, 1)"),
    "on conflict rollback": sql("insert into u values (1)"),
    "caught rollback": catching(sql("insert into u values (1)")),
    "write after rollback": catching(sql("insert into u values (1)"), sql("replace into accounts values ('eve', 1, 1)")),
}
ACCEPTED = {
    "unfinished write": unfinished,
    "open blob": lambda db: kept.append(db.blobopen("t", "v", db.execute("insert into t values (1, zeroblob(9))").lastrowid)),
    "query only": sql("pragma query_only = on"),
    "rows as objects": lambda db: setattr(db, "row_factory", lambda _, row: dict(enumerate(row))),
    "open savepoint": sql("savepoint command"),
    "caught constraint": catching(sql("insert into t values (1, 1), (1, 1)")),
    "stored text that is not UTF-8": sql("insert into t values (1, cast(x'ff00' as text))"),
}
STOPPING = {
    "full": fill,
    "caught full": catching(fill),
    "full as refusal": catching(fill, lambda db: throw(replica.Refused())),
    "memory": lambda db: throw(MemoryError()),
    "memory as refusal": catching(lambda db: throw(MemoryError()), lambda db: throw(replica.Refused())),
    "memory in a group": lambda db: throw(ExceptionGroup("", [KeyError(), MemoryError()])),
    "system": lambda db: throw(OSError(errno.EIO, "")),
    "module of Python": lambda db: throw(ModuleNotFoundError()),
    "function of SQLite": sql("select of_a_later_release()"),
    "Ctrl-C": lambda db: throw(KeyboardInterrupt()),
}


class Commands(InOneOrder):
    def with_work(self, work, **changes):
        """A replica that pays, and then does the work if the payee is `odd`."""

        def apply(db, command, context):
            business.apply(db, command, context)
            return work(db) if command["to"] == "odd" else None

        self.replicas.clear()
        self.addCleanup(kept.clear)
        return self.start("a", apply=apply, **{"schema": SCHEMA} | changes)

    def pay(self, *payees):
        return [operation({"deposit": 1, "to": payee}) for payee in payees]

    def test_a_command_that_fails_everywhere_is_refused_alone(self):
        for name, work in REFUSED.items():
            with self.subTest(name):
                one = self.with_work(work)
                self.enqueue("a", *self.pay("ann"))
                self.append("a", *self.pay("ann", "odd", "ann", "odd", "ann"))
                self.assertEqual(self.call(one, 1, {"deposit": 1, "to": "odd"}), FAILED)
                self.assertEqual(self.accounts(one), {"ann": 4})

    def test_what_a_command_leaves_behind_stops_neither_the_next_nor_a_checkpoint(self):
        for name, work in ACCEPTED.items():
            with self.subTest(name):
                one = self.with_work(work)
                self.append("a", *self.pay("ann", "odd"))
                self.assertEqual(self.call(one, 1, {"deposit": 1, "to": "bob"}), {"result": None})
                self.assertEqual(self.accounts(one), {"ann": 1, "odd": 1, "bob": 1})
                self.start("b", schema=SCHEMA).state.load(one.state.dump())
                self.check_equal()

    def test_an_error_of_this_machine_stops_the_replica_and_records_nothing(self):
        for name, work in STOPPING.items():
            with self.subTest(name):
                one = self.with_work(work)
                before = list(one.state.dump())
                with self.assertRaises((sqlite3.Error, MemoryError, OSError, ImportError, KeyboardInterrupt, ExceptionGroup, replica.Refused)):
                    self.append("a", *self.pay("ann"), operation({"deposit": 1, "to": "odd"}, "till", 1))
                self.assertEqual(list(one.state.dump()), before)

    def test_rules_2_allow_only_results_that_each_caller_can_read(self):
        for result, is_allowed in (nested(200), True), (nested(201), False), (float("nan"), False), ("x" * (16 << 20), False), ([2**70, "\ud800"], True):
            one = self.with_work(lambda db, result=result: result)
            self.assertEqual(self.call(one, 1, {"deposit": 1, "to": "odd"}), {"result": result} if is_allowed else FAILED)

    def test_a_table_may_have_any_name(self):
        one, other = (self.start(client, schema='create table "a""b" (v); insert into "a""b" values (1)') for client in "ab")
        other.state.load(one.state.dump())
        self.check_equal()

    def test_foreign_keys_are_enforced_on_request_and_survive_a_checkpoint(self):
        schema = business.SCHEMA + "; create table a (k references z); create table z (k primary key); insert into z values (1); insert into a values (1)"
        orphan = sql("insert into a values (2)")
        for work in orphan, lambda db: [db.execute("pragma defer_foreign_keys = on"), orphan(db)]:
            one = self.with_work(work, schema=schema, foreign_keys=True)
            one.state.load(list(one.state.dump()))
            self.assertEqual(self.call(one, 1, {"deposit": 1, "to": "odd"}), FAILED)
        with self.assertRaisesRegex(replica.Failure, "deferred"):
            self.start("a", schema="create table a (k references a deferrable initially deferred)", foreign_keys=True)

    def test_foreign_keys_that_do_nothing_get_a_warning(self):
        one = self.start("a", schema="pragma foreign_keys = on; create table a (k primary key references a)")
        logging.disable(logging.NOTSET)
        with self.assertLogs() as logs:
            one.state.warn()
        self.assertIn("foreign keys are not enforced", logs.output[0])

    def test_a_task_that_exits_ends_the_process(self):
        ended = queue.Queue()

        def run():
            try:
                replica.run_until_failure(sys.exit)
            except SystemExit:
                ended.put(True)

        threading.Thread(target=run, daemon=True).start()
        self.assertTrue(ended.get(timeout=10))
