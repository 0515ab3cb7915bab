"""Replicas of examples/ledger without a cluster. The test itself makes the order."""

import base64
import importlib.util
import json
import logging
import sys
import tempfile
import unittest
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest import mock

from ledgers import EXAMPLE


def load(folder: Path) -> tuple[Any, Any]:
    """The modules `replica` and `ledger` of this folder."""

    def module(name: str) -> ModuleType:
        spec = importlib.util.spec_from_file_location(name, folder / f"{name}.py")
        assert spec and spec.loader
        sys.modules[name] = made = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(made)
        return made

    before = {name: sys.modules.get(name) for name in ("replica", "ledger")}
    try:
        return module("replica"), module("ledger")
    finally:
        for name, one in before.items():
            sys.modules.pop(name, None)
            if one:
                sys.modules[name] = one


TODAY = replica, business = load(EXAMPLE)


def operation(command: Any, *call: str | int, **more: Any) -> bytes:
    return json.dumps({"app": "ledger", "command": command} | ({"call": call} if call else {}) | more).encode()


class InOneOrder(unittest.TestCase):
    """Each replica executes a decree as soon as it is appended."""

    def setUp(self) -> None:
        self.replicas: list[Any] = []
        self.decrees = 0
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)

    def folder(self) -> Path:
        return Path(self.enterContext(tempfile.TemporaryDirectory()))

    def start(self, client: str, code: Any = TODAY, folder: Path | None = None, operators: Any = (), **changes: Any) -> Any:
        """`changes` replace fields of the ledger's `Application`."""
        module, ledger = code
        fields = {"name": "ledger", "schema": ledger.SCHEMA, "apply": ledger.apply, "read": ledger.read} | changes
        gateway = mock.Mock(ask=lambda _method, _path, body: {"cursor": self.append(client, body)})
        more = [operators] if operators else []
        made = module.Replica(module.Application(**fields), gateway, folder or self.folder(), 60, *more)
        self.addCleanup(made.state.db.close)
        self.replicas.append(made)
        return made

    def stop(self, one: Any) -> Path:
        self.replicas.remove(one)
        one.state.db.close()
        return one.state.path.parent

    def enqueue(self, client: str, *operations: bytes) -> str:
        self.decrees += 1
        lines = [
            {"cursor": f"00000000-{self.decrees}.{index}", "client": client, "time_ns": 1, "operation_base64": base64.b64encode(one).decode()}
            for index, one in enumerate(operations)
        ]
        for one in self.replicas:
            one.decrees.put(lines)
        return str(lines[-1]["cursor"])

    def append(self, client: str, *operations: bytes) -> str:
        cursor = self.enqueue(client, *operations)
        for one in self.replicas:
            while one.decrees.qsize():
                one.commit_queued()
        return cursor

    def call(self, one: Any, number: int, command: Any, caller: str = "till") -> Any:
        """The reply, or the status of the failure."""
        try:
            return one.call(caller, number, json.dumps(command).encode())
        except Exception as failure:
            if type(failure).__name__ != "Failure":
                raise
            return vars(failure)["status"]

    def accounts(self, one: Any) -> dict[str, int]:
        with one.state.reading() as db:
            return business.read(db, ["accounts"])

    def check_equal(self) -> None:
        first, *others = (list(one.state.dump()) for one in self.replicas)
        for other in others:
            self.assertEqual(other, first)
