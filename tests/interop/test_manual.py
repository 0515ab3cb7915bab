"""Types the `sh` and `python` blocks of the manual into a shell, unchanged. Each page has a test.

Each command must end with status 0. Its comment may promise more:

    # prints TEXT                  its standard output contains these words
    # until Ctrl-C, prints TEXT    the same, and the command does not end by itself

The pages use fixed ports, so `run` gives the tests a network of their own where it can.
"""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import tempfile
import termios
import unittest
from pathlib import Path

import pages
from support import (
    COMMITS,
    HERE,
    NEWEST_VERSION,
    PATIENCE_S,
    ROOT,
    Cluster,
    eventually,
    extract_examples,
    get,
    listens,
)

MANUAL = ["README.md", "deploy/README.md"]
MANUAL += sorted(str(page.relative_to(ROOT)) for page in ROOT.glob("docs/**/*.md"))

# The blocks that no test here types: the page, how the block begins, and why. tests/deploy types those of deploy/.
NOT_RUN = [
    (
        "README.md",
        "cargo run",
        "builds; .ci/run runs `dev` and the tests; .ci/long installs",
    ),
    ("docs/embedding.md", "cargo build", "builds; `run` builds the same programs"),
    ("docs/embedding.md", "TWOSTEP=$PWD && cargo new", "needs a package registry"),
    (
        "docs/embedding.md",
        "python3 -m venv",
        "needs a package registry; `run` installs pyabci",
    ),
    ("deploy/README.md", "install target/dist", "needs a machine with systemd"),
    ("deploy/README.md", "install -m 644 deploy/twostep-gateway", "needs a machine with systemd"),
    ("deploy/README.md", "twostep man /usr", "writes into the system's folders"),
    ("deploy/README.md", "kubectl apply", "needs Kubernetes"),
    ("deploy/README.md", "kubectl create secret generic twostep-client", "needs Kubernetes"),
    ("deploy/README.md", "kubectl create secret generic twostep-token", "needs Kubernetes"),
    ("deploy/README.md", "kubectl patch deployment", "needs Kubernetes"),
    ("deploy/README.md", "namespace=", "needs Kubernetes"),
]
# The same for blocks that only the manuals of earlier releases have.
NOT_RUN_IN_RELEASES = [
    ("docs/measuring.md", "cargo run", "builds; .ci/long tests the test network"),
    ("docs/measuring.md", "apt-get install", "needs a package registry, and builds"),
    ("docs/measuring.md", "go run", "builds; .ci/long runs Porcupine"),
    ("docs/scale.md", "cargo run", "builds, and simulates for ten minutes"),
]
# The blocks of these pages need a fault first. The file named here asks for them by their headings.
RUN_BY = {
    "docs/runbook.md": "test_runbook.py",
    "docs/runbook.md#All disks fill": "full_disks.py",
    "docs/runbook.md#Wasteful client": "full_disks.py",
    "docs/runbook.md#An ABCI application diverged": "test_second_day.py",
    "docs/abci.md#A chain of the Cosmos SDK": "test_cosmos.py",
    "docs/abci.md#Skip a block": "test_abci.py",
    "deploy/README.md#The image": "../deploy/source_image.py",
    "deploy/README.md#An admin's pod": "../deploy/manifests.py",
    "deploy/README.md#The retention": "../deploy/manifests.py",
    "deploy/README.md#A backup": "../deploy/manifests.py",
    "deploy/README.md#Replace a node": "../deploy/manifests.py",
    # In the manual of 0.2.0.
    "docs/ordering.md#A consumer in Python": "test_ordering.py",
}
# A page with one of these links continues after the first block of that section.
STARTS = {
    "local.md#in-the-background": ("docs/local.md", "In the background"),
    "docs/local.md#in-the-background": ("docs/local.md", "In the background"),
    "local.md#a-cluster-of-your-own": ("docs/local.md", "A cluster of your own"),
    "../docs/local.md#a-cluster-of-your-own": ("docs/local.md", "A cluster of your own"),
    "../README.md#a-cluster-of-your-own": ("README.md", "A cluster of your own"),
    "embedding.md#the-same-bank-in-python": (
        "docs/embedding.md",
        "The same bank in Python",
    ),
}
# An earlier manual prints its own number here.
NEWEST_PROTOCOL = re.compile(r"(prints formats: protocol|prints version =) [234]")
PORTS = [6379, *range(8000, 8003), 9092, *range(26650, 26653), 26656, 26657, *range(26660, 26664), *range(27100, 27106), *range(27200, 27204)]


def is_excused(block):
    return any(
        block.page == page and block.text.startswith(start)
        for page, start, _ in NOT_RUN + NOT_RUN_IN_RELEASES
    )


