"""ABCI applications behind real nodes, and clients of CometBFT before the gateway."""

import base64
import hashlib
import json
import os
import re
import shutil
import signal
import socket
import tempfile
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from abci.types import Request, RequestQuery, Response
from pure_protobuf.io.varint import read_unsigned_varint

import pages
from support import HERE, PATIENCE_S, Cluster, eventually, free_port, get

BANK = HERE.parents[1] / "examples/bank"
MANY_SNAPSHOTS = "--window 16 --checkpoint-every 8 --snapshot-every 32"
FLUSH = b"\x02\x12\x00"


def python(file):
    return f"python -m abci.server --port PORT {file}:app"


def skip_as_the_manual_says(cluster, height):
    (block,) = [block for block in pages.blocks("docs/abci.md") if block.heading == "Skip a block"]
    (cluster.path / "skip.sh").write_text(block.text)
    cluster.run(f"env HEIGHT={height} ADMIN=admin-0 bash -e skip.sh")


class AbciCluster(Cluster):
    """Each node has its own application. PORT in the command stands for its port."""

    def __init__(self, command, flags=MANY_SNAPSHOTS, genesis=None):
        super().__init__(flags)
        for node in range(4) if genesis else []:
            (self.path / f"node-{node}/genesis.json").write_text(json.dumps(genesis))
        self.command, self.ports = command, [free_port() for _ in range(5)]
        for node in range(4):
            self.start_application(node)
            self.start_node(node, "--first-start")
        self.start_gateway()

    def start_application(self, node):
        self.start(f"app-{node}", self.command.replace("PORT", str(self.ports[node])), supervised=True)

    def start_node(self, node, flags=""):
        super().start_node(node, f"--state-machine abci --abci tcp://127.0.0.1:{self.ports[node]} {flags}")

    def wait_applications(self):
        """A probe would end them: those of pyabci exit with their last connection."""
        sockets = Path("/proc/net/tcp")
        eventually("all listen", lambda: all(f":{port:04X} 00000000:0000" in sockets.read_text() for port in self.ports[:4]))

    def commit(self, tx):
        return self.rpc("broadcast_tx_commit", tx=tx)["tx_result"]

    def put(self, numbers):
        with ThreadPoolExecutor(8) as pool:
            assert all(result["code"] == 0 for result in pool.map(lambda n: self.commit(f"k{n}={n}"), numbers))

    def wait_equal(self, nodes):
        """The digest of a state covers all blocks with their app_hash."""

        def are_equal():
            self.commit("tick=1")
            self.rpc("abci_info")
            digests = [self.status(node).get("status", {}).get("digests") for node in nodes]
            return digests[0] and all(one == digests[0] for one in digests)

        eventually("equal digests", are_equal)

    def values(self, node, numbers):
        """Asks one application directly."""
        with socket.create_connection(("127.0.0.1", self.ports[node]), PATIENCE_S) as stream, stream.makefile("rb") as frames:
            requests = [bytes(Request(query=RequestQuery(data=f"k{n}".encode()))) for n in numbers]
            stream.sendall(b"".join(bytes([len(one)]) + one for one in requests) + FLUSH)
            responses = [frames.read(read_unsigned_varint(frames)) for _ in range(len(requests) + 1)]
            return [int(Response.loads(one).query.value) for one in responses[:-1]]

    def wait_halted(self, nodes):
        """The height of the block that halts these nodes."""
        advice = lambda node: re.search(r"HALTED.*skip_block=(\d+)", self.status(node).get("error", ""))
        (height,) = {eventually(f"node {node} halts", lambda node=node: advice(node))[1] for node in nodes}
        return int(height)

    def wait_error(self, node, words):
        eventually(words, lambda: self.commit("tick=1") and words in self.status(node).get("error", ""))


