"""The examples of the order keep their word when they run twice, and when an answer is lost."""

import base64
import contextlib
import http.server
import json
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.request
from pathlib import Path

from support import (
    PATIENCE_S,
    ROOT,
    Cluster,
    eventually,
    extract_examples,
    free_port,
    get,
)


def rows_of_database(path):
    with contextlib.suppress(sqlite3.OperationalError), contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        return [row[0] for row in db.execute("select bytes from operations order by rowid")]
    return []


def rows_of_file(path):
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [base64.b64decode(json.loads(line)["operation_base64"]) for line in lines]


class LosesAnswerThenRefuses(http.server.BaseHTTPRequestHandler):
    """A gateway whose token changes after an append has timed out."""

    keys: set[str] = set()

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        key = self.headers["Idempotency-Key"]
        self.send_response_only(401 if key in self.keys else 504)
        self.keys.add(key)
        self.end_headers()
        self.wfile.write(b"the gateway's words")


class Examples(unittest.TestCase):
    # The release whose examples run, if not today's.
    release: str | None = None
    built: str
    sources: Path

    @classmethod
    def setUpClass(cls):
        cls.built = cls.enterClassContext(tempfile.TemporaryDirectory())
        examples = extract_examples(cls.release, Path(cls.built)) if cls.release else ROOT / "examples"
        cls.sources = examples / "order"
        for name in "producer", "replica":
            subprocess.run(["go", "build", "-o", f"{cls.built}/{name}", cls.sources / f"{name}.go"], check=True)

    def check_rolling_deployment(self, replica, rows):
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            eventually("the gateway is ready", lambda: get(cluster.http_port, "/readyz")[0] == 200)
            appended, copy = [], cluster.path / "copy"

            def append_and_compare(count):
                for _ in range(count):
                    appended.append(b"pay %d" % len(appended))
                    urllib.request.urlopen(f"{cluster.url}/order", appended[-1], PATIENCE_S).close()
                    time.sleep(0.05)
                eventually("the last operation is applied", lambda: appended[-1] in rows(copy))
                self.assertEqual(rows(copy), appended)

            cluster.start("old", f"{replica} {cluster.url} {copy}")
            append_and_compare(1)
            cluster.start("new", f"{replica} {cluster.url} {copy}")
            append_and_compare(40)
            cluster.stop("old")
            append_and_compare(3)

    def test_a_second_python_replica_doubles_nothing_and_takes_over(self):
        self.check_rolling_deployment(f"{sys.executable} {self.sources}/replica.py", rows_of_database)

    def test_a_second_go_replica_doubles_nothing_and_takes_over(self):
        self.check_rolling_deployment(f"{self.built}/replica", rows_of_file)

    def check_named_producer(self, program: list[str]) -> None:
        with Cluster("--state-machine null") as cluster:
            cluster.start_nodes()
            cluster.start_gateway()
            # The first gateway is down.
            command = [*program, f"http://127.0.0.1:{free_port()},{cluster.url}", "till {1}/é%"]
            lines = [b"line %d" % number for number in range(20_000)]

            def run(count: int) -> subprocess.CompletedProcess[bytes]:
                text = b"\r\n".join([b"", *lines[:count]])
                return subprocess.run(command, input=text, check=False, capture_output=True, timeout=PATIENCE_S)

            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as zombie:
                assert zombie.stdin and zombie.stdout
                zombie.stdin.write(b"line 0\nline 1\n\n")
                self.assertEqual(json.loads(zombie.stdout.readline())["next"], 2)
                complete = run(2)
                self.assertEqual((complete.returncode, complete.stdout), (0, b""))
                self.assertIn(b'"reason":"fenced"', zombie.communicate(b"zombie\n", PATIENCE_S)[1])
            self.assertEqual((zombie.returncode, run(len(lines)).returncode), (1, 0))
            short = run(3)
            self.assertTrue(short.returncode == 1 and b"has only 3" in short.stderr, short)
            with urllib.request.urlopen(f"{cluster.url}/order?from=oldest&until=newest", timeout=PATIENCE_S) as stream:
                self.assertTrue([base64.b64decode(json.loads(line)["operation_base64"]) for line in stream] == lines)

    def test_the_python_producer_fails_over_resumes_and_stops_when_fenced(self) -> None:
        self.check_named_producer([sys.executable, f"{self.sources}/producer.py"])

    def test_the_go_producer_fails_over_resumes_and_stops_when_fenced(self) -> None:
        self.check_named_producer([f"{self.built}/producer"])

    def test_a_producer_whose_retry_is_refused_says_that_the_batch_may_be_appended(self):
        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), LosesAnswerThenRefuses))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}"
        for command in [f"{self.built}/producer", url], [sys.executable, self.sources / "producer.py", url]:
            with self.subTest(command[0]):
                done = subprocess.run(command, input="tea\n", check=False, capture_output=True, text=True, timeout=PATIENCE_S)
                self.assertEqual((done.returncode, done.stdout), (1, ""))
                self.assertRegex(done.stderr, "the next one may be.*the gateway's words")


class FourthRelease(Examples):
    release = "0.4.0"
