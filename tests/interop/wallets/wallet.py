"""A client of the RPC. It records what each answer claims, as `docs/abci.md` defines that."""

import asyncio
import hashlib
import json
from base64 import b64decode, b64encode
from contextlib import closing
from typing import Any

from history import Answered, Claim, Confirmed, Followed, History, LinksCut, Sent

ANSWER_WITHIN_S = 60
NO_ANSWER = "the HTTP connection gave no answer"
UNKNOWN_TEXTS = ("may still be executed", "timed out waiting for tx", NO_ANSWER)


class Wallet:
    def __init__(self, host: str, port: int, is_twostep: bool, history: History) -> None:
        self.host, self.port, self.is_twostep, self.history = host, port, is_twostep, history

    async def send(self, tx: bytes, method: str = "sync") -> Claim:
        since = len(self.history.events)
        self.history.add(Sent(tx, method))
        answer = await self.call(f"broadcast_tx_{method}", tx=b64encode(tx).decode())
        claim, text = self.interpret(method, answer)
        self.history.add(Answered(tx, claim, text, bool(self.history.of(LinksCut, since))))
        if claim is Claim.EXECUTED:
            self.history.add(Confirmed(tx, *outcome(answer["result"])))
        return claim

    def interpret(self, method: str, answer: Any) -> tuple[Claim, str]:
        if "error" in answer:
            text = str(answer["error"].get("data") or answer["error"])
            if any(part in text for part in UNKNOWN_TEXTS):
                return Claim.UNKNOWN, text
            return Claim.CACHED if "tx already exists in cache" in text else Claim.NEVER, text
        if code := answer["result"].get("check_tx", answer["result"])["code"]:
            return Claim.NEVER, f"code {code}"
        if method == "async" and not self.is_twostep:
            return Claim.UNKNOWN, "code 0 before CheckTx"
        return Claim.EXECUTED if method == "commit" else Claim.ACCEPTED, "code 0"

    async def find(self, tx: bytes) -> bool:
        answer = await self.call("tx", hash=b64encode(hashlib.sha256(tx).digest()).decode())
        if found := answer.get("result"):
            self.history.add(Confirmed(tx, *outcome(found), found["index"], b64decode(found["tx"])))
        return bool(found)

    async def follow(self) -> int:
        """Reads the whole order, and returns the number of its operations."""
        page = await self.request("GET /order/page?limit=1000000", b"")
        txs = [b64decode(one["operation_base64"]) for one in page.get("operations", [])]
        self.history.add(Followed(txs))
        return len(txs)

    async def call(self, method: str, **params: str) -> Any:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        return await self.request("POST /", json.dumps(body).encode())

    async def request(self, line: str, body: bytes) -> Any:
        # With HTTP/1.0 the response has no chunks, and ends with the connection.
        head = f"{line} HTTP/1.0\r\nHost: {self.host}:{self.port}\r\n"
        head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        try:
            async with asyncio.timeout(ANSWER_WITHIN_S):
                reader, writer = await asyncio.open_connection(self.host, self.port)
                with closing(writer):
                    writer.write(head.encode() + body)
                    return json.loads((await reader.read()).partition(b"\r\n\r\n")[2])
        except (OSError, json.JSONDecodeError):
            return {"error": {"data": NO_ANSWER}}


def outcome(result: Any) -> tuple[int, int, bytes]:
    executed = result["tx_result"]
    return int(result["height"]), executed["code"], b64decode(executed["data"] or "")
