"""Release 0.4.0 beside keys, headers, null values, marks, offsets and compression."""

import base64
import json
import subprocess
import unittest
import urllib.error
import urllib.request
from typing import Any

from day.records import Record
from support import PATIENCE_S, SWITCH, Cluster, eventually, get, released
from test_old_readers import SMALL, start_gateway

RECORDS = [
    Record(b"tea", b"cup", (("trace", b"\0\xff"), ("trace", None))),
    Record(None, b"gone"),
    Record(b"plain"),
    Record(b"", b""),
]
COMPRESSIBLE = [Record(b'{"event":%d,"text":"%b"}' % (k, b"milk " * 100), b"%d" % k) for k in range(8)]
NEW_FIELDS = {"offset", "key_base64", "record_headers", "is_null", "first_offset", "last_offset"}
# The words of that release for `Withheld`.
WITHHELD = "may not read the order"


def lines(records: list[Record]) -> bytes:
    return b"".join(record.line() for record in records)


def without_new_fields(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name not in NEW_FIELDS}


def values(output: str) -> list[bytes]:
    """The operations that `client follow --json` has printed."""
    return [bytes.fromhex(json.loads(line)["operation"]) for line in output.splitlines() if line.startswith("{")]


class Gateway:
    def __init__(self, cluster: Cluster, program: str) -> None:
        self.port = start_gateway(cluster, program)
        self.url = f"http://127.0.0.1:{self.port}/order"

    def ask(self, path: str, body: bytes | None = None, key: str = "", method: str | None = None, status: int = 200) -> Any:
        request = urllib.request.Request(self.url + path, body, {"Idempotency-Key": key} if key else {}, method=method)
        try:
            response = urllib.request.urlopen(request, timeout=PATIENCE_S)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            answer = json.load(response)
        assert response.status == status, (path, answer)
        return answer

    def read(self, query: str) -> list[Any]:
        """The lines of a stream that ends, or the error that refuses it."""
        return [json.loads(line) for line in get(self.port, f"/order?{query}")[1].splitlines()]


class Case(unittest.TestCase):
    def begin(self, founder: str = "twostep", program: str = "twostep") -> None:
        self.old = released("0.4.0")
        self.cluster = self.enterContext(Cluster(f"--order {SMALL}", program=founder))
        for node in range(4):
            self.cluster.start(f"node-{node}", f"{program} node --config config.toml")
        self.cluster.wait_ready()
        self.new_gateway, self.old_gateway = (Gateway(self.cluster, one) for one in ("twostep", self.old))

    def fails(self, command: str) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(command.split(), cwd=self.cluster.path, capture_output=True, text=True, timeout=PATIENCE_S)
        self.assertGreater(done.returncode, 0, done.stdout)
        return done

    def check_command(self, checker: str, proof: str) -> str:
        name = json.loads(self.cluster.run("twostep cluster show --json --cluster admin-0"))["cluster"]
        return f"{checker} check {proof} --id {name} --list --json"

    def proven(self, checker: str, proof: str) -> list[bytes]:
        listed = map(json.loads, self.cluster.run(self.check_command(checker, proof)).splitlines()[:-1])
        return [bytes.fromhex(one["operation"]) for one in listed if one["executed"]]


