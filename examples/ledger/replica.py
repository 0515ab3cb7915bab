"""Runs a deterministic application on SQLite as one replica behind a twostep gateway.

Copy this file, and pass your `Application` to `main`. docs/application.md explains the design.

    PUT /calls/CALLER/NUMBER    appends the command in the body, and answers with its result
    GET /checkpoints/CURSOR     serves a checkpoint to a new replica
    GET any other path          reads the state, with all that was acknowledged before

It is one file, so that you upgrade by replacing it. Each section below has one job.
It needs Python 3.15, protocol version 4, and a gateway of release 0.4.0 or later.
TWOSTEP_TOKEN may hold the gateway's token.
"""

import argparse
import base64
import codecs
import copy
import fcntl
import hashlib
import itertools
import json
import logging
import os
import queue
import re
import shutil
import sqlite3
import sys
import threading
import time
from collections import UserDict, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote, unquote
from urllib.request import Request, urlopen
from weakref import WeakSet, WeakValueDictionary

# These decide which operations run, so they must be equal at all replicas.
OPERATION_BYTES_MAX = 65_536
NESTING_MAX = 16
RESULT_NESTING_MAX = 200
REPLY_BYTES_MAX = 16 << 20
# SQLite stores no row above 10**9 bytes. Only this bounds a reply under rules 1.
STORED_REPLY_BYTES_MAX = 10**9 - 2 * OPERATION_BYTES_MAX

# Rules 1 are those of release 0.4.0. They hold until an operation activates rules 2.
NEWEST_RULES = 2
OLD_RULES = "under rules 1, any client can lock a caller out; see --operator"

CHECKPOINTS_KEPT = 4
CONNECTIONS_MAX = 256
QUEUED_DECREES_MAX = 64
# A stream has a line of progress at least every 10 s, so this much silence is a dead connection.
TIMEOUT_S = 30
CATCH_UP_S = 10
RETRY_S = 0.5

BEGINNING = "1"
NOWHERE = (-1, 0)
HOW_TO_REBUILD = (
    "with an empty --dir, use --peer URL or --checkpoint FILE;"
    " after a restore, take the checkpoint that was saved just before the backup"
)
OWN_SCHEMA = f"""
    create table replica_position (cursor text, time_ns integer, is_checkpoint integer);
    create table replica_calls (caller text primary key, number integer, digest text, reply text);
    insert into replica_position values ('{BEGINNING}', 0, 0);
"""
# These stay empty under rules 1, so a dump equals that of release 0.4.0.
ADDED_SCHEMA = """
    create table if not exists replica_rules (rules integer);
    create table if not exists replica_replies (
        caller text, number integer, digest text, reply text, primary key (caller, number, digest)
    );
    create table if not exists replica_clients (
        caller text, client text, number integer, digest text, denial text, is_first integer,
        primary key (caller, client)
    );
"""
# The `application_id` of a database that began empty with this code. No dump contains it.
BEGAN_HERE = 0x32737470
SAVEPOINT = "replica_command"
# The error's own text may differ between releases of Python.
FAILED = "the command failed; see the log of a replica"
# These results depend only on the statement and the data. All others, such as FULL, IOERR, NOMEM,
# CORRUPT and READONLY, come from this machine. Without a shared cache, LOCKED is a conflict within
# one connection.
COMMAND_CODES = {
    *(sqlite3.SQLITE_ERROR, sqlite3.SQLITE_ABORT, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_TOOBIG),
    *(sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_MISUSE),
    *(sqlite3.SQLITE_AUTH, sqlite3.SQLITE_RANGE),
}
# A command that raises one of these does so at each replica. `is_local` judges all other errors.
COMMAND_ERRORS = (
    *(ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError),
    *(sqlite3.IntegrityError, sqlite3.InterfaceError, sqlite3.ProgrammingError),
    *(sqlite3.DataError, sqlite3.NotSupportedError),
)

Json = dict[str, Any]
log = logging.getLogger("replica")


# What an application uses


@dataclass(frozen=True)
class Context:
    """The client that appended a command, and the agreed time. All replicas see the same."""

    client: str
    time_ns: int


class Refused(Exception):
    """`apply` raises it to undo the command's writes. The caller gets its text."""


@dataclass(frozen=True)
class Application:
    # It marks the application's operations, and names its consumer.
    name: str
    # Plain tables and indexes. A checkpoint holds only the values of their declared columns.
    schema: str
    # Executes a command and returns its result. It must depend only on its arguments.
    apply: Callable[[sqlite3.Connection, Any, Context], Any]
    # Answers a GET of these path segments. None means 404.
    read: Callable[[sqlite3.Connection, list[str]], Any]
    # Whether the context's client may bring calls of this caller. None means that it is unknown,
    # so the replica must remember each call. It must depend only on its arguments.
    speaks_for: Callable[[sqlite3.Connection, str, Context], bool | None] | None = None
    # Enforces `references`. The pragma of this name does nothing within a transaction, where both
    # the schema and `apply` run. Never change this for an existing state.
    foreign_keys: bool = False


def main(app: Application) -> None:
    """Runs a replica until it is killed, which is safe at any moment."""
    options = parse_options(app)
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    # `apply` must be able to recurse as deeply as at a replica of release 0.4.0.
    sys.setrecursionlimit(sys.getrecursionlimit() + 20)
    try:
        lock_until_exit(options.dir)
        gateway, period_s = Gateway(options.gateway), options.checkpoint_every
        replica = Replica(app, gateway, options.dir, period_s, options.operator)
        server = Server((options.host, options.port), replica)
        if options.peer and replica.state.cursor() == BEGINNING:
            replica.join(options.peer, options.witnesses)
        if options.checkpoint and replica.state.cursor() == BEGINNING:
            replica.load_file(options.checkpoint)
        replica.state.warn()
        log.info("READY at %s", replica.state.cursor())
        run_until_failure(replica.follow, replica.execute, replica.report, server.serve_forever)
    except (Failure, OSError, sqlite3.Error) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