def other_test(block):
    return RUN_BY.get(f"{block.page}#{block.heading}") or RUN_BY.get(block.page)


def own_blocks(page):
    typed = [
        block
        for block in pages.blocks(page, None)
        if block.language in ("sh", "python")
    ]
    return [block for block in typed if not is_excused(block) and not other_test(block)]


def contains(output, words):
    return re.search(rf"(?<!\w){re.escape(words)}(?!\w)", " ".join(output.split()))


def end_session(leader):
    """Kills what a shell has left behind, also in other process groups."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(int(process.name)) == leader.pid:
                os.kill(int(process.name), signal.SIGKILL)
    leader.communicate()


class Shell(contextlib.ExitStack):
    """One bash in a new folder. Its user answers each question with yes."""

    def __init__(self, examples_release=None):
        super().__init__()
        self.outputs = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.folder, self.count = self.outputs / "work", 0
        (self.folder / "target").mkdir(parents=True)
        if examples_release:
            extract_examples(examples_release, self.folder)
        else:
            (self.folder / "examples").symlink_to(ROOT / "examples")
        self.keyboard, self.terminal = pty.openpty()
        self.callback(os.close, self.keyboard)
        self.callback(os.close, self.terminal)
        self.bash = self.start(
            ["bash", "-e"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def start(self, words, **streams):
        variables = os.environ | {"TMPDIR": str(self.outputs)}
        process = subprocess.Popen(
            words, cwd=self.folder, env=variables, start_new_session=True, **streams
        )
        self.callback(end_session, process)
        return process

    def type(self, command):
        self.count += 1
        out, err = (self.outputs / f"{self.count}.{name}" for name in ("out", "err"))
        promise = re.search(r" # .*\bprints (.*)", command)
        if " # until Ctrl-C" in command:
            with out.open("w") as file:
                # A test that runs in the background has inherited that it ignores Ctrl-C.
                words = ["env", "--default-signal=INT", "bash", "-c", command]
                process = self.start(words, stdout=file)
            eventually(command, lambda: contains(out.read_text(), promise[1]))
            os.killpg(process.pid, signal.SIGINT)
            assert process.wait(PATIENCE_S) in (0, -signal.SIGINT), command
            return
        termios.tcflush(self.terminal, termios.TCIFLUSH)
        os.write(self.keyboard, b"y\n")
        line = f"{{ {command}}} <{os.ttyname(self.terminal)} >{out} 2>{err}; echo $?\n"
        self.bash.stdin.write(line.encode())
        self.bash.stdin.flush()
        ended = select.select([self.bash.stdout], [], [], PATIENCE_S)[0]
        succeeded = ended and self.bash.stdout.readline() == b"0\n"
        printed = out.read_text(errors="replace")
        report = f"{command}{printed[-3000:]}{err.read_text(errors='replace')[-3000:]}"
        assert succeeded, f"{'fails' if ended else 'hangs'}: {report}{self.logs()}"
        assert not promise or contains(printed, promise[1]), (
            f"prints something else: {report}"
        )

    def logs(self):
        files = sorted(self.folder.rglob("*.log"))
        return "".join(
            f"\n--- {log}\n{log.read_text(errors='replace')[-800:]}" for log in files
        )


class Reader(unittest.TestCase):
    # With a commit and a colon, the manual of that release.
    edition = ""
    manual = MANUAL
    # The release whose examples the commands start, if not today's.
    examples_release: str | None = None

    def __init_subclass__(cls):
        for page in cls.manual:
            if own_blocks(cls.edition + page):
                name = page.removeprefix("docs/").removesuffix(".md").lower()
                name = re.sub(r"\W", "_", name)
                setattr(cls, f"test_{name}", lambda self, page=page: self.follow(page))

    def follow(self, page):
        if not os.environ.get("ISOLATED") and any(map(listens, PORTS)):
            self.skipTest("another program has a port of the manual")
        links = pages.links(self.edition + page)
        starts = {STARTS[link] for link in links if link in STARTS}
        first = [
            next(one for one in own_blocks(self.edition + other) if one.heading == heading)
            for other, heading in starts
        ]
        if page == "docs/members.md":
            first += own_blocks(self.edition + "docs/forming.md")
        with Shell(self.examples_release) as shell:
            if page == "docs/migrating.md":
                archive = ROOT / "tests/processes/formats/687b014.tar.gz"
                shell.type(f"tar xzf {archive} --no-same-owner fab && mv fab old\n")
            for block in first + own_blocks(self.edition + page):
                if block.language == "python":
                    shell.type(f"python - <<'END'\n{block.text}END\n")
                    continue
                for command in block.commands():
                    shell.type(NEWEST_PROTOCOL.sub(rf"\1 {NEWEST_VERSION}", command))
        eventually("the ports are free again", lambda: not any(map(listens, PORTS)))


class Commands(Reader):
    pass


class ReleasedCommands(Reader):
    """The manual of 0.2.0, with today's program."""

    edition = COMMITS["0.2.0"] + ":"
    manual = ["README.md", "deploy/README.md", *pages.below(COMMITS["0.2.0"], "docs")]