class NewCluster(Case):
    def test_old_readers_get_exactly_the_values_and_stop_at_compression(self) -> None:
        self.begin()
        self.cluster.start("follower", f"{self.old} client follow --from 1 --json --cluster ../client-0")
        live = self.enterContext(urllib.request.urlopen(f"{self.old_gateway.url}?from=1&details=1", timeout=PATIENCE_S))
        records = self.append_and_repeat()
        sent = [record.value or b"" for record in records]
        order = self.new_gateway.read("from=oldest&until=newest&details=1")
        self.assertEqual([Record.parse(one) for one in order], records)
        self.assertEqual([one["offset"] for one in order], [str(k) for k in range(len(records))])
        expected = [without_new_fields(one) for one in order]

        self.assertEqual([json.loads(live.readline()) for _ in order], expected)
        self.assertEqual(self.old_gateway.read("from=oldest&until=newest&details=1"), expected)
        self.assertEqual(self.old_gateway.read(f"from={order[1]['cursor']}&until=newest&details=1"), expected[2:])
        eventually("the live follower has all", lambda: self.cluster.log("follower").count("\n") >= len(sent))
        self.assertEqual(values(self.cluster.log("follower")), sent)
        for proof, writer in ("new-proof", "twostep"), ("old-proof", self.old):
            self.cluster.run(f"{writer} client follow --proof {proof} --cluster client-0")
            for checker in "twostep", self.old:
                self.assertEqual(self.proven(checker, proof), sent, (writer, checker))

        self.cluster.run("twostep cluster set compression=on --yes --cluster admin-0")
        before, decree = self.append_compressed()
        sent += before
        self.assertGreater(self.cluster.processes["follower"].wait(PATIENCE_S), 0)
        self.assertEqual(values(self.cluster.log("follower")), sent)
        self.assertIn(WITHHELD, self.cluster.log("follower"))
        self.check_stream([json.loads(line) for line in live], before)
        self.check_restarted_readers(sent, decree)
        self.check_proofs_with_compression(sent)

    def append_and_repeat(self) -> list[Record]:
        """Each gateway appends, and the other one repeats that. Returns all records in their order."""
        new, old = self.new_gateway, self.old_gateway
        new.ask("/batch", lines(RECORDS), "records")
        # The old gateway drops keys and headers, so its request has other bytes.
        old.ask("/batch", lines(RECORDS), "records", status=422)
        named = f"/producers/p/{{}}?generation={new.ask('/producers/p', b'')['generation']}&sequence={{}}"
        new.ask(named.format("batch", 0) + "&mark_base64=bWFyaw", lines(RECORDS))
        new.ask("/batch", lines(COMPRESSIBLE))
        records, pair, sequence = RECORDS + RECORDS + COMPRESSIBLE, [Record(b"one"), Record(b"two")], len(RECORDS)
        for first, second in (new, old), (old, new):
            for path, body, key in (
                ("", b"single", f"single-{first.port}"),
                ("/batch", lines(pair), f"batch-{first.port}"),
                (named.format("append", sequence), b"single", ""),
                (named.format("batch", sequence + 1), lines(pair), ""),
            ):
                mark = "&mark_base64=bWFyaw" if first is new and not key else ""
                answer, repeat = first.ask(path + mark, body, key), second.ask(path, body, key)
                self.assertFalse(answer["repeat"])
                self.assertEqual(without_new_fields(repeat), without_new_fields(answer) | {"repeat": True})
            records += [Record(b"single"), *pair] * 2
            sequence += 3
        self.assertNotIn("mark_base64", new.ask("/producers/p", b""))
        generation = old.ask("/producers/p", b"")["generation"]
        new.ask(f"/producers/p/append?generation={generation}&sequence={sequence}&mark_base64=bWFyaw", b"marked")
        self.assertEqual(old.ask("/producers/p", b"")["next"], sequence + 1)
        self.assertEqual(new.ask("/producers/p", b"")["mark_base64"], "bWFyaw==")
        return [*records, Record(b"marked")]

    def append_compressed(self) -> tuple[list[bytes], int]:
        """Returns the operations before the compressed batch, and the decree of a plain one after it."""
        # A gateway that starts now knows the setting before its first append.
        gateway = Gateway(self.cluster, "twostep")
        gateway.ask("", b"too short to compress")
        gateway.ask("/batch", lines(COMPRESSIBLE))
        return [b"too short to compress"], self.old_gateway.ask("", b"after")["decree"]

    def check_stream(self, stream: list[Any], expected: list[bytes]) -> None:
        *operations, error = stream
        self.assertEqual([base64.b64decode(one["operation_base64"]) for one in operations], expected)
        self.assertIn(WITHHELD, error["error"])

    def check_restarted_readers(self, before: list[bytes], decree: int) -> None:
        done = self.fails(f"{self.old} client follow --from 1 --until {decree} --json --cluster client-0")
        self.assertEqual(values(done.stdout), before)
        self.assertIn(WITHHELD, done.stderr)
        gateway = Gateway(self.cluster, self.old)
        stream = gateway.read("from=1&until=newest")
        self.check_stream(stream, before)
        self.check_stream(gateway.read(f"from={stream[-2]['cursor']}&until=newest"), [])

    def check_proofs_with_compression(self, before: list[bytes]) -> None:
        self.assertIn(WITHHELD, self.fails(f"{self.old} client follow --proof refused --cluster client-0").stderr)
        self.cluster.run("twostep client follow --proof compressed --cluster client-0")
        self.assertEqual(self.proven("twostep", "compressed"), [*before, *(one.value for one in COMPRESSIBLE), b"after"])
        done = self.fails(self.check_command(self.old, "compressed"))
        self.assertIn("newer", done.stdout + done.stderr)


