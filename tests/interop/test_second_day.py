"""A chain through restarts, several gateways, wrong releases and upgrades."""

import json
import random
import re
import threading
import time
import unittest

import pages
from chains import CHAIN, Chain, run
from support import NEWEST_VERSION, eventually, free_port, get, released
from test_stored import unpack

NODES = [0, 1, 2, 3]
SWITCH = f"twostep cluster set version={NEWEST_VERSION} --yes --timeout 40s --cluster admin-0"


def ask(port, path):
    """An empty answer if the gateway is away."""
    try:
        return json.loads(get(port, path)[1])
    except ValueError:
        return {}


def start_gateways(chain, count, program="twostep"):
    ports = [free_port() for _ in range(count)]
    for number, port in enumerate(ports, 1):
        chain.start(f"gateway-{number}", f"{program} gateway --cluster ../client-{number} --http 127.0.0.1:{port}")
        eventually("it serves", lambda port=port: "result" in ask(port, "/block"))
    return ports


class Account(threading.Thread):
    """Sends its transfers in their order. It never repeats one that got code 0."""

    def __init__(self, line, ports):
        super().__init__(daemon=True)
        self.address, *self.txs = line.split()
        self.ports, self.accepted, self.until = ports, 0, 0
        self.start()

    def run(self):
        while self.until is not None:
            time.sleep(random.random() / 2)
            if self.accepted < (self.until or 0):
                answer = ask(random.choice(self.ports), f"/broadcast_tx_sync?tx=0x{self.txs[self.accepted]}")
                expected = re.search(r"expected (\d+), got", str(answer))
                is_known = "exists in cache" in str(answer) or expected and int(expected[1]) > self.accepted
                self.accepted += bool(answer.get("result", {}).get("code") == 0 or is_known)


