"""A call at examples/ledger runs once among strangers, and new rules begin at all replicas together."""

import collections
import json
import random
import sqlite3

from ledger_states import InOneOrder, business, load, operation, replica
from ledgers import MALFORMED
from support import extract_examples

PAY = {"deposit": 5, "to": "ann"}
OTHER = {"deposit": 1, "to": "eve"}
SPEND = {"transfer": 7, "from": "ann", "to": "bob"}
OVERDRAWN = {"refused": "ann would have -2"}
HIGH = 10**18 - 1
ACTIVATION = json.dumps({"app": "ledger", "rules": 2}).encode()


def balance(amount):
    return {"result": {"balance": amount}}


def guarded(db, command, context):
    if context.client == "x":
        raise replica.Refused("this client may do nothing")
    return business.apply(db, command, context)


class Calls(InOneOrder):
    """The replicas a and b are honest, and x is a stranger's."""

    def three(self, **changes):
        return [self.start(client, **changes) for client in "abx"]

    def tearDown(self):
        self.check_equal()

    def test_a_stranger_uses_up_no_number(self):
        for apply in business.apply, guarded:
            self.replicas.clear()
            a, b, x = self.three(apply=apply)
            for number in 1, 2, HIGH:
                self.call(x, number, OTHER)
            self.assertEqual([self.call(a, 1, PAY), self.call(b, 2, PAY), self.call(a, 3, PAY)], [balance(5), balance(10), balance(15)])

    def test_a_late_copy_never_runs_again(self):
        a, b, x = self.three()
        for number in range(1, 4):
            self.call(a, number, PAY)
        self.assertEqual([self.call(b, 1, PAY), self.call(x, 2, PAY), self.call(a, 2, PAY)], [balance(5), balance(10), 409])
        self.assertEqual([self.call(a, 3, OTHER), self.accounts(a)], [422, {"ann": 15}])

    def test_a_refused_call_stays_refused(self):
        a, b, _ = self.three(apply=guarded)
        self.call(a, 1, PAY, "payroll")
        self.assertEqual(self.call(a, 1, SPEND), OVERDRAWN)
        self.call(a, 2, OTHER)
        self.assertEqual(self.call(b, 3, SPEND | {"memo": 3}), OVERDRAWN)
        self.call(a, 2, PAY, "payroll")
        self.assertEqual([self.call(one, 3, SPEND | {"memo": 3}) for one in (a, b)], [OVERDRAWN] * 2)
        self.append("c", operation(SPEND, "till", 1))
        self.assertEqual(self.accounts(a), {"ann": 10, "eve": 1})

    def test_a_refused_stranger_who_guesses_the_next_call_does_not_answer_it(self):
        a, _, x = self.three(apply=guarded)
        self.call(a, 1, PAY)
        self.assertEqual([self.call(x, 2, PAY), self.call(x, 2, PAY), self.accounts(a)], [403, 403, {"ann": 5}])
        self.assertEqual([self.call(a, 2, PAY), self.call(x, 2, PAY)], [balance(10)] * 2)

    def test_a_stranger_who_has_succeeded_once_does_not_answer_either(self):
        def apply(db, command, context):
            return (business.apply if command == OTHER else guarded)(db, command, context)

        a, _, x = self.three(apply=apply)
        self.call(a, 1, PAY)
        self.assertEqual([self.call(x, 1, OTHER), self.call(x, 2, PAY), self.call(a, 2, PAY)], [balance(1), 403, balance(10)])

    def test_a_stranger_who_has_succeeded_once_keeps_no_refused_call_open(self):
        def apply(db, command, context):
            return business.apply(db, OTHER if context.client == "x" else command, context)

        a, b, x = self.three(apply=apply)
        self.assertIn("refused", self.call(a, 1, SPEND))
        self.assertEqual(self.call(x, 1, OTHER), balance(1))
        self.call(a, 1, PAY, "payroll")
        for number, first in (2, a), (3, b):
            self.assertEqual([self.call(one, number, SPEND) for one in (first, x)], [OVERDRAWN] * 2)
        self.assertEqual(self.accounts(a), {"ann": 5, "eve": 1})

    def test_a_refusal_that_ends_the_transaction_is_tried_for_others_too(self):
        def apply(db, command, context):
            result = business.apply(db, command, context)
            if context.client == "x" or command == OTHER:
                db.execute("insert or rollback into accounts select * from accounts")
            return result

        a, _, x = self.three(apply=apply)
        self.call(a, 1, PAY)
        self.assertEqual([self.call(x, 2, PAY), self.call(a, 2, PAY)], [403, balance(10)])
        self.assertIn("refused", self.call(x, 3, OTHER))
        self.assertEqual(self.accounts(a), {"ann": 10})

    def test_clients_that_speak_for_a_caller_share_one_row_and_others_run_nothing(self):
        a, b, x = self.three(speaks_for=lambda db, caller, context: {"a": True, "b": True, "x": False}[context.client])
        self.assertEqual(self.call(x, 1, PAY), 403)
        self.append("makes the function fail", operation(PAY, "till", 1))
        for number in range(1, 11):
            self.assertEqual(self.call(a, number, PAY), balance(5 * number))
        self.assertEqual([self.call(b, 9, PAY), self.call(b, 10, OTHER), self.call(b, 10, PAY)], [409, 422, balance(50)])
        self.assertEqual([json.loads(line)[0] for line in a.state.dump()], ["accounts", "replica_calls", "replica_position", "replica_rules"])

    def test_random_copies_and_forgeries_run_each_call_once_with_one_answer(self):
        for seed in range(6):
            draw, self.replicas = random.Random(seed), []
            speaks_for = [None, lambda db, caller, context: context.client == "a" or None][seed % 2]
            a, b = (self.start(client, apply=guarded if seed % 3 else business.apply, speaks_for=speaks_for) for client in "ab")
            self.append("a", ACTIVATION)
            made, expected = [], collections.Counter()
            for number in range(1, 41):
                command = draw.choice([PAY, SPEND])
                self.append("x", operation(OTHER, "till", draw.choice([number, number + 1, HIGH - 50 + number])))
                first, again = (self.call(draw.choice([a, b]), number, command) for _ in range(2))
                self.assertEqual(first, again)
                self.assertEqual("result" in first, command == PAY or expected["ann"] >= 7, first)
                expected["ann"] += 0 if "refused" in first else 5 if command == PAY else -7
                made.append(operation(command, "till", number))
                self.append(draw.choice(["a", "b", "x", f"new-{number}"]), draw.choice(made))
                self.assertEqual(self.accounts(a).get("ann", 0), expected["ann"])
            self.check_equal()


