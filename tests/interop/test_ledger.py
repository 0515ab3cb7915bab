"""examples/ledger keeps the promises of docs/application.md. ledger_chaos.py adds random faults."""

import base64
import dataclasses
import http.server
import importlib
import json
import shutil
import sqlite3
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock
from urllib.request import Request, urlopen

import ledgers
from faults import start_gateway
from ledgers import EXAMPLE, MALFORMED, Ledger, ask, deposit
from support import Cluster, eventually, extract_examples, free_port, get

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
        with self.assertLogs():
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

    def test_a_member_is_one_witness(self):
        report = {"name": "ledger", "digest_cursor": "00000000-1.0", "digest": "d", "is_diverged": False, "is_overrun": False}
        acme, bolt = (report | {"member": name} for name in ("acme", "bolt"))
        later = [acme | {"digest_cursor": "00000000-2.0"}] * 3
        one = self.replica(self.gateway(200, {"consumers": [acme, acme, bolt, report, report, *later]}))
        self.assertEqual(one.agreed_checkpoints(2), [("00000000-1.0", "d")])
        self.assertEqual(one.agreed_checkpoints(1)[0], one.agreed_checkpoints(4)[0])
        self.assertRaisesRegex(replica.Failure, "each member once", one.agreed_checkpoints, 5)

    def test_a_join_rewinds_its_consumer_if_the_cluster_can(self):
        behind, request = replica.Failure(409, "", "behind"), ("PUT", "/order/consumers/ledger")
        for answer in {}, behind, replica.Failure(400, ""), replica.Failure(501, ""):
            with mock.patch.object(replica.Gateway, "ask", side_effect=[behind, answer]) as asked, mock.patch.object(replica, "log"):
                replica.Gateway("").hold("ledger", "c")
            self.assertEqual(asked.mock_calls, [mock.call(*request, b'{"cursor":"c"}'), mock.call(*request, b'{"cursor":"c","rewind":true}')])

    def test_a_read_that_fails_gets_an_answer(self):
        one = self.replica(self.gateway(200, {"newest": "00000000-1.0"}), read=lambda db, path: next(iter([])))
        one.publish((1, 0))
        server = self.enterContext(replica.Server(("127.0.0.1", 0), one))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        with self.assertLogs():
            self.assertEqual(ask(server.server_port, "GET", "/accounts")[0], 500)

    def test_an_old_cluster_or_gateway_stops_a_replica(self):
        for status in 404, 501:
            one = self.replica(self.gateway(status))
            self.assertRaisesRegex(replica.Failure, "version 4 .* 0.4.0", one.follow)
            self.assertRaisesRegex(replica.Failure, "version 4 .* 0.4.0", one.join, "", 1)

    def test_a_foreign_damaged_or_renamed_file_is_not_loaded(self):
        one, other = self.replica(), self.replica(schema="create table t (v); insert into t values (1)")
        before = list(one.state.dump())
        path = other.checkpoints.save("00000000-1.0", other.state.dump())
        self.assertRaisesRegex(replica.Failure, "no such table", one.load_file, path)
        path.write_bytes(path.read_bytes().splitlines()[0])
        self.assertRaisesRegex(replica.Failure, "damaged", one.load_file, path)
        self.assertRaisesRegex(replica.Failure, "keep its name", one.load_file, path.rename(path.with_name("saved")))
        self.assertEqual(list(one.state.dump()), before)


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
        status, answer = ask(self.first.port, "POST", "/calls/till/3", pay)
        self.assertEqual((status, answer["outcome"]), (501, "never"))
        with_bom = Request(f"http://127.0.0.1:{self.first.port}/calls/till/3", json.dumps(pay).encode("utf-8-sig"), method="PUT")
        with urlopen(with_bom, timeout=replica.TIMEOUT_S) as response:
            self.assertEqual(json.load(response)["result"], {"balance": 10})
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

    def test_replicas_start_from_a_file_after_a_restore(self):
        cluster, first, both = self.cluster, self.first, [self.first, self.second]
        cluster.run("twostep cluster set retention=1MiB --yes --timeout 30s --cluster admin-0")
        for number in range(8):
            first.append(f"old-{number}", [deposit("ann"), bytes(200_000)])
        ledgers.check_equal(both)
        eventually("the beginning is gone", lambda: get(first.gateway, "/order?from=1&limit=1")[0] == 410)
        (newest,) = first.folder.glob(f"checkpoints/{first.consumers()[0]['cursor']}_*")
        saved = shutil.copy(newest, cluster.path)
        first.append("kept", [deposit("bob")])
        snapshot = cluster.run("twostep cluster snapshot --cluster admin-0")
        cluster.run(f"twostep backup saved --dir node-0 --decree {snapshot}")
        first.append("lost", [deposit("eve")])
        for ledger in both:
            self.assertIn("eve", ledger.accounts())
        for name in cluster.processes:
            cluster.stop(name)

        restored = self.enterContext(Cluster(make=f"restore {cluster.path}/saved"))
        restored.start_nodes()
        for ledger in both:
            cluster.run(f"twostep join client-{ledger.client} --cluster {restored.path}/client-0/cluster.toml")
            start_gateway(cluster, ledger.gateway, ledger.client)
            # The old state gets 409, and the empty one 410.
            for cursor in r"\w+-[\d.]+", replica.BEGINNING:
                ledger.start()
                self.assertRegex(ledger.last_error(), f"from {cursor}: .*--checkpoint FILE")
                ledger.wipe()
            cluster.start(ledger.name, " ".join([*cluster.processes[ledger.name].args, "--checkpoint", saved]))
            self.assertEqual(ledger.accounts(), {"ann": 8, "bob": 1})
        ledgers.check_equal(both)