class Restarts(unittest.TestCase):
    def test_each_accepted_transfer_of_the_sdk_is_executed_once(self):
        with Chain(True, "--clients 3 --window 16 --checkpoint-every 8 --snapshot-every 32", signers=20) as chain:
            chain.sdk_flags, chain.variables = "--mempool.max-txs 5000", "OPTIMISTIC=1"
            chain.begin()
            ports = [chain.http_port, *start_gateways(chain, 2)]
            accounts = [Account(line, ports) for line in run(f"chaind sends {CHAIN} 20 1000 --home {chain.homes[0]}").splitlines()]
            self.addCleanup(lambda: [setattr(one, "until", None) for one in accounts])

            def sequences():
                try:
                    found = chain.chaind("query auth accounts")["accounts"]
                except AssertionError:
                    return [-1] * len(accounts)
                by_address = {one["value"].get("address"): int(one["value"].get("sequence", 0)) for one in found}
                return [by_address[one.address] for one in accounts]

            def under_load(disturb):
                for one in accounts:
                    one.until = len(one.txs)
                time.sleep(2)
                disturb()
                for one in accounts:
                    one.until = min(one.accepted + 3, len(one.txs))
                eventually("they are accepted", lambda: all(one.accepted >= one.until for one in accounts))
                eventually("they are executed", lambda: sequences() == [one.accepted for one in accounts])

            def restart(*names):
                for name in names:
                    chain.stop(name)
                for kind, node in (name.split("-") for name in names):
                    (chain.start_application if kind == "app" else chain.start_node)(int(node))
                chain.wait_ready()
                # Otherwise the next restart could end the last node that holds one of them.
                accepted = [one.accepted for one in accounts]
                eventually("those so far are executed", lambda: all(map(int.__ge__, sequences(), accepted, strict=True)))

            under_load(lambda: time.sleep(3))
            under_load(lambda: [restart(f"app-{node}") for node in NODES])
            under_load(lambda: restart(*(f"app-{node}" for node in NODES)))
            under_load(lambda: [restart(f"node-{node}", f"app-{node}") for node in NODES])
            under_load(lambda: restart("node-0", "app-0", "node-1", "app-1"))

            def restart_everything():
                for name in list(chain.processes):
                    chain.stop(name)
                for one in accounts:
                    one.until = 0
                chain.begin()
                ports[1:] = start_gateways(chain, 2)
                chain.wait_ready()
                height = chain.height()
                eventually("the order of before is executed", lambda: chain.height() > height + 1)
                # All that held a waiting transfer have ended.
                found = eventually("an answer", lambda: min(found := sequences()) >= 0 and found)
                for one, sequence in zip(accounts, found, strict=True):
                    one.accepted = sequence

            under_load(restart_everything)
            results = [chain.rpc("block_results", height=height)["txs_results"] for height in range(1, chain.height() + 1)]
            codes = [one["code"] for block in results for one in block]
            self.assertEqual(codes, [0] * sum(one.accepted for one in accounts))
            print(f"{len(codes)} transfers in {len(results)} blocks")
            chain.wait_equal(NODES)
            self.assertEqual([node for node in NODES if "DIVERGED" in chain.log(f"node-{node}")], [])

    def test_the_grammar_of_cometbft_holds_for_500_heights_of_its_own_application(self):
        with Chain(False, "--clients 2 --window 16 --checkpoint-every 8 --snapshot-every 32") as chain:
            chain.application = "e2eapp"
            chain.begin()
            ports = [chain.http_port, *start_gateways(chain, 1)]

            def go_up_to(height):
                while chain.height() < height:
                    path = f"/broadcast_tx_commit?tx=%22k{random.random()}=1%22"
                    self.assertEqual(ask(random.choice(ports), path)["result"]["tx_result"]["code"], 0)

            def calls(node):
                return (chain.path / f"app-{node}/calls-0").read_text().split()

            def counts():
                """Of PrepareProposal, and of blocks. The chain rests meanwhile."""
                height = int(ask(ports[0], f"/broadcast_tx_commit?tx=%22k{random.random()}=1%22")["result"]["height"]) + 1
                eventually("the block that shows the app hash", lambda: chain.height() >= height)
                chain.wait_equal(NODES)
                prepared = sum(calls(node).count("PrepareProposal") for node in NODES)
                return prepared, chain.height()

            go_up_to(10)
            before = counts()
            go_up_to(200)
            prepared, blocks = (now - then for now, then in zip(counts(), before, strict=True))
            self.assertEqual(prepared, blocks)
            for node, height in (0, 300), (1, 400):
                chain.stop(f"app-{node}")
                go_up_to(height - 95)
                chain.start_application(node)
                go_up_to(height)
            go_up_to(502)
            chain.wait_equal(NODES)
            self.assertEqual(chain.rpc("validators", height=502)["total"], str(4 + 2 + 49))
            files = sorted(chain.path.glob("app-*/calls-*"))
            self.assertEqual(len(files), 6)
            for file in files:
                chain.run(f"grammar {file}")
            (chain.path / "calls-0").write_text(" ".join(calls(2)).replace("Commit", "", 1))
            self.assertRaisesRegex(AssertionError, "Invalid execution", chain.run, "grammar calls-0")