# The database, guarded against the application


class TransactionLost(BaseException):
    """ON CONFLICT ROLLBACK has also undone the earlier commands. `apply` should not catch it."""


class Database(sqlite3.Connection):
    """Keeps a command within its savepoint, and notices the errors that `apply` catches."""

    def __init__(self, path: Path, foreign_keys: bool) -> None:
        super().__init__(path, isolation_level=None, check_same_thread=False)
        self.foreign_keys, self.is_lent, self.may_be_query_only = foreign_keys, False, False
        self.local_error: BaseException | None = None
        self.cursors: WeakSet[sqlite3.Cursor] = WeakSet()
        self.blobs: WeakSet[sqlite3.Blob] = WeakSet()
        # These need to be outside a transaction. The default of the last differs between builds.
        self.executescript("pragma journal_mode = wal; pragma synchronous = full")
        self.own(f"pragma foreign_keys = {foreign_keys}")
        self.set_authorizer(self.authorize)

    def own(self, statement: str, values: Any = ()) -> sqlite3.Cursor:
        """Runs a statement of the replica, whatever `row_factory` the application has set."""
        return sqlite3.Cursor(self).execute(statement, values)

    def attempt[T](self, work: Callable[[], T], keeps: Callable[[T], bool]) -> T:
        """Runs code of the application, and undoes its writes unless `keeps` likes its value."""
        # A cached statement is not authorised again, so ours have a text that no command uses.
        self.own(f"savepoint {SAVEPOINT} -- own")
        self.is_lent, self.local_error = True, None
        try:
            value = work()
        finally:
            self.is_lent = False
        if self.local_error:
            raise self.local_error
        self.finish_statements()
        if self.may_be_query_only:
            self.own("pragma query_only = off")
        if not self.in_transaction:
            raise TransactionLost
        if not keeps(value):
            self.own(f"rollback to {SAVEPOINT} -- own")
        self.own(f"release {SAVEPOINT} -- own")
        return value

    def finish_statements(self) -> None:
        """An unfinished write, such as one with RETURNING, would make the release fail."""
        for cursor in list(self.cursors):
            try:
                sqlite3.Cursor.execute(cursor, "")
            except sqlite3.Error as error:
                if is_local(error):
                    raise
        for blob in list(self.blobs):
            blob.close()

    def watch(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        # Without a transaction, each further statement would commit itself.
        if self.is_lent and not self.in_transaction:
            raise TransactionLost
        try:
            return method(*arguments, **options)
        except (sqlite3.Error, MemoryError) as error:
            if is_local(error):
                self.local_error = error
            raise

    def authorize(self, action: int, first: str | None, second: str | None, *_: Any) -> int:
        is_denied = False
        if action == sqlite3.SQLITE_TRANSACTION:
            is_denied = True
        elif action == sqlite3.SQLITE_SAVEPOINT:
            is_denied = str(second).lower() == SAVEPOINT
        elif action == sqlite3.SQLITE_PRAGMA and second is not None:
            name = str(first).lower()
            is_denied = self.foreign_keys and name == "defer_foreign_keys"
            self.may_be_query_only |= name == "query_only"
        return sqlite3.SQLITE_DENY if is_denied and self.is_lent else sqlite3.SQLITE_OK

    def cursor(self, factory: Any = None) -> Any:
        cursor = super().cursor(factory or WatchedCursor)
        self.cursors.add(cursor)
        return cursor

    def execute(self, *arguments: Any) -> Any:
        return self.cursor().execute(*arguments)

    def executemany(self, *arguments: Any) -> Any:
        return self.cursor().executemany(*arguments)

    def executescript(self, script: str) -> Any:
        return self.cursor().executescript(script)

    def blobopen(self, *arguments: Any, **options: Any) -> Any:
        blob = self.watch(super().blobopen, *arguments, **options)
        self.blobs.add(blob)
        return blob

    def close(self) -> None:
        if self.is_lent:
            raise sqlite3.ProgrammingError("a command must not close the database")
        super().close()


def watched(method: Callable[..., Any]) -> Any:
    return lambda cursor, *more, **named: cursor.connection.watch(method, cursor, *more, **named)


class WatchedCursor(sqlite3.Cursor):
    execute = watched(sqlite3.Cursor.execute)
    executemany = watched(sqlite3.Cursor.executemany)
    executescript = watched(sqlite3.Cursor.executescript)
    fetchone = watched(sqlite3.Cursor.fetchone)
    fetchmany = watched(sqlite3.Cursor.fetchmany)
    fetchall = watched(sqlite3.Cursor.fetchall)
    __next__ = watched(sqlite3.Cursor.__next__)


def is_local(error: BaseException) -> bool:
    """Whether this machine caused the error, so that other replicas will run the command."""
    if isinstance(error, COMMAND_ERRORS):
        return False
    if isinstance(error, sqlite3.Error):
        if (code := getattr(error, "sqlite_errorcode", None)) is not None:
            # BUSY also means that the command itself has left a write unfinished.
            return code & 0xFF not in COMMAND_CODES and "statements in progress" not in str(error)
        # Python itself complains about text that is not UTF-8.
        return not str(error).startswith("Could not decode")
    if isinstance(error, KeyboardInterrupt):
        return threading.current_thread() is threading.main_thread()
    # An OSError without a number, such as PermissionError("not yours"), is the application's own.
    is_of_system = isinstance(error, OSError) and isinstance(error.errno, int)
    return is_of_system or isinstance(error, MemoryError)


def stops_replica(error: BaseException) -> bool:
    """Whether the error has a local cause. A replica that recorded a refusal would diverge."""
    # What Python and SQLite offer depends on their releases and builds.
    lacks = "no such function", "no such module"
    if isinstance(error, sqlite3.OperationalError) and str(error).startswith(lacks):
        return True
    if isinstance(error, ImportError):
        return True
    causes: list[BaseException | None] = [error]
    seen: set[int] = set()
    while causes:
        if (cause := causes.pop()) is not None and id(cause) not in seen:
            if is_local(cause):
                return True
            seen.add(id(cause))
            causes += cause.__cause__, cause.__context__
            causes += cause.exceptions if isinstance(cause, BaseExceptionGroup) else ()
    return False


# The state: a function of the order, without clock or network


class State:
    """The database. Effects, replies and the cursor always change in one transaction."""

    def __init__(
        self, app: Application, path: Path, checkpoint_every_s: int, operators: Iterable[str] = ()
    ) -> None:
        self.app, self.path, self.period_ns = app, path, checkpoint_every_s * 10**9
        self.operators = frozenset(operators)
        # What `apply_lines` needs to repeat the open transaction: its lines, the number of attempts
        # at code of the application, and those attempts that have ended the transaction.
        self.uncommitted: list[list[Json]] = []
        self.attempts = 0
        self.fatal_attempts: set[int] = set()
        # Such a constraint fails only at the commit, when no single command can be refused.
        if app.foreign_keys and re.search(r"(?i)\binitially\s+deferred\b", app.schema):
            raise Failure(400, "the schema must not have foreign keys that are initially deferred")
        self.db = Database(path, app.foreign_keys)
        first = f"pragma application_id = {BEGAN_HERE}; {OWN_SCHEMA} {app.schema}\n;"
        self.db.executescript(f"begin; {'' if self.tables() else first} {ADDED_SCHEMA} commit")

    def warn(self) -> None:
        """Logs what an operator might not expect."""
        if not self.app.foreign_keys and re.search(r"(?i)\breferences\b", self.app.schema):
            log.warning("foreign keys are not enforced; see Application.foreign_keys")
        if rules_of(self.db) < NEWEST_RULES and not self.may_begin_with_newest_rules():
            log.warning(OLD_RULES)

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Gives any thread a view of one committed state."""
        with closing(sqlite3.connect(self.path, isolation_level=None)) as db:
            db.executescript("pragma query_only = on; begin")
            yield db

    @contextmanager
    def writing(self) -> Iterator[None]:
        self.uncommitted, self.attempts, self.fatal_attempts = [], 0, set()
        with self.db:
            self.db.own("begin immediate")
            yield

    def cursor(self) -> str:
        with self.reading() as db:
            return db.execute("select cursor from replica_position").fetchone()[0]

    def is_at_checkpoint(self) -> bool:
        return bool(self.db.own("select is_checkpoint from replica_position").fetchone()[0])

    def may_begin_with_newest_rules(self) -> bool:
        """A state from a checkpoint or from release 0.4.0 may have peers that know only rules 1."""
        with self.reading() as db:
            is_new = db.execute("pragma application_id").fetchone()[0] == BEGAN_HERE
            return is_new and rules_of(db) < NEWEST_RULES and not has_calls(db)

    def apply_lines(self, lines: list[Json]) -> None:
        """Applies a whole decree, or a line of progress."""
        self.uncommitted.append(lines)
        pending = [lines]
        while True:
            try:
                for one in pending:
                    self.apply_once(one)
                return
            except TransactionLost:
                self.fatal_attempts.add(self.attempts)
                pending, self.attempts = self.uncommitted, 0
                self.db.own("begin immediate")

    def apply_once(self, lines: list[Json]) -> None:
        for line in lines:
            if "operation_base64" in line:
                context = Context(line["client"], line["time_ns"])
                self.apply_operation(base64.b64decode(line["operation_base64"]), context)
        # The first operations in each period of agreed time make a checkpoint. Lines of progress
        # differ between replicas, so they must not make one.
        (before_ns,) = self.db.own("select time_ns from replica_position").fetchone()
        now_ns = lines[-1].get("time_ns", before_ns)
        self.db.own(
            "update replica_position set cursor = ?, time_ns = ?, is_checkpoint = ?",
            [lines[-1]["cursor"], now_ns, now_ns // self.period_ns != before_ns // self.period_ns],
        )

    def apply_operation(self, operation: bytes, context: Context) -> None:
        """Any client can append any bytes. All replicas skip those that are not a command."""
        try:
            parsed = parse_strictly(operation)
        except ValueError:
            return
        match parsed:
            case {"app": self.app.name, "rules": int(rules)} if rules == NEWEST_RULES:
                self.activate(context.client, is_in_call="call" in parsed)
        match parsed:
            case {"app": self.app.name, "call": [str(caller), int(number)], "command": command}:
                self.apply_call(caller, number, command, context)
            case {"app": self.app.name, "command": command} if "call" not in parsed:
                self.apply_command(command, context)

    def activate(self, client: str, is_in_call: bool) -> None:
        """Anyone may choose the rules before the first call. Afterwards, only an operator may.

        A replica that lags cannot know whether its call is the first, so no later call counts.
        """
        if rules_of(self.db) == NEWEST_RULES or (is_in_call and has_calls(self.db)):
            return
        if client in self.operators or not has_calls(self.db):
            self.db.own("insert into replica_rules values (?)", [NEWEST_RULES])
            log.info("client %s has activated rules %d", client, NEWEST_RULES)
        else:
            log.warning("client %s cannot activate rules, because it is not an --operator", client)

    def apply_call(self, caller: str, number: int, command: Any, context: Context) -> None:
        """A call is its caller, number and command. It runs once, whichever clients bring it.

        A client that speaks for the caller uses up all numbers so far, in `replica_calls`. Under
        rules 1, each client does. Any other client may lie, so it uses them up only for itself, in
        `replica_clients`, and `replica_replies` must remember each call that it has brought.
        """
        own, client, digest = self.db.own, context.client, digest_of(command)
        query = "select 1 from replica_calls where caller = ? and number >= ?"
        if own(query, [caller, number]).fetchone():
            return
        if rules_of(self.db) == 1:
            if not has_calls(self.db):
                log.warning(OLD_RULES)
            row = caller, number, digest, self.apply_command(command, context)
            own("replace into replica_calls values (?, ?, ?, ?)", row)
            return
        query = "select number, is_first from replica_clients where caller = ? and client = ?"
        last, is_first = own(query, [caller, client]).fetchone() or (None, False)
        if last is not None and last >= number:
            return

        denial, speaks = None, self.speaks_for(caller, context)
        if speaks is False:
            denial = to_json({"refused": f"client {client} does not speak for this caller"})
        elif (reply := remembered(self.db, caller, number, digest)) is None:
            reply = self.apply_command(copy.deepcopy(command), context)
            is_first = is_first or self.first_client(caller) is None
            if not (is_result(reply) or speaks) and self.first_client_may(caller, command, context):
                denial = reply
            if not denial and not speaks:
                row = caller, number, digest, reply
                own("insert into replica_replies values (?, ?, ?, ?)", row)

        if speaks:
            own("replace into replica_calls values (?, ?, ?, ?)", [caller, number, digest, reply])
            for table in "replica_replies", "replica_clients":
                own(f"delete from {table} where caller = ? and number < ?", [caller, number])
        else:
            values = caller, client, number, digest, denial, is_first
            own("replace into replica_clients values (?, ?, ?, ?, ?, ?)", values)

    def speaks_for(self, caller: str, context: Context) -> bool | None:
        if (ask := self.app.speaks_for) is None:
            return None

        def answer() -> bool | None:
            try:
                return None if (value := ask(self.db, caller, context)) is None else bool(value)
            except BaseException as error:
                self.survive(error, context)
                return False

        return self.attempt(answer, keeps=lambda _: False, otherwise=False)

    def first_client(self, caller: str) -> str | None:
        """The client that brought the first call of this caller, whatever its result."""
        query = "select client from replica_clients where caller = ? and is_first"
        row = self.db.own(query, [caller]).fetchone()
        return row[0] if row else None

    def first_client_may(self, caller: str, command: Any, context: Context) -> bool:
        """Whether this refused command would succeed if the caller's first client brought it.

        Then the refusal is about the client that brought it, and must not answer for the caller.
        Later clients do not count, or a stranger could keep each refused call open, and then run it.
        """
        first = self.first_client(caller)
        if first is None or first == context.client:
            return False
        theirs = Context(first, context.time_ns)
        return is_result(self.apply_command(copy.deepcopy(command), theirs, is_trial=True))

    def apply_command(self, command: Any, context: Context, is_trial: bool = False) -> str:
        failed = to_json({"refused": FAILED})

        def run() -> str:
            try:
                try:
                    reply = {"result": self.app.apply(self.db, command, context)}
                except Refused as refusal:
                    if stops_replica(refusal):
                        raise
                    reply = {"refused": str(refusal)}
                return encode_reply(reply, rules_of(self.db))
            except BaseException as error:
                self.survive(error, context)
                return failed

        return self.attempt(run, lambda reply: is_result(reply) and not is_trial, otherwise=failed)

    def attempt[T](self, work: Callable[[], T], keeps: Callable[[T], bool], otherwise: Any) -> T:
        """Returns `otherwise` for work that has already cost this transaction once."""
        self.attempts += 1
        return otherwise if self.attempts in self.fatal_attempts else self.db.attempt(work, keeps)

    def survive(self, error: BaseException, context: Context) -> None:
        log.error("a command of client %s failed", context.client, exc_info=error)
        if stops_replica(error):
            raise error

    def dump(self) -> Iterator[bytes]:
        """Yields a line for each row. Equal states give equal lines, unlike SQLite's files."""
        # SQL can make text that is not UTF-8.
        factory, self.db.text_factory = self.db.text_factory, text_to_dump
        try:
            for table in self.tables():
                rows = f"select * from {quoted(table)}"
                width = len(self.db.own(f"{rows} limit 0").description)
                columns = ", ".join(f"{column + 1} collate binary" for column in range(width))
                for row in self.db.own(f"{rows} order by {columns}"):
                    values = [{"hex": one.hex()} if isinstance(one, bytes) else one for one in row]
                    yield to_json([table, *values]).encode() + b"\n"
        finally:
            self.db.text_factory = factory

    def load(self, dump: Iterable[bytes]) -> None:
        # A row may come before the one that it references.
        self.db.own("pragma foreign_keys = off")
        try:
            with self.writing():
                self.db.own("pragma application_id = 0")
                for table in self.tables():
                    self.db.own(f"delete from {quoted(table)}")
                for table, *values in map(json.loads, dump):
                    marks, row = zip(*map(from_dump, values), strict=True)
                    self.db.own(f"insert into {quoted(table)} values ({','.join(marks)})", row)
        finally:
            self.db.own(f"pragma foreign_keys = {self.app.foreign_keys}")

    def tables(self) -> list[str]:
        query = "select name from sqlite_master where type = 'table' and name not glob 'sqlite_*'"
        return sorted(name for (name,) in self.db.own(query))


def rules_of(db: sqlite3.Connection) -> int:
    query = "select coalesce(max(rules), 1) from replica_rules"
    return sqlite3.Cursor(db).execute(query).fetchone()[0]


def has_calls(db: sqlite3.Connection) -> bool:
    return bool(sqlite3.Cursor(db).execute("select 1 from replica_calls limit 1").fetchone())


def remembered(db: sqlite3.Connection, caller: str, number: int, digest: str) -> str | None:
    """The reply of this very call, if it has run."""
    for table in "replica_replies", "replica_calls":
        query = f"select reply from {table} where caller = ? and number = ? and digest = ?"
        if row := sqlite3.Cursor(db).execute(query, [caller, number, digest]).fetchone():
            return row[0]
    return None


def is_result(reply: str) -> bool:
    return reply.startswith('{"result":')


def encode_reply(reply: Json, rules: int) -> str:
    text = json.dumps(reply, sort_keys=True, separators=(",", ":"), allow_nan=rules == 1)
    if len(text) > (limit := STORED_REPLY_BYTES_MAX if rules == 1 else REPLY_BYTES_MAX):
        raise ValueError(f"the reply exceeds {limit} bytes")
    # The depth at which `json` gives up depends on the machine.
    if rules > 1 and is_deeper(reply, RESULT_NESTING_MAX + 1):
        raise ValueError("the result is nested too deeply")
    return text


def is_deeper(value: Any, levels: int) -> bool:
    if not isinstance(value, dict | list | tuple):
        return False
    items = value.values() if isinstance(value, dict) else value
    return levels == 0 or any(is_deeper(item, levels - 1) for item in items)


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def text_to_dump(text: bytes) -> str | Json:
    try:
        return text.decode()
    except UnicodeError:
        return {"text_hex": text.hex()}


def from_dump(value: Any) -> tuple[str, Any]:
    """The SQL of a parameter, and its value."""
    match value:
        case {"hex": digits}:
            return "?", bytes.fromhex(digits)
        case {"text_hex": digits}:
            return "cast(? as text)", bytes.fromhex(digits)
    return "?", value


def parse_strictly(data: bytes) -> Any:
    """Accepts only JSON that each Python reads alike, and that SQLite can store."""
    if len(data) > OPERATION_BYTES_MAX:
        raise ValueError(f"the operation exceeds {OPERATION_BYTES_MAX} bytes")
    try:
        value = json.loads(data.decode(), object_pairs_hook=without_repeats)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    check_value(value, NESTING_MAX)
    return value


def without_repeats(pairs: list[tuple[str, Any]]) -> Json:
    """A repeated key would hide its first value from `check_value`."""
    if len(fields := dict(pairs)) < len(pairs):
        raise ValueError("an object repeats a key")
    return fields


def check_value(value: Any, levels: int) -> None:
    if levels < 0:
        raise ValueError("the JSON is nested too deeply")
    if isinstance(value, float) or isinstance(value, int) and not -(2**63) <= value < 2**63:
        raise ValueError("numbers must be integers of 64 bits")
    if isinstance(value, str):
        value.encode()  # It raises a ValueError for half of a surrogate pair.
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if isinstance(value, list):
        for item in value:
            check_value(item, levels - 1)


def to_json(value: Any) -> str:
    return json.dumps(value, sort_keys=True, separators=(",", ":"))


def digest_of(command: Any) -> str:
    return hashlib.sha256(to_json(command).encode()).hexdigest()


def place(cursor: str) -> tuple[int, int]:
    """Cursors compare by decree, then by index."""
    decree, index = cursor.partition("-")[2].split(".")
    return int(decree), int(index)


# The gateway


class Failure(Exception):
    """Its status means the same as that of a gateway."""

    def __init__(self, status: int, text: str, reason: str | None = None) -> None:
        super().__init__(text)
        self.status, self.reason = status, reason

    def is_temporary(self) -> bool:
        return self.status in (408, 502, 503, 504)

    def outcome(self) -> str:
        refusals = 400, 401, 403, 404, 405, 408, 411, 413, 415, 422, 501, 503
        return "never" if self.status in refusals else "unknown"


@contextmanager
def fetching(request: Request) -> Iterator[HTTPResponse]:
    """Sends a request once. After a retry, a refusal would no longer prove "never"."""
    try:
        with urlopen(request, timeout=TIMEOUT_S) as response:
            yield response
    except HTTPError as error:
        problem = {}
        with error, suppress(OSError, HTTPException, TypeError, ValueError):
            problem = dict(json.loads(error.read(4096)))
        text = f"{request.host}: {problem.get('error', error)}"
        raise Failure(error.code, text, problem.get("reason")) from error
    except (OSError, HTTPException, json.JSONDecodeError) as error:
        is_unsent = isinstance(getattr(error, "reason", None), ConnectionRefusedError)
        raise Failure(503 if is_unsent else 504, f"{request.host}: {error}") from error


@dataclass(frozen=True)
class Gateway:
    url: str

    def request(self, method: str, path: str, body: bytes | None = None) -> Request:
        token = os.environ.get("TWOSTEP_TOKEN")
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return Request(self.url + path, body, headers, method=method)

    def ask(self, method: str, path: str, body: bytes | None = None) -> Json:
        with fetching(self.request(method, path, body)) as response:
            return json.load(response)

    def check_versions(self) -> None:
        try:
            self.ask("GET", "/order/end")
        except Failure as failure:
            if failure.status not in (404, 501):
                raise
            text = "a replica needs protocol version 4 and a gateway of release 0.4.0 or later"
            raise Failure(501, f"{text}, but /order/end failed at {failure}") from failure

    def decrees(self, cursor: str) -> Iterator[list[Json]]:
        """Yields whole decrees, and the lines of progress between them. No batch spans decrees."""
        with fetching(self.request("GET", f"/order?from={cursor}&details=1&progress=1")) as stream:
            decree = []
            for line in map(json.loads, stream):
                if "error" in line:
                    raise Failure(line["status"], line["error"])
                if "operation_base64" in line:
                    if "ends_decree" not in line:
                        raise Failure(501, "the gateway must have release 0.4.0 or later")
                    decree.append(line)
                    if line["ends_decree"]:
                        yield decree
                        decree = []
                elif not decree:
                    yield [line]
        raise Failure(503, "the stream has ended")

    def commit(self, name: str, **position: str | bool) -> bool:
        """Returns false if the consumer is already further."""
        try:
            self.ask("PUT", f"/order/consumers/{quote(name, safe='')}", to_json(position).encode())
        except Failure as failure:
            # An earlier run of this replica may have got further.
            if failure.reason != "behind":
                raise
            return False
        return True

    def hold(self, name: str, cursor: str) -> None:
        """Makes the cluster keep all that follows the cursor."""
        if not self.commit(name, cursor=cursor):
            try:
                self.commit(name, cursor=cursor, rewind=True)
            except Failure as failure:
                # Rewinding needs protocol version 5. Without it, the retention has to suffice.
                log.warning("cannot rewind the consumer: %s", failure)


# Checkpoints


class Checkpoints:
    """The newest dumps, as files with the name CURSOR_DIGEST.jsonl. The digest is their SHA-256."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir(exist_ok=True)

    def path(self, cursor: str, digest: str) -> Path:
        return self.folder / f"{cursor}_{digest}.jsonl"

    def digests(self) -> dict[str, str]:
        """Maps cursors to digests, oldest first."""
        names = [path.stem.split("_") for path in self.folder.glob("*_*.jsonl")]
        return dict(sorted(names, key=lambda name: place(name[0])))

    def save(self, cursor: str, dump: Iterable[bytes], expected: str | None = None) -> Path:
        partial = self.folder / "partial"
        with partial.open("w+b") as file:
            file.writelines(dump)
            file.flush()
            os.fsync(file)
            file.seek(0)
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        if expected not in (None, digest):
            text = f"checkpoint {cursor} has the digest {digest}, but replicas reported {expected}"
            raise Failure(422, f"{text}; use another --peer")
        for old in list(self.digests().items())[: 1 - CHECKPOINTS_KEPT]:
            self.path(*old).unlink()
        log.info("checkpoint %s has the digest %s", cursor, digest)
        return partial.replace(self.path(cursor, digest))

    def download(self, peer: str, cursor: str) -> Iterator[bytes]:
        with fetching(Request(f"{peer}/checkpoints/{cursor}")) as response:
            if response.length is None or response.length > shutil.disk_usage(self.folder).free:
                raise Failure(413, f"the checkpoint of {peer} has no length that fits this disk")
            while piece := response.read(1 << 20):
                yield piece
            if response.length:
                raise Failure(503, f"{peer} sent only a part of its checkpoint")


# The replica


class Replica:
    """`follow`, `execute` and `report` each have a thread. Requests run `call` and `read`."""

    def __init__(
        self,
        app: Application,
        gateway: Gateway,
        folder: Path,
        period_s: int,
        operators: Iterable[str] = (),
    ) -> None:
        self.app, self.gateway = app, gateway
        self.state = State(app, folder / "state.db", period_s, operators)
        self.checkpoints = Checkpoints(folder / "checkpoints")
        self.decrees: queue.Queue[list[Json]] = queue.Queue(QUEUED_DECREES_MAX)
        # The stored cursor counts only while a stream accepts it. A restore may have lost it.
        self.committed = NOWHERE
        self.advanced = threading.Condition()
        # For each operation that a request waits for, the client of each copy by its cursor. Only
        # the order tells a replica which client its gateway has.
        self.senders: WeakValueDictionary[str, UserDict[str, str]] = WeakValueDictionary()

    def call(self, caller: str, number: int, body: bytes) -> Json:
        """Appends a command, and returns the reply that its first copy in the order got."""
        try:
            command = parse_strictly(body.removeprefix(codecs.BOM_UTF8))
            fields = {"app": self.app.name, "call": [caller, number], "command": command}
            if self.state.may_begin_with_newest_rules():
                fields["rules"] = NEWEST_RULES
            operation = to_json(fields).encode()
            parse_strictly(operation)
        except ValueError as error:
            raise Failure(400, f"malformed call: {error}") from error
        with self.advanced:
            senders = self.senders.setdefault(base64.b64encode(operation).decode(), UserDict())
        if not self.reaches(cursor := self.gateway.ask("POST", "/order", operation)["cursor"]):
            raise Failure(504, "this replica lags; repeat the call to get its result")
        return self.outcome(caller, number, digest_of(command), senders.get(cursor))

    def outcome(self, caller: str, number: int, digest: str, client: str | None) -> Json:
        """Other clients' claims about the caller count only if they speak for it."""
        query = """
            select number, digest, null from replica_calls where caller = :caller union all
            select number, digest, denial from replica_clients
            where caller = :caller and client = :client
        """
        with self.state.reading() as db:
            rows = db.execute(query, {"caller": caller, "client": client}).fetchall()
            reply = remembered(db, caller, number, digest)
        if (last := max((row[0] for row in rows), default=number)) > number:
            raise Failure(409, f"{caller} has made call {last}, so earlier results are forgotten")
        if reply is not None:
            return json.loads(reply)
        for *call, denial in rows:
            if call == [number, digest] and denial:
                raise Failure(403, json.loads(denial)["refused"])
        if any(row[0] == number for row in rows):
            raise Failure(422, f"call {number} of {caller} was another command")
        raise Failure(502, "this replica has not found the call in the order")

    def read(self, path: list[str]) -> Any:
        if not self.reaches(self.gateway.ask("GET", "/order/end")["newest"]):
            raise Failure(503, "this replica lags; try again, or ask another one")
        with self.state.reading() as db:
            answer = self.app.read(db, path)
        if answer is None:
            raise Failure(404, "there is nothing at this path")
        return answer

    def reaches(self, cursor: str) -> bool:
        with self.advanced:
            return self.advanced.wait_for(lambda: self.committed >= place(cursor), CATCH_UP_S)

    def publish(self, committed: tuple[int, int]) -> None:
        with self.advanced:
            self.committed = committed
            self.advanced.notify_all()

    def follow(self) -> None:
        cursor, is_checked = self.state.cursor(), False
        while True:
            try:
                # The check needs a quorum, which a later stream does not.
                if not is_checked:
                    self.gateway.check_versions()
                    is_checked = True
                for lines in self.gateway.decrees(cursor):
                    self.decrees.put(lines)
                    cursor = lines[-1]["cursor"]
            except Failure as failure:
                self.publish(NOWHERE)
                if failure.status in (409, 410):
                    text = f"cannot follow from {cursor}: {failure}; {HOW_TO_REBUILD}"
                    raise Failure(failure.status, text) from failure
                if not failure.is_temporary():
                    raise
                log.warning("following again: %s", failure)
            time.sleep(RETRY_S)

    def execute(self) -> None:
        while True:
            # The checkpoint comes first, because a crash may have interrupted it.
            if self.state.is_at_checkpoint():
                if (cursor := self.state.cursor()) not in self.checkpoints.digests():
                    self.checkpoints.save(cursor, self.state.dump())
            self.commit_queued()

    def commit_queued(self) -> None:
        """Commits the queued decrees together, so a replica that lags syncs less often."""
        lines = self.next_lines()
        with self.state.writing():
            self.state.apply_lines(lines)
            for _ in range(self.decrees.qsize()):
                if self.state.is_at_checkpoint() or self.state.fatal_attempts:
                    break
                lines = self.next_lines()
                self.state.apply_lines(lines)
        self.publish(place(lines[-1]["cursor"]))

    def next_lines(self) -> list[Json]:
        lines = self.decrees.get()
        for line in lines:
            if (senders := self.senders.get(line.get("operation_base64", ""))) is not None:
                senders[line["cursor"]] = line["client"]
        return lines

    def report(self) -> None:
        """Commits only checkpoints, so the cluster keeps all that a copy of the last one needs."""
        reported = NOWHERE
        while True:
            for cursor, digest in self.checkpoints.digests().items():
                if place(cursor) <= reported:
                    continue
                try:
                    self.gateway.commit(self.app.name, cursor=cursor, digest=digest)
                except Failure as failure:
                    log.warning("cannot report checkpoint %s: %s", cursor, failure)
                    if failure.is_temporary():
                        break
                reported = place(cursor)
            time.sleep(RETRY_S)

    def load_file(self, path: Path) -> None:
        """Loads a saved checkpoint if it has the digest in its name."""
        with path.open("rb") as dump:
            if not (name := re.search(r"_([0-9a-f]{64})\.jsonl$", path.name)):
                raise Failure(400, f"{path} must keep its name CURSOR_DIGEST.jsonl")
            if (digest := hashlib.file_digest(dump, "sha256").hexdigest()) != name[1]:
                raise Failure(422, f"{path} is damaged: its digest is {digest}")
            dump.seek(0)
            try:
                self.state.load(dump)
            except sqlite3.Error as error:
                raise Failure(422, f"cannot load {path}: {error}") from error

    def join(self, peer: str, witnesses: int) -> None:
        """Loads a checkpoint of the peer. It parses no byte before the digest has matched."""
        deadline = time.monotonic() + 2 * TIMEOUT_S
        for attempt in itertools.count():
            try:
                self.gateway.check_versions()
                agreed = self.agreed_checkpoints(witnesses)
                cursor, digest = agreed[attempt % len(agreed)]
                self.gateway.hold(self.app.name, cursor)
                download = self.checkpoints.download(peer, cursor)
                with self.checkpoints.save(cursor, download, expected=digest).open("rb") as dump:
                    self.state.load(dump)
                return
            except Failure as failure:
                # The peer may not have reached that checkpoint yet, or all may have left it behind.
                may_pass = failure.is_temporary() or failure.status in (404, 409, 410)
                if not may_pass or time.monotonic() > deadline:
                    raise
                log.warning("joining again: %s", failure)
            time.sleep(RETRY_S)

    def agreed_checkpoints(self, witnesses: int) -> list[tuple[str, str]]:
        """Returns cursors with their digests: the most reported first, and then the newest."""
        reports: defaultdict[tuple[str, str], set[str | int]] = defaultdict(set)
        for index, one in enumerate(self.gateway.ask("GET", "/order/consumers")["consumers"]):
            if one["name"] == self.app.name and one["digest"]:
                if not one["is_diverged"] and not one["is_overrun"]:
                    # A member is one witness with all its clients. Any other client is one, too.
                    reports[one["digest_cursor"], one["digest"]].add(one.get("member") or index)
        agreed = [report for report, senders in reports.items() if len(senders) >= witnesses]
        if not agreed:
            text = f"no checkpoint has {witnesses} equal reports, counting each member once"
            raise Failure(503, f"{text}; see --witnesses")
        return sorted(agreed, key=lambda one: (len(reports[one]), place(one[0])), reverse=True)


# HTTP for callers and peers


class Server(ThreadingHTTPServer):
    request_queue_size = CONNECTIONS_MAX

    def __init__(self, address: tuple[str, int], replica: Replica) -> None:
        super().__init__(address, Handler)
        self.replica = replica

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Each connection takes a thread, so the server closes those beyond its limit."""
        return threading.active_count() < CONNECTIONS_MAX


class Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = TIMEOUT_S

    def do_PUT(self) -> None:
        try:
            body = self.body()
            match self.segments():
                case ["calls", caller, number] if caller and is_number(number):
                    reply = self.server.replica.call(caller, int(number), body)
                    self.answer(200, {"outcome": "done", **reply})
                case _:
                    raise Failure(404, "expected PUT /calls/CALLER/NUMBER, with up to 18 digits")
        except Failure as failure:
            self.answer(failure.status, {"outcome": failure.outcome(), "error": str(failure)})

    def do_GET(self) -> None:
        try:
            match self.segments():
                case ["checkpoints", cursor]:
                    self.send_checkpoint(cursor)
                case path:
                    self.answer(200, self.server.replica.read(path))
        except Failure as failure:
            self.answer(failure.status, {"error": str(failure)})
        except ConnectionError, TimeoutError:
            raise
        except Exception:
            log.exception("a read failed")
            self.answer(500, {"error": "the read failed; see the log of this replica"})

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        """The base class calls this for an unknown method or a malformed head."""
        if code == HTTPStatus.NOT_IMPLEMENTED:
            message = "expected GET, or PUT /calls/CALLER/NUMBER"
            # An unread body would reset the connection, and the caller could lose the answer.
            with suppress(Failure):
                self.body()
        self.answer(code, {"outcome": "never", "error": message or HTTPStatus(code).phrase})

    def segments(self) -> list[str]:
        try:
            # The base class has decoded the path as Latin-1.
            path = self.path.encode("latin-1").decode().partition("?")[0]
            return [unquote(one, errors="strict") for one in path.split("/")[1:]]
        except UnicodeError as error:
            raise Failure(400, "the path is not UTF-8") from error

    def body(self) -> bytes:
        length = self.headers.get("Content-Length", "")
        if not is_number(length):
            raise Failure(411, "the request needs a Content-Length")
        if int(length) > OPERATION_BYTES_MAX:
            raise Failure(413, f"the command exceeds {OPERATION_BYTES_MAX} bytes")
        if len(body := self.rfile.read(int(length))) < int(length):
            raise Failure(400, "the body is shorter than its Content-Length")
        return body

    def send_checkpoint(self, cursor: str) -> None:
        checkpoints = self.server.replica.checkpoints
        try:
            file = checkpoints.path(cursor, checkpoints.digests()[cursor]).open("rb")
        except (KeyError, FileNotFoundError) as error:
            raise Failure(404, f"this replica has no checkpoint {cursor}") from error
        with file:
            self.send_head(200, "application/x-ndjson", os.fstat(file.fileno()).st_size)
            self.connection.sendfile(file)

    def answer(self, status: int, value: Any) -> None:
        body = to_json(value).encode() + b"\n"
        self.send_head(status, "application/json", len(body))
        if self.command != "HEAD":
            self.wfile.write(body)

    def send_head(self, status: int, content_type: str, length: int) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(length))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()


def is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 18


# The process


def parse_options(app: Application) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=f"Runs one replica of {app.name}.")
    add = parser.add_argument
    add("--gateway", type=url, required=True, help="a gateway whose client no other replica uses")
    add("--dir", type=Path, required=True, help="the directory for the database and checkpoints")
    add("--host", default="127.0.0.1", help="the address for callers and peers (%(default)s)")
    add("--port", type=int, default=8000, help="the port for callers and peers (%(default)s)")
    add("--checkpoint-every", type=positive, default=60, help="in seconds (%(default)s)")
    start = parser.add_mutually_exclusive_group().add_argument
    start("--checkpoint", type=Path, metavar="FILE", help="start from it if --dir has no state")
    start("--peer", type=url, help="start from a checkpoint of this replica if --dir has no state")
    add("--witnesses", type=positive, default=2, help="the members that must vouch (%(default)s)")
    text = "a client that may activate new rules; give all replicas the same ones"
    add("--operator", type=client_id, action="append", default=[], metavar="CLIENT", help=text)
    return parser.parse_args()


def url(text: str) -> str:
    if not text.startswith(("http://", "https://")):
        raise argparse.ArgumentTypeError("expected a URL such as http://127.0.0.1:26657")
    return text.rstrip("/")


def client_id(text: str) -> str:
    if not re.fullmatch("[0-9a-f]{32}", text):
        raise argparse.ArgumentTypeError("expected a client's whole id of 32 hexadecimal digits")
    return text


def positive(text: str) -> int:
    if not is_number(text) or int(text) == 0:
        raise argparse.ArgumentTypeError("expected a positive whole number")
    return int(text)


def lock_until_exit(folder: Path) -> None:
    """Two processes on one database would apply operations twice."""
    folder.mkdir(parents=True, exist_ok=True)
    lock = os.open(folder / "lock", os.O_CREAT | os.O_WRONLY, 0o666)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"error: another replica runs in {folder}")


def run_until_failure(*tasks: Callable[[], None]) -> None:
    """Raises the first error of a task, so that no replica continues without one of them."""
    errors: queue.Queue[BaseException] = queue.Queue()

    def run(task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:
            errors.put(error)

    for task in tasks:
        threading.Thread(target=run, args=[task], daemon=True).start()
    raise errors.get()