class Applications(unittest.TestCase):
    def survives(self, command, logged="the application offers no snapshot"):
        with AbciCluster(command) as cluster:
            cluster.put(range(250))
            cluster.stop("node-0")
            cluster.put(range(250, 500))
            cluster.start_node(0)
            cluster.wait_equal(range(4))
            cluster.stop("app-1")
            cluster.put(range(500, 750))
            cluster.wait_error(1, "waits for the application")
            cluster.start_application(1)
            cluster.wait_equal(range(4))
            keys = cluster.run("twostep keygen node-4 --node --cluster client-0/cluster.toml").strip()
            cluster.start_application(4)
            cluster.start_node(4)
            cluster.run(f"twostep cluster replace 3 127.0.0.1:{free_port()},{keys} --yes --timeout 40s --cluster admin-0")
            cluster.put(range(750, 1000))
            cluster.wait_equal([0, 1, 2, 4])
            # The example of tower-abci takes only so many queries at a time.
            for first in range(0, 1000, 50):
                numbers = list(range(first, first + 50))
                self.assertEqual([cluster.values(node, numbers) for node in [0, 1, 2, 4]], [numbers] * 4)
            answer = cluster.rpc("abci_query", path="/store", data="k7")["response"]
            self.assertEqual(base64.b64decode(answer["value"]), b"7")
            self.assertIn(logged, cluster.log("node-1"))

    def test_pyabci(self):
        self.survives(python(os.environ["INTEROP"] + "/kvstore.py"))

    @unittest.skipUnless(shutil.which("kvstore-rs"), "`run --all` installs it")
    def test_tendermint_abci(self):
        self.survives("kvstore-rs --quiet --port PORT")

    @unittest.skipUnless(shutil.which("kvstore_38"), "`run --all` installs it")
    def test_tower_abci(self):
        self.survives("kvstore_38 --port PORT")

    def test_a_mirror_runs_an_application_from_a_snapshot(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.put(range(250))
            eventually("a snapshot", lambda: cluster.commit("tick=1") and cluster.status(1)["status"]["snapshot"])
            cluster.start_application(4)
            mirror = f"twostep mirror --cluster ../client-0 --dir . --abci tcp://127.0.0.1:{cluster.ports[4]}"
            for first in (250, 500):
                port = free_port()
                cluster.start("mirror", f"{mirror} --ops 127.0.0.1:{port}")
                cluster.put(range(first, first + 250))
                decree = cluster.status(1)["status"]["executed"]
                status = lambda port=port: json.loads(get(port, "/status")[1] or "{}")
                eventually("the mirror is current", lambda decree=decree: status().get("executed", 0) >= decree)
                self.assertEqual(cluster.values(4, [0, first + 200]), [0, first + 200])
                cluster.stop("mirror")
            self.assertIn("begins at the snapshot", cluster.log("mirror"))

    def test_one_with_snapshots(self):
        self.survives("abci-store PORT", "has installed the snapshot")


class Failures(unittest.TestCase):
    def test_a_planned_upgrade_halts_each_learner_until_its_application_takes_the_block(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.wait_equal(range(4))
            cluster.rpc("broadcast_tx_sync", tx="upgrade")
            height = cluster.wait_halted(range(4))
            self.assertIn("upgrade needed", cluster.log("node-0"))
            for node in range(4):
                (cluster.path / f"app-{node}/upgraded").touch()
                if node >= 2:
                    cluster.stop(f"node-{node}")
                cluster.processes[f"app-{node}"].kill()
                if node >= 2:
                    cluster.start_node(node)
            cluster.wait_equal(range(4))
            self.assertEqual(cluster.rpc("block_results", height=height)["txs_results"][0]["code"], 0)
            self.assertEqual([cluster.log(f"app-{node}") for node in range(4)], [""] * 4)
            with self.assertRaisesRegex(AssertionError, "too late"):
                skip_as_the_manual_says(cluster, height)

    def test_one_admin_skips_a_block(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.wait_equal(range(4))
            cluster.rpc("broadcast_tx_sync", tx="fatal")
            height = cluster.wait_halted(range(4))
            skip_as_the_manual_says(cluster, height)
            self.assertEqual(cluster.rpc("block_results", height=height)["txs_results"][0]["codespace"], "twostep")
            found = get(cluster.http_port, f"/tx?hash=0x{hashlib.sha256(b'fatal').hexdigest()}")[1]
            self.assertEqual(json.loads(found)["result"]["height"], str(height))

    def test_a_transaction_that_nobody_checked_is_not_accepted(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.commit("first=1")
            for node in range(4):
                cluster.stop(f"node-{node}")
            # What leaves before the gateway has closed its links may have arrived.
            links = "|".join(f"{cluster.base_port + node:04X}" for node in range(4))
            eventually("no links", lambda: not re.search(f":({links}) 0[18] ", Path("/proc/net/tcp").read_text()))
            for method in ["sync", "async", "commit"]:
                answer = json.loads(get(cluster.http_port, f"/broadcast_tx_{method}?tx=0x61")[1])
                self.assertIn("The transaction was not sent", str(answer.get("error")))

    def test_admins_skip_a_block_that_ends_all_applications(self):
        with AbciCluster("abci-store PORT", "--admins 2 --admins-needed 2 --abci-snapshots false") as cluster:
            cluster.wait_equal(range(4))
            cluster.rpc("broadcast_tx_sync", tx="fatal")
            height = cluster.wait_halted(range(4))
            # Nodes that start at that block must still order the decision.
            for node in range(4):
                cluster.stop(f"node-{node}")
            for node in range(4):
                cluster.start_node(node)
            self.assertEqual(cluster.wait_halted(range(4)), height)
            skip = f"twostep cluster set skip_block={height} --yes --cluster admin-0"
            with self.assertRaisesRegex(AssertionError, "2 admins must sign"):
                cluster.run(skip)
            cluster.run(f"{skip} --out skip.toml")
            cluster.run("twostep cluster sign skip.toml --cluster admin-1")
            for _ in range(2):
                cluster.run("twostep cluster submit skip.toml --timeout 30s --cluster admin-1")
            self.assertEqual(cluster.rpc("block_results", height=height)["txs_results"][0]["codespace"], "twostep")
            cluster.wait_equal(range(4))
            # The journal, the block store and an empty application repeat the skipped block.
            cluster.stop("node-2")
            cluster.start_node(2)
            cluster.processes["app-2"].kill()
            cluster.commit("dismiss")
            cluster.wait_equal(range(4))
            self.assertIn("twostep cluster remove 0 --out", cluster.log("node-0"))

    def test_a_transaction_above_the_limit_of_a_request(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.commit("first=1")
            tx = base64.b64encode(b"large=" + b"x" * 3_000_000).decode()
            request = json.dumps({"id": 1, "method": "broadcast_tx_commit", "params": {"tx": tx}})
            with urllib.request.urlopen(cluster.url, request.encode(), PATIENCE_S) as response:
                height = json.load(response)["result"]["height"]
            self.assertTrue(cluster.rpc("block", height=int(height))["block"]["data"]["txs"] == [tx])
            cluster.wait_equal(range(4))

    def test_all_nodes_restart_behind_their_applications(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.put(range(300))
            for node in range(4):
                cluster.stop(f"node-{node}")
            for node in range(4):
                cluster.start_node(node)
            cluster.wait_equal(range(4))
            # The application checks that it gets no height twice.
            self.assertEqual(cluster.log("app-0"), "")

    def test_old_blocks_go_once_a_certified_snapshot_covers_them(self):
        with AbciCluster("abci-store PORT") as cluster:
            is_gone = lambda: "error" in json.loads(get(cluster.http_port, "/block?height=1")[1])
            cluster.put(range(600))
            eventually("block 1 is gone", lambda: cluster.commit("tick=1") and is_gone())

    def test_an_application_that_diverges_is_named_and_comes_back_empty(self):
        with AbciCluster("abci-store PORT", f"{MANY_SNAPSHOTS} --abci-snapshots false") as cluster:
            cluster.commit(f"diverge={cluster.processes['app-2'].pid}")
            cluster.wait_error(2, "delete the data of the application")
            cluster.processes["app-2"].kill()
            cluster.wait_equal(range(4))

    def test_a_node_with_a_hung_application_says_so_and_can_end(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.wait_equal(range(4))
            cluster.processes["app-0"].send_signal(signal.SIGSTOP)
            cluster.put(range(300))
            cluster.wait_error(0, "has not answered")
            cluster.processes["node-0"].terminate()
            cluster.processes["node-0"].wait(10)

    def test_a_node_that_is_stopped_in_a_block_commits_it_first(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.wait_equal(range(4))
            (cluster.path / "app-3/held").touch()
            cluster.commit("held=1")
            eventually("it is in a block", lambda: "has not answered" in cluster.status(3).get("error", ""))
            cluster.processes["node-3"].terminate()
            eventually("it waits", lambda: "ends once the application has committed" in cluster.log("node-3"))
            (cluster.path / "app-3/held").unlink()
            self.assertEqual(cluster.processes["node-3"].wait(PATIENCE_S), 0)
            cluster.start_node(3)
            cluster.wait_equal(range(4))


class Makers(unittest.TestCase):
    def test_followers_get_each_transaction_of_the_chain_once_and_nothing_else(self):
        with AbciCluster("abci-store PORT") as cluster:
            txs = [f"k{n}=".encode() + b"x" * size for n, size in enumerate([1, 400_000, 1, 200_000, 900_000, 200_000] * 3)]

            def send(tx):
                request = {"id": 1, "method": "broadcast_tx_commit", "params": {"tx": base64.b64encode(tx).decode()}}
                with urllib.request.urlopen(cluster.url, json.dumps(request).encode(), PATIENCE_S) as response:
                    self.assertIn("result", json.load(response))

            cluster.commit("first=1")
            with ThreadPoolExecutor(6) as pool:
                list(pool.map(send, txs))
            height = int(cluster.commit("last=1") and cluster.rpc("status")["sync_info"]["latest_block_height"])
            blocks = [cluster.rpc("block", height=one)["block"]["data"]["txs"] for one in range(1, height + 1)]
            chain = [base64.b64decode(tx) for block in blocks for tx in block]
            self.assertEqual(sorted(chain), sorted([b"first=1", *txs, b"last=1"]))
            cluster.start("follower", "twostep client follow --from oldest --json --cluster ../client-0")
            eventually("the last one", lambda: b"last=1".hex() in cluster.log("follower"))
            lines = [json.loads(line) for line in cluster.log("follower").splitlines() if line.startswith("{")]
            self.assertTrue([bytes.fromhex(line["operation"]) for line in lines] == chain)
            cluster.run("twostep client follow --proof proof --cluster client-0")
            check = f"twostep check proof --id {cluster.status(0)['status']['cluster']} --list --json"
            listed = map(json.loads, cluster.run(check).splitlines())
            self.assertTrue([bytes.fromhex(one["operation"]) for one in listed if one.get("executed")] == chain)

    def test_nothing_looks_healthy_while_the_applications_are_down(self):
        with AbciCluster(python(BANK / "bank.py")) as cluster:
            cluster.wait_applications()
            cluster.commit("deposit ann 1")
            is_catching_up = lambda: cluster.rpc("status")["sync_info"]["catching_up"]
            eventually("it is healthy", lambda: not is_catching_up())
            for node in 0, 1:
                cluster.stop(f"app-{node}")
            eventually("the RPC says so", is_catching_up)
            self.assertIn("stands still", get(cluster.http_port, "/health")[1])
            self.assertRaisesRegex(AssertionError, "waits for the application", cluster.run, "twostep status --dir .")
            # Nor does a node that has just repeated its stored blocks.
            cluster.stop("node-1")
            cluster.start_node(1)

            def names_the_cause():
                status = eventually("it answers", lambda: cluster.status(1))
                self.assertIn("error", status)
                return "Connection refused" in status["error"]

            eventually("it names the cause", names_the_cause)
            for node in 0, 1:
                cluster.start_application(node)
            cluster.wait_ready()
            self.assertEqual((cluster.rpc("health"), cluster.commit("deposit ann 1")["code"]), ({}, 0))

    def test_a_stalled_chain_says_so_everywhere_until_the_runbook_is_followed(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.commit("first=1")
            cluster.wait_ready()
            # A learner that misses the transaction makes empty blocks, and then the chain does not stand.
            eventually("the gateway reaches all", lambda: "gateway_missing_links 0" in get(cluster.http_port, "/metrics")[1])
            cluster.rpc("broadcast_tx_sync", tx="reject")
            ports = range(cluster.ops_port, cluster.ops_port + 4)
            eventually("all hold it", lambda: all("mempool_transactions 1" in get(port, "/metrics")[1] for port in ports))
            probes = [(cluster.http_port, "/readyz"), (cluster.http_port, "/health")]
            probes += [(cluster.ops_port + node, "/readyz") for node in range(4)]
            eventually("all probes fail", lambda: all(get(*probe)[0] == 503 and "stands still" in get(*probe)[1] for probe in probes))
            self.assertRaisesRegex(AssertionError, "(?s)needed; but the chain makes no blocks.*chain stands still", cluster.run, "twostep status --dir .")
            self.assertIn("no new block: ProcessProposal rejects", "".join(cluster.log(f"node-{node}") for node in range(4)))
            synced = cluster.rpc("status")["sync_info"]
            self.assertTrue(synced["catching_up"])
            metrics = get(cluster.ops_port, "/metrics")[1] + get(cluster.http_port, "/metrics")[1]
            figures = {name: float(value) for name, value in re.findall(r"^twostep_(\S+) (\S+)$", metrics, re.MULTILINE)}
            height = int(synced["latest_block_height"])
            names = "chain_height", "gateway_chain_height", "mempool_transactions", "mempool_bytes", "ready", "gateway_ready"
            self.assertEqual([figures[name] for name in names], [height, height, 1, len("reject"), 0, 0])
            self.assertGreater(figures['stalled_seconds{work="blocks"}'], 0)
            for node in range(4):
                cluster.terminate(f"node-{node}")
                cluster.start_node(node)
                cluster.wait_ready([node])
            eventually("all probes pass", lambda: all(get(*probe)[0] == 200 for probe in probes))
            self.assertEqual(cluster.commit("last=1")["code"], 0)

    def test_another_learner_makes_the_blocks_whichever_one_is_frozen(self):
        with AbciCluster("abci-store PORT") as cluster:
            for name in "app-0", "node-1", "node-2", "app-3", "node-0":
                cluster.wait_equal(range(4))
                cluster.processes[name].send_signal(signal.SIGSTOP)
                cluster.put(range(50))
                cluster.processes[name].send_signal(signal.SIGCONT)
            cluster.wait_equal(range(4))

    def test_a_transaction_that_is_left_out_or_ends_the_applications_holds_up_no_other(self):
        key = {"type": "tendermint/PubKeyEd25519", "value": base64.b64encode(bytes(32)).decode()}
        genesis = {"chain_id": "demo-1", "genesis_time": "2026-01-01T00:00:00Z", "validators": [{"pub_key": key, "power": "1"}]}
        with AbciCluster("abci-store PORT", genesis=genesis) as cluster:
            cluster.commit("first=1")
            cluster.rpc("broadcast_tx_sync", tx="omit")
            cluster.put(range(20))
            for name in "app-0", "app-1":
                cluster.processes[name].send_signal(signal.SIGSTOP)
            for tx in "one=1", "poison", "two=2":
                cluster.rpc("broadcast_tx_sync", tx=tx)
            for name in "app-0", "app-1":
                cluster.processes[name].send_signal(signal.SIGCONT)
            eventually("it is dropped", lambda: any("fails on it" in cluster.log(f"node-{node}") for node in range(4)))
            is_executed = lambda tx: len(cluster.rpc("tx_search", query=f"tx.hash='{hashlib.sha256(tx).hexdigest()}'")["txs"])
            eventually("the others are executed", lambda: is_executed(b"one=1") and is_executed(b"two=2"))
            eventually("only one is left", lambda: cluster.rpc("unconfirmed_txs")["txs"] == [base64.b64encode(b"omit").decode()])

    def test_each_mode_makes_blocks_also_with_nodes_that_do_not_learn(self):
        for flags, nodes, learners in ("--mode fab", 6, 4), ("--mode crash", 3, 3), ("--learners 3", 4, 3):
            with self.subTest(flags), Cluster(f"{flags} --state-machine abci") as cluster:
                roles = re.findall(r"^roles = (.*)$", (cluster.path / "client-0/cluster.toml").read_text(), re.MULTILINE)
                self.assertEqual((len(roles), sum("learner" in one for one in roles)), (nodes, learners))
                for node in range(nodes):
                    port = free_port()
                    if "learner" in roles[node]:
                        cluster.start(f"app-{node}", f"abci-store {port}")
                    cluster.start_node(node, f"--abci tcp://127.0.0.1:{port}")
                cluster.start_gateway()
                cluster.wait_ready(range(nodes))
                self.assertEqual(cluster.rpc("broadcast_tx_commit", tx="a=1")["tx_result"]["code"], 0)
                cluster.run("twostep status --dir .")
                cluster.stop("node-0")
                self.assertEqual(cluster.rpc("broadcast_tx_commit", tx="b=1")["tx_result"]["code"], 0)

    def test_a_learner_stays_a_client(self):
        with AbciCluster("abci-store PORT") as cluster:
            listed = re.findall(r"\b[0-9a-f]{32}\b", cluster.run("twostep cluster clients list --cluster admin-0"))
            self.assertEqual(len(set(listed)), 4 + 2)
            refusals = 0
            for client in set(listed):
                try:
                    cluster.run(f"twostep cluster clients revoke {client} --cluster admin-0")
                except AssertionError as error:
                    refusals += "stays a client" in str(error)
            self.assertEqual(refusals, 4 + 1)


MOODY_BANK = """
import os, random
from abci.types import ProposalStatus, ResponsePrepareProposal, ResponseProcessProposal

class Moody(Bank):
    async def prepare_proposal(self, request):
        forged = [b"deposit eve 1"] * (IS_LIAR and random.random() < 0.5)
        return ResponsePrepareProposal(txs=random.sample(request.txs, len(request.txs)) + forged)

    async def process_proposal(self, request):
        rejects = IS_LIAR and random.random() < 0.2
        return ResponseProcessProposal(status=ProposalStatus.REJECT if rejects else ProposalStatus.ACCEPT)

IS_LIAR = os.getcwd().endswith("app-0")
app = Moody()
"""


class Bank(unittest.TestCase):
    def test_proposals_that_differ_at_each_node_fork_nobody(self):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "moody.py").write_text((BANK / "bank.py").read_text() + MOODY_BANK)
            with AbciCluster(python(f"{folder}/moody.py")) as cluster, ThreadPoolExecutor(16) as pool:
                cluster.wait_applications()
                balances = pool.map(lambda _: int(base64.b64decode(cluster.commit("deposit ann 1")["data"])), range(300))
                self.assertEqual(sorted(balances), list(range(1, 301)))
                self.assertEqual(cluster.rpc("abci_query", data="eve")["response"]["value"], "MA==")
                digests = lambda: {json.dumps(cluster.status(node)["status"]["digests"]) for node in range(4)}
                eventually("equal digests", lambda: len(digests()) == 1)

    def test_in_python_with_clients_of_cometbft(self):
        with AbciCluster(python(BANK / "bank.py")) as cluster:
            cluster.wait_applications()
            client = f"node {BANK}/client.js {cluster.url}"
            self.assertEqual(cluster.run(f"{client} deposit ann 100"), "100\n")
            self.assertEqual(cluster.run(f"{client} transfer ann bob 30"), "30\n")
            self.assertEqual(cluster.commit("transfer ann bob 71")["log"], "insufficient funds")
            cluster.run(f"node {HERE}/cosmjs.js {cluster.http_port}")
            eventually("all deposits arrive", lambda: cluster.run(f"{client} balance eve") == "35\n")

    @unittest.skipUnless(shutil.which("tendermint-rpc"), "`run --all` installs it")
    def test_the_command_of_tendermint_rs(self):
        with AbciCluster("abci-store PORT") as cluster:
            command = f"tendermint-rpc --url {cluster.url}"
            cluster.run(f"{command} status")
            done = json.loads(cluster.run(f"{command} broadcast-tx-commit a=1"))
            for words in ["broadcast-tx-commit b=1", "broadcast-tx-sync c=1", "broadcast-tx-async d=1", "status", "health", "abci-info",
                          "abci-query a", "block 1", "latest-block", "block-results 1", f"tx {done['hash']}"]:
                cluster.run(f"{command} {words}")