class ThirdReleaseCommands(Reader):
    """The manual of 0.3.0, with today's program."""

    edition = COMMITS["0.3.0"] + ":"
    manual = ["README.md", "deploy/README.md", *pages.below(COMMITS["0.3.0"], "docs")]


class FourthReleaseCommands(Reader):
    """The manual and the examples of 0.4.0, with today's program."""

    edition = COMMITS["0.4.0"] + ":"
    manual = ["README.md", "deploy/README.md", *pages.below(COMMITS["0.4.0"], "docs")]
    examples_release = "0.4.0"


class Pages(unittest.TestCase):
    def test_each_block_is_run_or_excused(self):
        for page in MANUAL:
            for block in pages.blocks(page, language=None):
                self.assertIn(
                    block.language,
                    ["sh", "text", "rust", "python", "toml", "yaml"],
                    page,
                )
                if block.language == "sh" and (file := other_test(block)):
                    asked = f'"{block.heading}"' in (HERE / file).read_text()
                    self.assertTrue(asked, f"{file} does not run {block}")
        for page, start, _ in NOT_RUN:
            found = [
                block for block in pages.blocks(page) if block.text.startswith(start)
            ]
            self.assertEqual(len(found), 1, f"{page}: {start}")

    def test_a_failure_or_a_broken_promise_is_noticed(self):
        for command in (
            "false",
            "false && true",
            "for k in 1; do false; :; done",
            "echo 17 # prints 7",
        ):
            with Shell() as shell, self.assertRaises(AssertionError, msg=command):
                shell.type(command + "\n")

    def test_each_link_leads_somewhere(self):
        files = subprocess.check_output(
            ["git", "ls-files", "*.md"], cwd=ROOT, text=True
        )
        broken = []
        for page in {*files.splitlines(), *MANUAL}:
            for link in pages.links(page):
                path, _, anchor = link.partition("#")
                target = os.path.normpath(Path(page).parent / path) if path else page
                if (
                    not (ROOT / target).exists()
                    or anchor
                    and anchor not in pages.anchors(target)
                ):
                    broken.append(f"{page}: {link}")
        self.assertFalse(broken, "\n" + "\n".join(sorted(broken)))

    def test_the_readme_links_to_each_page(self):
        self.assertEqual(set(MANUAL) - set(pages.links("README.md")), {"README.md"})

    def test_tuning_has_each_option_and_limit(self):
        with Cluster() as cluster:
            options = (cluster.path / "node-0/config.toml").read_text()
            limits = (
                (cluster.path / "node-0/cluster.toml").read_text().split("[limits]")[1]
            )
        keys = re.findall(r"^# (\w+) = ", options, re.MULTILINE) + re.findall(
            r"(\w+) = \d", limits
        )
        rows = re.findall(r"^\| `(\w+)` \|", pages.read("docs/tuning.md"), re.MULTILINE)
        self.assertEqual(set(keys) - set(rows), set())


class EmbeddedNode(unittest.TestCase):
    def test_the_bank_is_a_whole_node(self):
        with Cluster() as cluster:
            for node in range(4):
                cluster.start(f"node-{node}", "bank node --config config.toml")
            cluster.wait_ready()
            self.assertEqual(
                cluster.run("bank client client-0 deposit ann 100"), "100\n"
            )
            leader = cluster.status(0)["status"]["leader"]
            name, port = f"node-{leader}", cluster.ops_port + leader
            eventually(
                "it counts",
                lambda: "twostep_operations_total 1" in get(port, "/metrics")[1],
            )
            self.assertEqual(
                [get(port, path)[0] for path in ("/", "/readyz")], [200, 200]
            )

            cluster.configure(leader, "in_flight", 8)
            cluster.processes[name].send_signal(signal.SIGHUP)
            eventually(
                "it reloads", lambda: "in_flight = 8 from now on" in cluster.log(name)
            )

            self.assertEqual(cluster.terminate(name), 0)
            self.assertIn("leads now", cluster.log(name))
            self.assertEqual(
                cluster.run("bank client client-0 transfer ann bob 30"), "30\n"
            )
            self.assertEqual(cluster.run("bank client client-0 balance ann"), "70\n")
