"""The bank as an ABCI application: python -m abci.server --port 26658 bank:app"""

import hashlib
import json
import re

from abci.samples import SimpleApp
from abci.types import Event, EventAttribute, ExecTxResult
from abci.types import ResponseCheckTx, ResponseCommit, ResponseFinalizeBlock, ResponseInfo, ResponseQuery

TRANSACTION = re.compile(r"(?:deposit|transfer ([a-z]+)) ([a-z]+) ([0-9]{1,9})")
USAGE = "expected: deposit TO AMOUNT, or transfer FROM TO AMOUNT"


def execute(balances, tx):
    """It must answer any bytes: a client can bypass check_tx."""
    if not (found := TRANSACTION.fullmatch(tx.decode("latin-1"))):
        return ExecTxResult(code=1, log=USAGE)
    source, to, amount = found[1], found[2], int(found[3])
    if source:
        if source not in balances or balances[source] < amount:
            return ExecTxResult(code=2, log="insufficient funds")
        balances[source] -= amount
    balances[to] = balances.get(to, 0) + amount
    return ExecTxResult(data=str(balances[to]).encode(), events=[Event("credit", [EventAttribute("to", to)])])


class Bank(SimpleApp):
    """It keeps nothing on disk. After a restart it reports height 0, and its node repeats all blocks."""

    def __init__(self):
        super().__init__(on_block_height=lambda _: None)
        self.height, self.balances, self.pending = 0, {}, {}

    async def info(self, request):
        return ResponseInfo("bank", "1", 1, self.height)

    async def check_tx(self, request):
        is_valid = TRANSACTION.fullmatch(request.tx.decode("latin-1"))
        return ResponseCheckTx() if is_valid else ResponseCheckTx(code=1, log=USAGE)

    async def finalize_block(self, request):
        self.pending = dict(self.balances)  # Nothing counts before Commit.
        results = [execute(self.pending, tx) for tx in request.txs]
        app_hash = hashlib.sha256(json.dumps(self.pending, sort_keys=True).encode()).digest()
        return ResponseFinalizeBlock(tx_results=results, app_hash=app_hash)

    async def commit(self, request):
        self.height, self.balances = self.height + 1, self.pending
        return ResponseCommit()

    async def query(self, request):
        return ResponseQuery(value=str(self.balances.get(request.data.decode("latin-1"), 0)).encode())


app = Bank()
