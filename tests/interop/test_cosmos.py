"""A chain of the Cosmos SDK, and the kvstore of CometBFT, with their own clients."""

import base64
import json
import shutil
import subprocess
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pages
from chains import CHAIN, Chain, run
from support import HERE, Cluster, eventually, free_port, get, released
from test_stored import unpack

MANY_SNAPSHOTS = "--window 16 --checkpoint-every 8 --snapshot-every 32"


def error(chain, path):
    return json.loads(get(chain.http_port, path)[1]).get("error", {}).get("data", "")


class Sdk(unittest.TestCase):
    def test_the_manual_leads_to_a_transfer(self):
        blocks = [block.text for block in pages.blocks("docs/abci.md") if block.heading == "A chain of the Cosmos SDK"]
        with Cluster() as host:
            script = "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n" + "\n".join(blocks)
            done = subprocess.run(["bash", "-ec", script], cwd=host.path, capture_output=True, text=True, timeout=120)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn('amount: "100"', done.stdout)

    def test_a_chain_lives_through_wallets_an_upgrade_a_new_node_and_bad_leaders(self):
        with Chain(True, f"{MANY_SNAPSHOTS} --allow-misbehaviour", signers=2) as chain:
            chain.begin()
            validator, nodes = chain.address("validator"), [0, 1, 2, 3]
            sent = chain.tx(f"bank send {chain.address('ann')} {validator} 5stake")
            found = chain.chaind(f"query txs --query transfer.recipient='{validator}'")
            self.assertEqual([one["txhash"] for one in found["txs"]], [sent["txhash"]])
            chain.run(f"node {HERE}/stargate.js {chain.url} ann.mnemonic {validator}")

            sends = run(f"chaind sends {CHAIN} 2 300 --home {chain.homes[0]}")
            (chain.path / "sends").write_text(sends)
            load = f"rpcload -url {chain.url} -file sends -senders 1"
            chain.run(f"{load} -count 200")

            def sequence():
                return chain.chaind(f"query auth account {sends.split()[0]}")["account"]["value"]["sequence"]

            self.assertEqual(sequence(), "200")

            def power():
                return int(chain.rpc("validators")["validators"][0]["voting_power"])

            before = power()
            chain.tx(f"staking delegate {chain.address('validator', '--bech val')} 3000000stake")
            chain.run(f"{load} -first 200 -count 2 -lone")
            self.assertEqual(power(), before + 3)

            self.upgrade(chain)

            keys = chain.run("twostep keygen node-4 --node --cluster client-0/cluster.toml").strip()
            run(f"chaind init new --chain-id {CHAIN} --home {chain.path}/app-4")
            for folder in "node-4", "app-4/config":
                shutil.copy(chain.genesis, chain.path / folder)
            chain.start_application(4, "UPGRADE=two")
            chain.start_node(4)
            chain.run(f"twostep cluster replace 3 127.0.0.1:{free_port()},{keys} --yes --timeout 40s --cluster admin-0")
            nodes = [0, 1, 2, 4]
            chain.run(f"{load} -first 202 -count 18 -lone")
            chain.wait_equal(nodes)
            self.assertIn("the application has installed the snapshot", chain.log("node-4"))

            for first, strategy in (220, None), (260, "equivocating-leader"):
                status = chain.status(1)["status"]
                leader = {3: 4}.get(status["leader"], status["leader"])
                with ThreadPoolExecutor() as pool:
                    running = pool.submit(chain.run, f"{load} -first {first} -count 40 -lone")
                    if strategy:
                        self.assertNotIn("error", chain.control(leader, request="misbehave", strategy=strategy))
                    else:
                        chain.stop(f"node-{leader}")
                        chain.stop(f"app-{leader}")
                    running.result()
                if strategy:
                    chain.control(leader, request="misbehave")
                else:
                    chain.start_application(leader, "UPGRADE=two")
                    chain.start_node(leader)
                chain.wait_equal(nodes)
            self.assertEqual(sequence(), "300")
            self.assertEqual([node for node in nodes if "DIVERGED" in chain.log(f"node-{node}")], [])

    def test_a_chain_of_the_release_continues(self):
        with Chain(True) as chain:
            unpack(chain, "sdk")
            before = json.loads((chain.path / "chain.json").read_text())
            chain.begin()
            ann = chain.address("ann")
            self.assertEqual(chain.rpc("block", height=before["height"])["block_id"], before["block_id"])
            self.assertEqual([chain.chaind(f"query tx {one}")["code"] for one in before["txs"]], [0, 0])
            self.assertEqual(chain.chaind(f"query bank balances {ann}")["balances"], before["balances"])
            sent = chain.tx(f"bank send {chain.address('validator')} {ann} 1stake", "validator")
            self.assertGreater(int(sent["height"]), before["height"])
            chain.wait_equal([0, 1, 2, 3])

    def upgrade(self, chain):
        """A vote of the stakers sets the height. The nodes and their new programs start in a mixed order."""
        height = chain.height() + 50
        text = "--title two --summary two --deposit 10000000stake --no-validate"
        chain.tx(f"upgrade software-upgrade two --upgrade-height {height} {text}")
        chain.tx("gov vote 1 yes", "validator")
        eventually("it passes", lambda: "PASSED" in chain.chaind("query gov proposal 1")["proposal"]["status"])
        chain.stop("gateway")
        chain.start_gateway("--empty-blocks 200ms")
        for node in range(4):
            eventually("it halts", lambda node=node: f"HALTED: block {height} " in chain.status(node).get("error", ""))
        self.assertEqual([get(chain.ops_port, path)[0] for path in ("/healthz", "/readyz")], [200, 503])
        self.assertIn("twostep_ready 0", get(chain.ops_port, "/metrics")[1])
        for nodes, orders in ("--dir .", "NO"), (f"--ops 127.0.0.1:{chain.ops_port}", "unknown"):
            told = rf"(?s)orders: {orders}.*0 +TROUBLED.*Node 0 executes nothing: HALTED: block {height} "
            self.assertRaisesRegex(AssertionError, told, chain.run, f"twostep status {nodes}")
        for node in 3, 0:
            chain.stop(f"node-{node}")
        chain.start_node(0)
        for node in 2, 0, 3, 1:
            chain.stop(f"app-{node}")
            chain.start_application(node, "UPGRADE=two")
        chain.start_node(3)
        # A new node needs a snapshot of the new program.
        eventually("it goes on", lambda: not error(chain, f"/block?height={height + 25}"))
        self.assertEqual(chain.chaind("query upgrade applied two")["height"], str(height))
        chain.stop("gateway")
        chain.start_gateway()
        chain.wait_equal([0, 1, 2, 3])

    def test_the_reason_for_a_refused_genesis_shows(self):
        with Chain(True) as chain:
            for node in range(4):
                (chain.path / f"node-{node}/genesis.json").write_text(chain.genesis.read_text().replace(CHAIN, "other-1"))
                chain.start_application(node)
                chain.start_node(node)
            chain.start_gateway()
            reason = 'refuses InitChain: \\"invalid chain-id'
            eventually("the status says it", lambda: reason in json.dumps(chain.status(0)))
            eventually("the RPC says it", lambda: reason in get(chain.http_port, "/abci_info")[1])
            self.assertIn("invalid chain-id", chain.log("node-0"))


