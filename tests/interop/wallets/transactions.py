"""A wallet's transaction is `SIGNER SEQUENCE WORD…|PADDING`. An application's begins with `#`.

| word     | effect                                                                |
|----------|-----------------------------------------------------------------------|
| cheap    | PrepareProposal omits it while fees are high                          |
| draft    | PrepareProposal replaces this word with `final`                       |
| fails    | FinalizeBlock uses up the sequence, and gives a non-zero code         |
| free     | It wants no gas. Other transactions want 1                            |
| gift     | Its sequence is ignored, so only the nodes prevent a second execution |
| only=013 | CheckTx accepts it only at these nodes                                |
| work=3   | The applications fill the next three blocks with their payload        |
"""

import zlib
from dataclasses import dataclass
from functools import cache


@dataclass(frozen=True)
class Payment:
    signer: str
    sequence: int
    words: dict[str, str]

    @property
    def name(self) -> str:
        """A rewritten transaction keeps its name."""
        return f"{self.signer} {self.sequence}"

    @property
    def gas(self) -> int:
        return int("free" not in self.words)


def payment(signer: str, sequence: int, words: str = "", padding: int = 0) -> bytes:
    return f"{signer} {sequence} {words}|".encode() + b"." * padding


@cache
def parse(tx: bytes) -> Payment:
    signer, sequence, *words = label(tx).split()
    return Payment(signer, int(sequence), dict(word.partition("=")[::2] for word in words))


def is_added(tx: bytes) -> bool:
    return tx.startswith(b"#")


def label(tx: bytes) -> str:
    return tx[:80].partition(b"|")[0].decode(errors="replace").strip()


def receipt(tx: bytes) -> bytes:
    """The data of its result."""
    return zlib.crc32(tx).to_bytes(4, "big")