class Upgrade(InOneOrder):
    def setUp(self):
        super().setUp()
        self.released = load(extract_examples("0.4.0", self.folder()) / "ledger")

    def test_old_and_new_code_agree_until_an_operator_activates_the_rules(self):
        old, upgraded = (self.start(client, self.released) for client in "ab")
        replayed = self.start("c", operators=["admin"])
        self.call(old, 1, PAY)
        upgraded = self.start("b", folder=self.stop(upgraded), operators=["admin"])
        joined = self.start("d", operators=["admin"])
        joined.state.load(old.state.dump())
        self.append("x", ACTIVATION, operation(OTHER, "locked", HIGH, rules=2), *MALFORMED)
        self.append("admin", operation(OTHER, "of a replica that lags", 1, rules=2))
        self.assertEqual([self.call(one, 2, SPEND) for one in self.replicas], [OVERDRAWN] * 4)
        self.assertEqual([self.call(one, 1, PAY, "locked") for one in self.replicas], [409] * 4)
        self.check_equal()
        self.start("e", self.released).state.load(upgraded.state.dump())
        self.start("c", self.released, self.stop(replayed))
        self.check_equal()

        self.append("admin", json.dumps({"app": "ledger", "rules": 3}).encode())
        self.check_equal()
        self.append("admin", ACTIVATION, ACTIVATION)
        self.assertNotEqual(list(old.state.dump()), list(upgraded.state.dump()))
        self.assertRaisesRegex(sqlite3.Error, "no such table", old.state.load, upgraded.state.dump())
        self.replicas = [upgraded, joined]
        self.append("x", operation(PAY, "till", 1), operation(OTHER, "till", HIGH))
        self.assertEqual([self.call(joined, 3, PAY), self.call(upgraded, 3, PAY)], [balance(10)] * 2)
        self.start("f").state.load(joined.state.dump())
        self.append("g", operation(PAY, "till", 3), operation(SPEND, "till", 2))
        self.assertEqual(self.accounts(joined)["ann"], 10)
        self.check_equal()

    def test_an_old_state_without_calls_keeps_its_rules(self):
        for is_copy in False, True:
            self.replicas.clear()
            old, other = (self.start(client, self.released) for client in "ab")
            self.append("a", operation(PAY))
            folder = self.stop(other)
            new = self.start("b", folder=None if is_copy else folder)
            if is_copy:
                new.state.load(old.state.dump())
            self.assertEqual(self.call(new, 1, PAY), balance(10))
            self.check_equal()

    def test_rules_1_keep_the_results_that_rules_2_refuse(self):
        old, new = (self.start("a", code, apply=lambda *_: float("inf")) for code in (self.released, (replica, business)))
        self.assertEqual([self.call(old, 1, PAY), self.call(new, 2, PAY)], [{"result": float("inf")}] * 2)
        self.check_equal()

    def test_a_replica_that_a_command_has_stopped_continues_with_the_new_code(self):
        def apply(db, command, context):
            return next(iter(command))

        old = self.start("a", self.released, apply=apply)
        self.call(old, 1, PAY)
        self.assertRaises(StopIteration, self.call, old, 2, {})
        self.assertIn("refused", self.call(self.start("a", folder=self.stop(old), apply=apply), 2, {}))
