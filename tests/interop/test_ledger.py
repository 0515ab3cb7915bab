"""examples/ledger keeps the promises of docs/application.md. ledger_chaos.py adds random faults."""

import base64
import dataclasses
import http.server
import importlib
import json
import sqlite3
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import ledgers
from ledgers import EXAMPLE, MALFORMED, Ledger, ask, deposit
from support import Cluster, free_port

with mock.patch.object(sys, "path", [str(EXAMPLE), *sys.path]):
    replica, business = map(importlib.import_module, ["replica", "ledger"])
APP = replica.Application("ledger", business.SCHEMA, business.apply, business.read)


def decree(number, operations, second=1):
    return [
        {
            "cursor": f"00000000-{number}.{index}",
            "client": "c",
            "time_ns": second * 10**9,
            "operation_base64": base64.b64encode(operation).decode(),
            "ends_decree": index == len(operations) - 1,
        }
        for index, operation in enumerate(operations)
    ]


class WithoutCluster(unittest.TestCase):
    def replica(self, url="", **changes):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        made = replica.Replica(dataclasses.replace(APP, **changes), replica.Gateway(url), folder, 60)
        self.addCleanup(made.state.db.close)
        return made

    def gateway(self, status, *lines):
        """The URL of a server that always gives this answer. Without a status it hangs up."""

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if status:
                    self.send_response_only(status)
                    self.end_headers()
                    self.wfile.write("\n".join(map(json.dumps, lines)).encode())

            do_POST = do_GET

        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def accounts_after(self, state, operations):
        with state.writing():
            state.apply_lines(decree(1, operations))
        return business.read(state.db, ["accounts"])

    def test_malformed_operations_change_nothing(self):
        operations = [*MALFORMED, deposit("x" * 70_000), deposit("ann")]
        self.assertEqual(self.accounts_after(self.replica().state, operations), {"ann": 1})

    def test_a_failed_command_is_undone_and_a_full_disk_skips_none(self):
        def apply(db, command, context):
            business.apply(db, command, context)
            errors = {"bug": KeyError(), "no": replica.Refused(), "full": sqlite3.OperationalError()}
            if command["to"] in errors:
                raise errors[command["to"]]

        state = self.replica(apply=apply).state
        self.assertRaises(sqlite3.OperationalError, self.accounts_after, state, [deposit("ann"), deposit("full")])
        self.assertEqual(state.cursor(), replica.BEGINNING)
        with self.assertLogs():
            self.assertEqual(self.accounts_after(state, [*map(deposit, ["bug", "ann", "no"])]), {"ann": 1})

    def test_a_dump_keeps_each_value_and_ignores_the_order_of_rows(self):
        first, second, copy = (self.replica(schema="create table t (v collate nocase)").state for _ in range(3))
        rows = [(None,), (-(2**63),), (0.1,), ("a",), ("A",), ("é\0\n",), (b"\xff",)]
        first.db.executemany("insert into t values (?)", rows)
        second.db.executemany("insert into t values (?)", reversed(rows))
        self.assertEqual(list(first.dump()), list(second.dump()))
        copy.load(first.dump())
        self.assertCountEqual(copy.db.execute("select * from t"), rows)

    def test_a_stream_that_breaks_yields_no_part_of_a_decree(self):
        whole, (half, _) = decree(1, [b"a", b"b"]), decree(2, [b"c", b"d"])
        decrees = replica.Gateway(self.gateway(200, *whole, half, {"cursor": half["cursor"]})).decrees("1")
        self.assertEqual(next(decrees), whole)
        self.assertRaises(replica.Failure, next, decrees)

    def test_queued_decrees_share_a_commit_up_to_a_checkpoint(self):
        one = self.replica()
        for number in range(1, 51):
            one.decrees.put(decree(number, [deposit("ann")], second=40 + number))
        for expected in ("00000000-20.0", True), ("00000000-50.0", False):
            one.commit_queued()
            self.assertEqual((one.state.cursor(), one.state.is_at_checkpoint()), expected)

    def test_only_a_call_that_cannot_run_gets_never(self):
        self.enterContext(mock.patch.object(replica, "CATCH_UP_S", 0))
        outcomes = {403: "never", 503: "never", **dict.fromkeys([None, 200, 500, 502, 504], "unknown")}
        urls = {self.gateway(status, {"cursor": "00000000-1.0"}): outcome for status, outcome in outcomes.items()}
        for url, outcome in (urls | {f"http://127.0.0.1:{free_port()}": "never"}).items():
            with self.assertRaises(replica.Failure) as raised:
                self.replica(url).call("ann", 1, b"{}")
            self.assertEqual(raised.exception.outcome(), outcome, raised.exception)

    def test_a_replica_that_lags_answers_no_read(self):
        self.enterContext(mock.patch.object(replica, "CATCH_UP_S", 0))
        one = self.replica(self.gateway(200, {"newest": "00000000-10.1"}))
        one.publish((10, 0))
        self.assertRaisesRegex(replica.Failure, "lags", one.read, ["accounts"])
        one.publish((10, 1))
        self.assertEqual(one.read(["accounts"]), {})

    def test_one_report_does_not_vouch_for_a_checkpoint(self):
        report = {"name": "ledger", "digest_cursor": "00000000-1.0", "digest": "d", "is_diverged": False, "is_overrun": False}
        one = self.replica(self.gateway(200, {"consumers": [report, report | {"name": "other"}, report | {"is_diverged": True}]}))
        self.assertRaisesRegex(replica.Failure, "--witnesses", one.agreed_checkpoints, 2)
        self.assertEqual(one.agreed_checkpoints(1)[0], ("00000000-1.0", "d"))