class KvStore(unittest.TestCase):
    def test_the_client_of_cometbft_decodes_each_method(self):
        with Chain(False) as chain:
            chain.begin("--cors-origin https://wallet.example")
            chain.run(f"rpccheck {chain.url}")
            found = chain.run(f'curl -s {chain.url}/tx_search?query="tx.height>1"&per_page=2&page=2')
            self.assertEqual(len(json.loads(found)["result"]["txs"]), 2)
            for origin, allowed in ("https://wallet.example", True), ("https://other.example", False):
                with urllib.request.urlopen(urllib.request.Request(f"{chain.url}/health", headers={"Origin": origin})) as answer:
                    self.assertEqual("access-control-allow-origin" in answer.headers, allowed)
            appended = json.loads(chain.run(f"curl -s -d a=1 {chain.url}/order"))
            self.assertEqual((appended["status"], "use its RPC" in appended["error"]), (501, True))

    def test_a_chain_of_protocol_version_4_orders_an_append_but_does_not_execute_it(self):
        with Chain(False, program=released("0.4.0")) as chain:
            chain.begin()
            appended = json.loads(chain.run(f"curl -s -d a=1 {chain.url}/order"))
            self.assertIn(b"only through the RPC", base64.b64decode(appended["reply_base64"]))

    def test_two_gateways_share_the_blocks_within_the_limits_of_the_genesis(self):
        with Chain(False) as chain:
            file = json.loads(chain.genesis.read_text()) | {"initial_height": "1000"}
            file["consensus_params"]["block"] = {"max_bytes": "9000", "max_gas": "5"}
            for node in range(4):
                (chain.path / f"node-{node}/genesis.json").write_text("\ufeff" + json.dumps(file, indent=node))
            chain.begin()
            port = free_port()
            chain.start("second", f"twostep gateway --cluster ../client-0 --timeout 30s --http 127.0.0.1:{port}")
            eventually("it listens", lambda: get(port, "/health")[0])

            def send(n):
                return json.loads(get([port, chain.http_port][n % 2], f"/broadcast_tx_commit?tx=%22k{n}={n}%22")[1])

            with ThreadPoolExecutor(16) as pool:
                heights = [int(answer["result"]["height"]) for answer in pool.map(send, range(200))]
            self.assertEqual(chain.rpc("status")["sync_info"]["earliest_block_height"], "1000")
            self.assertEqual(max(map(heights.count, heights)), 5)
            # Only the first block, and empty ones after it, come before these transactions.
            earlier = [chain.rpc("block", height=one)["block"]["data"]["txs"] for one in range(1000, min(heights))]
            self.assertEqual(earlier, [[]] * max(1, min(heights) - 1000))
            self.assertEqual(chain.rpc("tx_search", query="tx.height>0")["total_count"], "200")
            self.assertIn("Tx too large", error(chain, f"/broadcast_tx_sync?tx=%22a={'1' * 9000}%22"))
            chain.wait_equal([0, 1, 2, 3])

    def test_a_node_with_another_genesis_says_so_and_continues_with_the_right_one(self):
        with Chain(False) as chain:
            own = chain.path / "node-3/genesis.json"
            own.write_text(json.dumps(json.loads(own.read_text()) | {"chain_id": "other"}))
            chain.begin()
            eventually("it says so", lambda: "another genesis.json" in chain.status(3).get("error", ""))
            for name in "node-3", "app-3":
                chain.stop(name)
            shutil.copy(chain.genesis, own)
            chain.start_application(3)
            chain.start_node(3)
            chain.rpc("broadcast_tx_commit", tx="a=1")
            chain.wait_equal([0, 1, 2, 3])

    def test_a_duplicate_is_refused_after_all_have_restarted_from_a_snapshot(self):
        with Chain(False, MANY_SNAPSHOTS) as chain:
            chain.begin()
            for number in range(80):
                chain.rpc("broadcast_tx_commit", tx=f"a={number}")
            for name in list(chain.processes):
                chain.stop(name)
            chain.begin()
            chain.rpc("broadcast_tx_commit", tx="b=1")
            for number in 0, 79:
                self.assertIn("already exists in cache", error(chain, f"/broadcast_tx_sync?tx=%22a={number}%22"))

    def test_an_application_that_may_hold_a_block_does_not_get_it_again(self):
        with Chain(False) as chain:
            chain.begin()
            # After the block that shows the new app hash, the chain rests.
            height = int(chain.rpc("broadcast_tx_commit", tx="a=1")["height"]) + 1
            eventually("that block", lambda: chain.height() == height)
            chain.wait_equal([0, 1, 2, 3])
            # The node is made to believe that it ended after FinalizeBlock of the next block.
            chain.stop("node-3")
            noted = chain.path / "node-3/unfinished-block"
            noted.write_text(noted.read_text().replace(str(height), str(height + 1), 1))
            chain.start_node(3)
            eventually("it waits", lambda: "may still hold a block" in chain.status(3).get("error", ""))
            chain.stop("app-3")
            chain.start_application(3)
            chain.wait_equal([0, 1, 2, 3])