class OldCluster(Case):
    def test_new_readers_work_without_offsets_and_records_are_refused_by_name(self) -> None:
        self.begin(released("0.4.0"), released("0.4.0"))
        new = self.new_gateway
        plain = [Record(record.value) for record in COMPRESSIBLE]
        self.assertIsNone(new.ask("", b"tea")["offset"])
        batch = new.ask("/batch", lines(plain), "batch")
        self.assertEqual((batch["first_offset"], batch["last_offset"]), (None, None))
        named = f"?generation={new.ask('/producers/p', b'')['generation']}&sequence=0"
        for path, body, method in (
            *(("/batch", record.line(), "POST") for record in RECORDS if record != Record(b"plain")),
            (f"/producers/p/batch{named}", lines(RECORDS), "POST"),
            (f"/producers/p/append{named}&mark_base64=bWFyaw", b"marked", "POST"),
            ("?from=offset:0", None, "GET"),
            ("/page?from=offset:0", None, "GET"),
            ("/consumers/index", b'{"cursor":"offset:0"}', "PUT"),
        ):
            self.assertIn("protocol version 5", new.ask(path, body, method=method, status=501)["error"])
        last = new.ask(f"/producers/p/append{named}", b"milk")
        self.assertIsNone(last["offset"])

        sent = [b"tea", *(record.value for record in plain), b"milk"]
        order = new.read("from=oldest&until=newest&details=1")
        self.assertEqual([Record.parse(one).value for one in order], sent)
        self.assertEqual(order, self.old_gateway.read("from=oldest&until=newest&details=1"))
        followed = self.cluster.run(f"twostep client follow --from 1 --until {last['decree']} --json --cluster client-0")
        self.assertEqual(values(followed), sent)
        ends = new.ask("/end?details=1")
        self.assertEqual((ends["oldest_offset"], ends["next_offset"]), (None, None))
        new.ask("/consumers/index", json.dumps({"cursor": batch["first"]}).encode(), method="PUT")
        [consumer] = new.ask("/consumers")["consumers"]
        self.assertEqual((consumer["offset"], consumer["lag_operations"]), (None, None))

    def test_a_running_gateway_has_offsets_and_records_from_the_switch_on(self) -> None:
        self.begin(released("0.4.0"))
        new = self.new_gateway
        live = self.enterContext(urllib.request.urlopen(f"{new.url}?from=1&details=1", timeout=PATIENCE_S))
        before = new.ask("", b"before", "kept")
        self.cluster.run(SWITCH)
        self.assertEqual(new.ask("/batch", lines(RECORDS))["first_offset"], "0")
        self.assertEqual(new.ask("", b"before", "kept"), before | {"offset": None, "repeat": True})
        self.assertEqual(new.ask("", b"after")["offset"], "4")
        order = [json.loads(live.readline()) for _ in range(6)]
        self.assertEqual([Record.parse(one) for one in order], [Record(b"before"), *RECORDS, Record(b"after")])
        self.assertEqual([one.get("offset") for one in order], [None, *"01234"])
