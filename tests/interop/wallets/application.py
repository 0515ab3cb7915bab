"""An ABCI application with a sequence for each signer, like the Cosmos SDK. It records its calls."""

import asyncio
import hashlib
from contextlib import suppress

from history import Checked, Committed, Finalized, History, Prepared, Processed, Stalled
from plan import Plan
from transactions import is_added, parse, receipt
from wire import Message, block_bytes, field, frame, read_frame

# The field numbers of requests. That of a response is one higher.
ECHO, INFO, CHECK, COMMIT, PREPARE, PROCESS, FINALIZE = 1, 3, 8, 11, 16, 17, 20
FAILED, REFUSED_HERE, WRONG_SEQUENCE = 5, 13, 32
# The state's key for the number of blocks that still need a payload. Other keys are signers.
WORK = "#work"


class Application:
    def __init__(self, node: int, plan: Plan, history: History) -> None:
        self.node, self.plan, self.history = node, plan, history
        self.height = 0
        self.state: dict[str, int] = {}
        self.check_state: dict[str, int] = {}
        self.finalized = (self.height, self.state)
        self.has_high_fees = self.rejects = self.is_stalled = False
        # The answer to a request of such a kind waits for the event.
        self.stalls: dict[int, asyncio.Event] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers = {
            ECHO: lambda request: field(1, request.string(1)),
            INFO: self.on_info,
            CHECK: self.on_check,
            PREPARE: self.on_prepare,
            PROCESS: self.on_process,
            FINALIZE: self.on_finalize,
            COMMIT: self.on_commit,
        }
        with suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            while not writer.is_closing():
                [(kind, [body])] = Message(await read_frame(reader)).strings.items()
                answer = handlers[kind](Message(body)) if kind in handlers else b""
                if kind in self.stalls:
                    self.is_stalled = True
                    self.history.add(Stalled(self.node, kind))
                    await self.stalls[kind].wait()
                    self.is_stalled = False
                writer.write(frame(field(kind + 1, answer)))
        writer.close()

    def reset_check_state(self) -> None:
        self.check_state = dict(self.state)

    def on_info(self, _: Message) -> bytes:
        return field(4, self.height) + field(5, app_hash(self.state)) if self.height else b""

    def on_check(self, request: Message) -> bytes:
        tx = request.string(1)
        is_welcome = str(self.node) in parse(tx).words.get("only", "0123")
        code = use_sequence(self.check_state, tx) if is_welcome else REFUSED_HERE
        self.history.add(Checked(self.node, tx, code, request.numbers[2] == 1))
        return field(1, code) + field(5, parse(tx).gas)

    def on_prepare(self, request: Message) -> bytes:
        limit, offered, height = request.numbers[1], request.strings[2], request.numbers[5]
        answer = self.additions(height, limit)
        room = limit - block_bytes(answer)
        chosen = [tx for tx in offered if not is_added(tx)]
        if self.has_high_fees:
            chosen = [tx for tx in chosen if "cheap" not in parse(tx).words]
        if self.plan.reorders:
            chosen.sort(key=lambda tx: parse(tx).signer, reverse=True)
        for tx in chosen:
            room -= block_bytes([tx])
            if room >= 0:
                answer.append(tx.replace(b" draft", b" final"))
        origin = (request.string(6) + request.string(8)[:4]).hex()
        self.history.add(Prepared(self.node, height, limit, offered, answer, origin))
        return b"".join(field(1, tx) for tx in answer)

    def additions(self, height: int, limit: int) -> list[bytes]:
        """They are equal at all nodes, as a chain without a genesis file demands."""
        if not self.state.get(WORK):
            return [b"#prices %d" % height] if self.plan.adds else []
        room = min(limit, self.plan.payload_bytes_max)
        count = min(self.plan.payload_txs, room // 16)
        txs = [b"#%d.%d|" % (height, place) for place in range(count)]
        if self.plan.payload_txs > 10_000:
            return txs
        txs = [tx.ljust(room // count - 5, b".") for tx in txs]
        while block_bytes([*txs[:-1], txs[-1] + b"."]) <= room:
            txs[-1] += b"."
        return txs

    def on_process(self, request: Message) -> bytes:
        height, txs = request.numbers[5], request.strings[1]
        self.history.add(Processed(self.node, height, txs, not self.rejects))
        return field(1, 2 if self.rejects else 1)

    def on_finalize(self, request: Message) -> bytes:
        height, txs = request.numbers[5], request.strings[1]
        state = self.state | {WORK: max(self.state.get(WORK, 0) - 1, 0)}
        codes = [0 if is_added(tx) else execute(state, tx) for tx in txs]
        self.finalized = (height, state)
        self.history.add(Finalized(self.node, height, txs, codes))
        empty = field(2, b"")
        results = (
            empty if is_added(tx) else field(2, field(1, code) + field(2, receipt(tx)))
            for tx, code in zip(txs, codes, strict=True)
        )
        return b"".join(results) + field(5, app_hash(state))

    def on_commit(self, _: Message) -> bytes:
        self.height, self.state = self.finalized
        self.reset_check_state()
        self.history.add(Committed(self.node, self.height))
        return b""


def use_sequence(state: dict[str, int], tx: bytes) -> int:
    payment = parse(tx)
    expected = state.get(payment.signer, 0)
    if payment.sequence != expected and "gift" not in payment.words:
        return WRONG_SEQUENCE
    state[payment.signer] = expected + 1
    return 0


def execute(state: dict[str, int], tx: bytes) -> int:
    if code := use_sequence(state, tx):
        return code
    state[WORK] += int(parse(tx).words.get("work", 0))
    return FAILED if "fails" in parse(tx).words else 0


def app_hash(state: dict[str, int]) -> bytes:
    return hashlib.sha256(repr(sorted(state.items())).encode()).digest()
