"""Runs a deterministic application on SQLite as one replica behind a twostep gateway.

Copy this file, and pass your `Application` to `main`. docs/application.md explains the design.

    PUT /calls/CALLER/NUMBER    appends the command in the body, and answers with its result
    GET /checkpoints/CURSOR     serves a checkpoint to a new replica
    GET any other path          reads the state, with all that was acknowledged before

It needs Python 3.15, protocol version 4, and a gateway of release 0.4.0 or later.
TWOSTEP_TOKEN may hold the gateway's token.
"""

import argparse
import base64
import codecs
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
from collections import Counter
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

# These two decide which operations run, so they must be equal at all replicas.
OPERATION_BYTES_MAX = 65_536
NESTING_MAX = 16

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
# A command that raises one of these does so at each replica. Other errors, such as a full disk,
# stop this replica: it would diverge if it skipped the command.
COMMAND_ERRORS = (
    *(ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError),
    *(sqlite3.IntegrityError, sqlite3.InterfaceError, sqlite3.ProgrammingError),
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


def main(app: Application) -> None:
    """Runs a replica until it is killed, which is safe at any moment."""
    options = parse_options(app)
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    try:
        lock_until_exit(options.dir)
        replica = Replica(app, Gateway(options.gateway), options.dir, options.checkpoint_every)
        server = Server((options.host, options.port), replica)
        if options.peer and replica.state.cursor() == BEGINNING:
            replica.join(options.peer, options.witnesses)
        if options.checkpoint and replica.state.cursor() == BEGINNING:
            replica.load_file(options.checkpoint)
        log.info("READY at %s", replica.state.cursor())
        run_until_failure(replica.follow, replica.execute, replica.report, server.serve_forever)
    except (Failure, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


# The state: a function of the order, without clock or network


class State:
    """The database. Effects, replies and the cursor always change in one transaction."""

    def __init__(self, app: Application, path: Path, checkpoint_every_s: int) -> None:
        self.app, self.path, self.period_ns = app, path, checkpoint_every_s * 10**9
        self.db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self.db.executescript("pragma journal_mode = wal; pragma synchronous = full")
        if not self.tables():
            self.db.executescript(f"begin; {OWN_SCHEMA} {app.schema}\n; commit")

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Gives any thread a view of one committed state."""
        with closing(sqlite3.connect(self.path, isolation_level=None)) as db:
            db.executescript("pragma query_only = on; begin")
            yield db

    @contextmanager
    def writing(self) -> Iterator[None]:
        with self.db:
            self.db.execute("begin immediate")
            yield

    def cursor(self) -> str:
        with self.reading() as db:
            return db.execute("select cursor from replica_position").fetchone()[0]

    def is_at_checkpoint(self) -> bool:
        return bool(self.db.execute("select is_checkpoint from replica_position").fetchone()[0])

    def apply_lines(self, lines: list[Json]) -> None:
        """Applies a whole decree, or a line of progress."""
        for line in lines:
            if "operation_base64" in line:
                context = Context(line["client"], line["time_ns"])
                self.apply_operation(base64.b64decode(line["operation_base64"]), context)
        # The first operations in each period of agreed time make a checkpoint. Lines of progress
        # differ between replicas, so they must not make one.
        (before_ns,) = self.db.execute("select time_ns from replica_position").fetchone()
        now_ns = lines[-1].get("time_ns", before_ns)
        self.db.execute(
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
            case {"app": self.app.name, "call": [str(caller), int(number)], "command": command}:
                query = "select 1 from replica_calls where caller = ? and number >= ?"
                if not self.db.execute(query, [caller, number]).fetchone():
                    row = caller, number, digest_of(command), self.apply_command(command, context)
                    self.db.execute("replace into replica_calls values (?, ?, ?, ?)", row)
            case {"app": self.app.name, "command": command} if "call" not in parsed:
                self.apply_command(command, context)

    def apply_command(self, command: Any, context: Context) -> str:
        self.db.execute("savepoint command")
        try:
            reply = to_json({"result": self.app.apply(self.db, command, context)})
        except Refused as refusal:
            self.db.execute("rollback to command")
            reply = to_json({"refused": str(refusal)})
        except COMMAND_ERRORS:
            log.exception("a command of client %s failed", context.client)
            self.db.execute("rollback to command")
            # The error's own text may differ between releases of Python.
            reply = to_json({"refused": "the command failed; see the log of a replica"})
        self.db.execute("release command")
        return reply

    def dump(self) -> Iterator[bytes]:
        """Yields a line for each row. Equal states give equal lines, unlike SQLite's files."""
        for table in self.tables():
            width = len(self.db.execute(f'select * from "{table}" limit 0').description)
            columns = ", ".join(f"{column + 1} collate binary" for column in range(width))
            for row in self.db.execute(f'select * from "{table}" order by {columns}'):
                values = [{"hex": one.hex()} if isinstance(one, bytes) else one for one in row]
                yield to_json([table, *values]).encode() + b"\n"

    def load(self, dump: Iterable[bytes]) -> None:
        with self.writing():
            for table in self.tables():
                self.db.execute(f'delete from "{table}"')
            for table, *values in map(json.loads, dump):
                row = [bytes.fromhex(v["hex"]) if isinstance(v, dict) else v for v in values]
                self.db.execute(f'insert into "{table}" values ({",".join("?" * len(row))})', row)

    def tables(self) -> list[str]:
        query = "select name from sqlite_master where type = 'table' and name not glob 'sqlite_*'"
        return sorted(name for (name,) in self.db.execute(query))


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

    def commit(self, name: str, **position: str) -> None:
        try:
            self.ask("PUT", f"/order/consumers/{quote(name, safe='')}", to_json(position).encode())
        except Failure as failure:
            # An earlier run of this replica may have got further.
            if failure.reason != "behind":
                raise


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

    def __init__(self, app: Application, gateway: Gateway, folder: Path, period_s: int) -> None:
        self.app, self.gateway = app, gateway
        self.state = State(app, folder / "state.db", period_s)
        self.checkpoints = Checkpoints(folder / "checkpoints")
        self.decrees: queue.Queue[list[Json]] = queue.Queue(QUEUED_DECREES_MAX)
        # The stored cursor counts only while a stream accepts it. A restore may have lost it.
        self.committed = NOWHERE
        self.advanced = threading.Condition()

    def call(self, caller: str, number: int, body: bytes) -> Json:
        """Appends a command, and returns the reply that its first copy in the order got."""
        try:
            command = parse_strictly(body.removeprefix(codecs.BOM_UTF8))
            fields = {"app": self.app.name, "call": [caller, number], "command": command}
            operation = to_json(fields).encode()
            parse_strictly(operation)
        except ValueError as error:
            raise Failure(400, f"malformed call: {error}") from error
        if not self.reaches(self.gateway.ask("POST", "/order", operation)["cursor"]):
            raise Failure(504, "this replica lags; repeat the call to get its result")
        with self.state.reading() as db:
            query = "select number, digest, reply from replica_calls where caller = ?"
            last, digest, reply = db.execute(query, [caller]).fetchone()
        if last != number:
            raise Failure(409, f"{caller} has made call {last}, so earlier results are forgotten")
        if digest != digest_of(command):
            raise Failure(422, f"call {number} of {caller} was another command")
        return json.loads(reply)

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
        lines = self.decrees.get()
        with self.state.writing():
            self.state.apply_lines(lines)
            for _ in range(self.decrees.qsize()):
                if self.state.is_at_checkpoint():
                    break
                lines = self.decrees.get()
                self.state.apply_lines(lines)
        self.publish(place(lines[-1]["cursor"]))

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
                self.gateway.commit(self.app.name, cursor=cursor)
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
        reports = Counter(
            (one["digest_cursor"], one["digest"])
            for one in self.gateway.ask("GET", "/order/consumers")["consumers"]
            if one["name"] == self.app.name and one["digest"]
            if not one["is_diverged"] and not one["is_overrun"]
        )
        agreed = [report for report, count in reports.items() if count >= witnesses]
        if not agreed:
            raise Failure(503, f"no checkpoint has {witnesses} equal reports; see --witnesses")
        return sorted(agreed, key=lambda report: (reports[report], place(report[0])), reverse=True)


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
    add("--witnesses", type=positive, default=2, help="the reports that it needs (%(default)s)")
    return parser.parse_args()


def url(text: str) -> str:
    if not text.startswith(("http://", "https://")):
        raise argparse.ArgumentTypeError("expected a URL such as http://127.0.0.1:26657")
    return text.rstrip("/")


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
    errors: queue.Queue[Exception] = queue.Queue()

    def run(task: Callable[[], None]) -> None:
        try:
            task()
        except Exception as error:
            errors.put(error)

    for task in tasks:
        threading.Thread(target=run, args=[task], daemon=True).start()
    raise errors.get()