class Replicas(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster("--order --clients 3"))
        self.cluster.start_nodes()
        self.first, self.second = (Ledger(self.cluster, client, 1) for client in range(2))
        for ledger in self.first, self.second:
            ledger.start()
            self.assertEqual(ledger.accounts(), {})

    def test_each_replica_gives_a_call_its_one_result(self):
        pay, overdraw = {"deposit": 5, "to": "zoë/1"}, {"transfer": 6, "from": "zoë/1", "to": "bob"}
        for number, command, status, fields in [
            (1, pay, 200, {"outcome": "done", "result": {"balance": 5}}),
            (1, overdraw, 422, {"outcome": "never"}),
            (2, overdraw, 200, {"outcome": "done", "refused": "zoë/1 would have -1"}),
            (1, pay, 409, {"outcome": "unknown"}),
            (3, pay | {"deposit": 0.5}, 400, {"outcome": "never"}),
            ("x", pay, 404, {"outcome": "never"}),
        ]:
            for ledger in self.first, self.second:
                got, answer = ask(ledger.port, "PUT", f"/calls/till/{number}", command)
                self.assertEqual((got, answer), (status, answer | fields))
        self.assertEqual(ask(self.second.port, "GET", "/accounts/zo%C3%AB%2F1"), (200, {"balance": 5}))
        with self.assertRaisesRegex(AssertionError, "another replica runs"):
            self.cluster.run(f"{sys.executable} {EXAMPLE}/ledger.py --gateway {self.cluster.url} --dir {self.first.folder}")

    def test_a_forged_checkpoint_is_refused_and_a_corrupt_replica_is_named(self):
        self.first.append("k", [*MALFORMED, deposit("ann")])
        ledgers.check_equal([self.first, self.second])
        for path in self.first.folder.glob("checkpoints/*.jsonl"):
            path.write_text(path.read_text().replace("ann", "eve"))
        third = Ledger(self.cluster, 2, 1)
        third.start(self.first)
        self.assertIn("use another --peer", third.last_error())
        third.start(self.second)
        self.assertEqual(third.accounts(), {"ann": 1})
        ledgers.check_corruption_is_named([self.first, self.second, third])