class Divergence(unittest.TestCase):
    def test_the_runbook_repairs_one_node_half_of_them_and_all(self):
        (block,) = [one for one in pages.blocks("docs/runbook.md") if one.heading == "An ABCI application diverged"]
        with Chain(True) as chain:
            (chain.path / "mend.sh").write_text(block.text)
            chain.begin()
            ann, payee = chain.address("ann"), chain.address("validator")
            for number, bugs in enumerate([{2: "a"}, {0: "b", 1: "b"}, {0: "a", 1: "b", 2: "c", 3: "d"}], 1):
                for node, bug in bugs.items():
                    chain.stop(f"app-{node}")
                    # Until the node has missed its application, "ready" speaks of the old one.
                    eventually("it is not ready", lambda node=node: get(chain.ops_port + node, "/readyz")[0] != 200)
                    chain.start_application(node, f"BUG={bug}{number}")
                    chain.wait_ready()
                chain.tx(f"bank send {ann} {payee} 1stake")
                before = int(chain.chaind(f"query bank balance {payee} stake")["balance"]["amount"])
                send = f"tx bank send {ann} {payee} 13stake --keyring-backend test --chain-id {CHAIN} --yes"
                self.assertEqual(chain.chaind(send)["code"], 0)
                for node in bugs:
                    eventually("it says so", lambda node=node: "DIVERGED" in chain.status(node).get("error", ""))
                if len(bugs) > 1:
                    eventually("health says so", lambda: "stands still" in get(chain.http_port, "/health")[1])
                    # A snapshot of the cluster and a restart make no wrong result the truth.
                    chain.run("twostep cluster snapshot --timeout 30s --cluster admin-0")
                    chain.stop("node-1")
                    chain.start_node(1)
                for node in bugs:
                    chain.stop(f"app-{node}")
                    chain.run(f"env APP=app-{node} bash -e mend.sh")
                    chain.start_application(node)
                chain.wait_ready()
                chain.tx(f"bank send {ann} {payee} 1stake")
                self.assertEqual(int(chain.chaind(f"query bank balance {payee} stake")["balance"]["amount"]), before + 14)
                chain.wait_equal(NODES)
            for name in list(chain.processes):
                chain.stop(name)
            chain.begin()
            chain.wait_ready()
            chain.tx(f"bank send {ann} {payee} 1stake")
            chain.wait_equal(NODES)


class Releases(unittest.TestCase):
    def test_a_chain_and_a_gateway_of_0_2_0_continue_through_the_upgrade(self):
        self.upgrade_from(released("0.2.0"))

    def test_a_chain_and_a_gateway_of_0_3_0_continue_through_the_upgrade(self):
        self.upgrade_from(released("0.3.0"))

    def test_a_chain_and_a_gateway_of_0_4_0_continue_through_the_upgrade(self):
        self.upgrade_from(released("0.4.0"))

    def upgrade_from(self, old):
        with Chain(False, "--clients 3 --window 16 --checkpoint-every 8 --snapshot-every 32", program=old) as chain:
            for node in NODES:
                chain.start_application(node)
                chain.start(f"node-{node}", f"{old} node --config config.toml --abci tcp://127.0.0.1:{chain.ports[node]}")
            chain.start_gateway()
            ports, sent = [*start_gateways(chain, 1, old), chain.http_port], []

            def both_serve():
                for port in ports * 10:
                    sent.append(f"k{len(sent)}=1")
                    answer = ask(port, f"/broadcast_tx_commit?tx=%22{sent[-1]}%22")
                    self.assertEqual(answer.get("result", {}).get("tx_result", {}).get("code"), 0, answer)
                    found = ask(port, f"/tx?hash=0x{answer['result']['hash']}")
                    self.assertEqual(found["result"]["height"], answer["result"]["height"])
                chain.wait_equal(NODES)

            both_serve()
            for node in NODES:
                chain.terminate(f"node-{node}")
                chain.start_node(node)
                chain.wait_ready()
                both_serve()
            chain.run(SWITCH)
            both_serve()
            self.assertEqual(chain.rpc("tx_search", query="tx.height>0")["total_count"], str(len(sent)))
            chain.stop("gateway")
            ports.pop()
            both_serve()

    def test_the_stored_chain_of_the_sdk_continues_in_the_newest_version(self):
        with Chain(True) as chain:
            unpack(chain, "sdk")
            chain.begin()
            chain.run(SWITCH)
            chain.tx(f"bank send {chain.address('ann')} {chain.address('validator')} 1stake")
            height = chain.height()
            chain.stop("gateway")
            decree = chain.status(0)["status"]["executed"]
            eventually("blocks come without a gateway", lambda: chain.status(0)["status"]["executed"] >= decree + 3)
            chain.start_gateway()
            eventually("it has them", lambda: ask(chain.http_port, f"/block?height={height + 3}").get("result"))
            chain.wait_equal(NODES)
