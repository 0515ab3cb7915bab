"""Mempool, cache and index give the answers of CometBFT, for the same transactions to `tests/cosmos/flags`."""

import base64
import hashlib
import json
import unittest
import urllib.parse

from chains import Chain
from cometbft_nodes import start_cometbft
from support import eventually, get


class Wallet:
    def __init__(self, chain):
        self.chain = chain

    def ask(self, method, **params):
        answer = json.loads(get(self.chain.http_port, f"/{method}?{urllib.parse.urlencode(params)}")[1])
        return answer.get("result") or answer["error"]["data"]

    def send(self, tx):
        answer = self.ask("broadcast_tx_sync", tx="0x" + tx.encode().hex())
        return answer if isinstance(answer, str) else answer["code"]

    def find(self, tx):
        answer = self.ask("tx", hash="0x" + hashlib.sha256(tx.encode()).hexdigest())
        return None if isinstance(answer, str) else (int(answer["height"]), answer["tx_result"]["code"])

    def commit(self, tx):
        """The code of a new execution."""
        before = self.find(tx)
        assert self.send(tx) == 0, tx
        eventually(f"{tx} is executed", lambda: self.find(tx) != before)
        return self.find(tx)[1]

    def waiting(self):
        return [base64.b64decode(tx).decode() for tx in self.ask("unconfirmed_txs")["txs"]]

    def search(self, query):
        return [one["tx_result"]["code"] for one in self.ask("tx_search", query=f'"{query}"')["txs"]]

    def transcript(self):
        yield "a success stays in the cache", self.commit("one"), self.send("one")
        yield "a refusal leaves it", self.send("two check:A"), self.commit("a +A"), self.commit("two check:A")
        yield "a failure leaves it", self.commit("three run:B"), self.search("flags.name='three'")
        self.commit("b +B")
        yield "a success overwrites a failure", self.commit("three run:B"), self.search("flags.name='three'")
        yield "by its hash, too", self.search(f"tx.hash='{hashlib.sha256(b'three run:B').hexdigest().upper()}'")
        yield "and is cached", self.send("three run:B")
        yield "a failure overwrites a failure", self.commit("four run:Z"), self.commit("four run:Z"), self.search("flags.name='four'")
        held, evicted = "five propose:C", "six propose:Z until:D"
        yield "what is left out stays", self.send(held), self.send(evicted), self.commit("c"), self.waiting(), self.send(held)
        self.commit("d +D")
        eventually("the recheck", lambda: evicted not in self.waiting())
        yield "a recheck evicts it from the cache, too", self.waiting(), self.send(evicted)
        self.commit("e +C")
        yield "the other one is executed", eventually("its block", lambda: self.find(held))[1], self.waiting()
        yield "check_tx keeps nothing", self.ask("check_tx", tx='"seven"')["code"], self.waiting(), self.commit("seven")


class BesideCometBft(unittest.TestCase):
    def test_the_same_transactions_stay_go_and_are_overwritten(self):
        transcripts = []
        for start in Chain.begin, lambda chain: start_cometbft(chain, 0):
            with Chain(False) as chain:
                chain.application = "flags"
                start(chain)
                transcripts.append(list(Wallet(chain).transcript()))
        self.assertEqual(*transcripts)
