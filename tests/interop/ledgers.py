"""Replicas of examples/ledger as processes, each with a client and a gateway of its own."""

import base64
import contextlib
import http.client
import json
import re
import shutil
import sqlite3
import sys
import time
from pathlib import Path
from typing import Any

from faults import start_gateway
from support import PATIENCE_S, ROOT, Cluster, eventually, free_port, get

EXAMPLE = ROOT / "examples/ledger"
# None of these operations may change an account.
MALFORMED = [
    b"",
    b"\xff\x00",
    b"null",
    b"[" * 5000,
    b'{"app":"ledger"}',
    b'{"app":"other","command":{"deposit":1,"to":"x"}}',
    '{"app":"ledger","command":{"deposit":1,"to":"x"}}'.encode("utf-16"),
    *(b'{"app":"ledger","command":{"deposit":%s,"to":"x"}}' % one for one in [b"true", b"-1", b"1.0", b"NaN", b'"1"', b"9" * 18, b"9" * 5000]),
    *(b'{"app":"ledger","command":{"deposit":1,"to":%s}}' % one for one in [b"[]", b"null", rb'"\ud800"', b'"x","to":"y"']),
    *(b'{"app":"ledger","call":%s,"command":{"deposit":1,"to":"x"}}' % one for one in [b"[]", b'["c",%d]' % 2**63, rb'["\udc00",1]']),
    b'{"app":"ledger","command":{"deposit":1,"to":"x"},"more":%s}' % (b"[" * 100 + b"]" * 100),
]


def ask(port: int, method: str, path: str, body: Any = None, key: str = "") -> tuple[int, Any]:
    """The status and the JSON of the answer. The status is 0 if no whole answer comes."""
    headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, PATIENCE_S)) as connection:
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.load(response)
        except (OSError, http.client.HTTPException):
            return 0, {}


def insist(port: int, method: str, path: str, body: Any = None, key: str = "") -> Any:
    """Repeats a request until it succeeds."""

    def attempt() -> list[Any]:
        status, answer = ask(port, method, path, body, key)
        assert status in (0, 200, 503, 504), (path, status, answer)
        return [answer] if status == 200 else []

    return eventually(f"{method} {path} succeeds at port {port}", attempt)[0]


def deposit(account: str) -> bytes:
    return json.dumps({"app": "ledger", "command": {"deposit": 1, "to": account}}).encode()


class Ledger:
    def __init__(self, cluster: Cluster, client: int, period_s: int) -> None:
        self.cluster, self.client, self.period_s, self.name = cluster, client, period_s, f"ledger-{client}"
        self.port, self.gateway, self.folder = free_port(), free_port(), cluster.path / self.name
        start_gateway(cluster, self.gateway, client)
        eventually("the gateway is ready", lambda: get(self.gateway, "/readyz")[0] == 200)

    def start(self, peer: "Ledger | None" = None, flags: str = "", program: Path = EXAMPLE / "ledger.py") -> None:
        flags += f" --gateway http://127.0.0.1:{self.gateway} --dir . --port {self.port} --checkpoint-every {self.period_s}"
        flags += f" --peer http://127.0.0.1:{peer.port}" if peer else ""
        self.cluster.start(self.name, f"{sys.executable} -B {program} {flags}")

    def wipe(self) -> None:
        self.cluster.stop(self.name)
        shutil.rmtree(self.folder)

    def last_error(self) -> str:
        """Waits until the replica has failed."""
        assert self.cluster.processes[self.name].wait(PATIENCE_S) == 1
        return self.cluster.log(self.name).splitlines()[-1]

    def accounts(self) -> dict[str, int]:
        return insist(self.port, "GET", "/accounts")

    def append(self, key: str, operations: list[bytes]) -> str:
        """Appends one batch through its gateway, and returns the last cursor."""
        batch = {"operations": [{"operation_base64": base64.b64encode(one).decode()} for one in operations]}
        return insist(self.gateway, "POST", "/order/batch", batch, key)["last"]

    def sql(self, statement: str, mode: str = "ro") -> list[Any]:
        with contextlib.closing(sqlite3.connect(f"file:{self.folder}/state.db?mode={mode}", timeout=PATIENCE_S, uri=True)) as db, db:
            return db.execute(statement).fetchall()

    def checkpoints(self) -> dict[str, str]:
        """The digest of each checkpoint that it has ever made, by cursor."""
        return dict(re.findall(r"checkpoint (\S+) has the digest (\w{64})\n", self.cluster.log(self.name)))

    def consumers(self) -> list[Any]:
        return insist(self.gateway, "GET", "/order/consumers")["consumers"]


def next_checkpoint(ledgers: list[Ledger]) -> list[Any]:
    """Causes one checkpoint in an idle cluster. Returns the consumers once all have reported it."""
    first = ledgers[0]
    time.sleep(first.period_s + 0.5)
    cursor = first.append(str(time.monotonic_ns()), [b"tick"])
    eventually(f"all report {cursor}", lambda: [one["digest_cursor"] for one in first.consumers()] == [cursor] * len(ledgers))
    return first.consumers()


def check_equal(ledgers: list[Ledger]) -> None:
    consumers = next_checkpoint(ledgers)
    assert len({one["digest"] for one in consumers}) == 1, consumers
    assert not any(one["is_diverged"] or one["is_overrun"] for one in consumers), consumers


def check_corruption_is_named(ledgers: list[Ledger]) -> None:
    """Corrupts the second ledger, and then rebuilds it as the manual says."""
    peer, victim = ledgers[:2]
    before = victim.checkpoints()
    victim.sql("update accounts set balance = balance + 1 where name = (select min(name) from accounts)", "rw")
    named = [(one["digest_cursor"], one["digest"]) for one in next_checkpoint(ledgers) if one["is_diverged"]]
    assert len(named) == 1 and set(named) == victim.checkpoints().items() - before.items(), named
    victim.wipe()
    victim.start(peer)
    assert victim.accounts() == peer.accounts()
    check_equal(ledgers)
