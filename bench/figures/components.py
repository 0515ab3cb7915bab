"""A choice of criterion's benchmarks, from `bench/benches`."""

import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

from tables import Rows

# By program: criterion's name of each benchmark, and its row.
CHOICE = {
    "authenticator": {
        "authenticator/six tags": "make the MACs of a bundle for six nodes",
        "authenticator/check one tag": "check one MAC",
        "authenticator/sign": "sign a bundle",
        "authenticator/check one signature": "check one signature",
    },
    "queue": {
        "queue/there and back between two threads": "queue: one item to another thread and back",
        "queue/256 there and back between two threads": "queue: 256 items to another thread and back",
    },
    "packet": {
        "packet/seal 1 small message": "seal a packet with one vote",
        "packet/seal 32 small messages": "seal a packet with 32 votes",
        "packet/open 32 small messages": "open a packet with 32 votes",
    },
    "wire": {
        "wire/encode Accepted": "encode a vote",
        "wire/decode Accepted": "decode a vote",
    },
    "journal": {
        "journal/appender/16 records of 4000 bytes": "journal: write and sync 16 records of 4,000 bytes",
        "journal/bare write and sync/16 records of 4000 bytes": "a bare write and sync of as many bytes",
    },
    "step": {
        "whole cluster, one decree/fab, 1 requests of 64 B": "all six nodes of `fab`, without links and disks: a decree with one call",
        "whole cluster, one decree/fab, 32 requests of 64 B": "the same with 32 calls",
    },
}
SHORT = "--bench --noplot --warm-up-time 0.1 --measurement-time 0.4 --sample-size 20 --nresamples 1001"


def programs() -> dict[str, str]:
    """Cargo puts a hash into the file name of a benchmark, so `bench/measure` keeps cargo's messages."""
    messages = map(json.loads, Path(os.environ["ARTIFACTS"]).read_text().splitlines())
    return {one["target"]["name"]: one["executable"] for one in messages if one.get("executable")}


def medians_ns(program: str, names: list[str]) -> dict[str, float]:
    # Rust's patterns are written without escapes for spaces.
    only = "|".join(re.escape(name).replace("\\ ", " ") for name in names)
    with tempfile.TemporaryDirectory() as home:
        environment = os.environ | {"CRITERION_HOME": home}
        subprocess.run([program, *SHORT.split(), f"^({only})$"], env=environment, stdout=subprocess.DEVNULL, check=True, timeout=600)
        return {
            json.loads(found.read_text())["full_id"]: json.loads(found.with_name("estimates.json").read_text())["median"]["point_estimate"]
            for found in Path(home).glob("**/new/benchmark.json")
        }


def figures() -> Rows:
    built = programs()
    rows: Rows = {}
    for program, labels in CHOICE.items():
        medians = medians_ns(built[program], list(labels))
        rows |= {label: {"ns": medians[name]} for name, label in labels.items()}
    return rows