class Strangers(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster("--order --clients 4"))
        self.cluster.start_nodes()
        self.ledgers = [Ledger(self.cluster, client, 1) for client in range(4)]

    def id_of(self, ledger):
        cursor = ledger.append("who", [b"hello"])
        lines = get(ledger.gateway, "/order?from=oldest&until=newest")[1].splitlines()
        return next(line["client"] for line in map(json.loads, lines) if line["cursor"] == cursor)

    def test_an_operator_activates_the_rules_and_a_forgotten_replica_is_named(self):
        released = extract_examples("0.4.0", self.cluster.path) / "ledger/ledger.py"
        first, second, forgotten = three = self.ledgers[:3]
        activation, pay = b'{"app":"ledger","rules":2}', {"deposit": 5, "to": "ann"}
        for ledger in three:
            ledger.start(program=released)
        ledgers.insist(first.port, "PUT", "/calls/till/1", pay)
        operator = f"--operator {self.id_of(first)}"
        for ledger in first, second:
            self.cluster.stop(ledger.name)
            ledger.start(flags=operator)
        second.append("not allowed", [activation])
        ledgers.insist(second.port, "PUT", "/calls/till/2", pay)
        ledgers.check_equal(three)
        self.assertIn("any client can lock a caller out", self.cluster.log(first.name))

        first.append("allowed", [activation])
        self.assertEqual(sum(one["is_diverged"] for one in ledgers.next_checkpoint(three)), 1)
        forgotten.wipe()
        forgotten.start(first, operator)
        ledgers.insist(forgotten.port, "PUT", f"/calls/till/{10**18 - 1}", pay | {"to": "eve"})
        for ledger in first, second:
            self.assertEqual(ledgers.insist(ledger.port, "PUT", "/calls/till/3", pay)["result"], {"balance": 15})
        ledgers.check_equal(three)

    def test_two_clients_of_one_member_do_not_vouch_for_a_checkpoint(self):
        first, second, other, new = self.ledgers
        for name, owned in ("acme", [first, second]), ("bolt", [other]):
            clients = " ".join(f"--client {self.id_of(one)}" for one in owned)
            self.cluster.run(f"twostep cluster members add {name} {clients} --yes --timeout 30s --cluster admin-0")
        first.start()
        second.start()
        first.append("k", [deposit("ann")])
        ledgers.check_equal([first, second])
        new.start(first)
        eventually("it lacks a witness", lambda: "each member once" in self.cluster.log(new.name))
        self.assertNotIn("READY", self.cluster.log(new.name))
        other.start()
        self.assertEqual(new.accounts(), {"ann": 1})

    def test_the_cluster_holds_an_earlier_cursor_for_a_rebuilt_replica(self):
        first = self.ledgers[0]
        gateway = replica.Gateway(f"http://127.0.0.1:{first.gateway}")
        earlier, later = (first.append(key, [b"hello"]) for key in "ab")
        gateway.commit("ledger", cursor=later)
        gateway.hold("ledger", earlier)
        self.assertEqual(first.consumers()[0]["cursor"], earlier)
