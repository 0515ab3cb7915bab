"""A script gets the same exit statuses and the same output from today's program as from each release since 0.2.0.

Both programs run `SCRIPT` on a cluster of their own. Today's JSON may have more fields.
"""

import json
import os
import re
import shutil
import subprocess
import unittest
from pathlib import Path

from support import PATIENCE_S, Cluster, eventually, get, listens, released

# Each line is the status, how to compare the output, and the command. `=` compares the text, `#` the text
# without its numbers and ids, `{` the fields of JSON with their types, and `-` nothing.
SCRIPT = r"""
0 = twostep client put a 1
0 = printf blue | twostep client put app/colour
0 = twostep client put app/empty ''
0 = twostep client put app/colour red --if-value blue
65 = twostep client put app/colour green --if-value blue
0 = twostep client put app/owner ann --if-absent --ttl 1h30m
65 = twostep client put app/owner bob --if-absent
0 = twostep client get app/colour
0 = twostep client get app/empty --fresh
0 = twostep client get app/ --prefix
0 { twostep client get app/colour --json
0 { twostep client get app/ --prefix --json
1 = twostep client get nothing
0 = twostep client incr a
65 = twostep client incr app/colour
0 = twostep client del a
0 = twostep client del app/ --prefix
2 = twostep client get a --unknown
2 = twostep client get a --timeout soon
2 = twostep nothing
78 = twostep client get a --cluster nowhere
0 = twostep lock job -- echo mine
7 = twostep lock job -- sh -c 'exit 7'
127 = twostep lock job -- ./nothing
69 = twostep lock job -- twostep lock job --wait 200ms -- echo second
1 = twostep elect chief --show
0 = twostep elect chief --value ann -- twostep elect chief --show
0 = twostep barrier gate 1
0 { twostep client put w 1 && { timeout 2 twostep watch w --json || true; }
0 { timeout 2 twostep client follow --from oldest --json | head -n 1
0 { curl -sf -H 'Idempotency-Key: k' -d tea $GATEWAY/order
0 = curl -s -o /dev/null -w '%{http_code}' -H 'Idempotency-Key: k' -d coffee $GATEWAY/order
0 { curl -s "$GATEWAY/order?from=what"
0 = curl -s -o /dev/null -w '%{http_code}' "$GATEWAY/order?from=00000000-1.0"
0 { curl -sNm 2 "$GATEWAY/order?from=oldest" | head -n 1
0 - twostep client follow --proof proof
0 { twostep check proof --json --id $(twostep cluster show | sed -n 's/^cluster //p')
1 - twostep check nothing
0 # twostep cluster show > shown && grep -v '^anchor ' shown
0 { twostep cluster show --json
0 # twostep cluster clients list --cluster admin-0 | wc -l
0 { twostep cluster clients list --json --cluster admin-0
0 # twostep cluster snapshot --cluster admin-0 | tee decree
0 # twostep backup saved --dir node-0 --decree $(cat decree) | grep -c .
0 - twostep backup saved
1 - twostep backup nothing
0 - twostep restore saved --dir restored
0 # twostep keygen new --cluster client-0/cluster.toml
1 - twostep cluster set window=1 --yes --cluster admin-0
0 { twostep status --json --dir .
0 { twostep doctor --json --dir node-0 || true
1 - twostep node --config node-0/config.toml
0 { curl -sf $MIRROR/status
0 # curl -sf $MIRROR/digest
0 = for path in healthz readyz metrics nothing; do curl -s -o /dev/null -w '%{http_code} ' $MIRROR/$path; done
0 = twostep client get w --mirror $MIRROR
0 - mkdir p q r && twostep passive --store p --store q --store r init
0 = twostep passive --store p --store q --store r append one
0 { twostep passive --store p --store q --store r tail --json
"""
SINCE_THIRD_RELEASE = r"""
0 # printf 'one\ntwo\n' | twostep client append
0 { echo one | twostep client append --key batch --json
65 = echo two | twostep client append --key batch
2 = twostep client put empty
0 { curl -sf -d '{"operation_base64":"dGVh"}' $GATEWAY/order/batch
0 { curl -sf "$GATEWAY/order?from=oldest&until=newest&progress=1"
0 = curl -sf "$GATEWAY/order?from=oldest&limit=2" | wc -l
0 = for path in healthz readyz metrics openapi.json order/nothing; do curl -s -o /dev/null -w '%{http_code} ' $GATEWAY/$path; done
0 { twostep check proof --json --list --id $(twostep cluster show | sed -n 's/^anchor //p')
0 # twostep backup later --previous saved --dir node-0 --decree $(twostep cluster snapshot --cluster admin-0)
0 = twostep restore later --upgrade --dir upgraded > /dev/null && grep -o '^restored_[a-z]*' upgraded/client-0/cluster.toml
"""
# A producer may spread its lines over decrees, and prints one range for each. So the first command adds them up.
SINCE_FOURTH_RELEASE = r"""
0 = seq 2 | twostep client append --producer import | awk 'NF == 3 { sum += $1 } END { print sum; exit sum != 2 }'
0 { seq 3 | twostep client append --producer import --resume --json
0 = seq 3 | twostep client append --producer import --resume
65 = seq 1 | twostep client append --producer import --resume
65 = printf 'one\rtwo' | twostep client append
0 { curl -sf $GATEWAY/order/producers
0 { curl -sf $GATEWAY/order/producers/import
0 { curl -s -d tea "$GATEWAY/order/producers/import/append?generation=$(printf %032d 0)&sequence=3"
0 = curl -s -o /dev/null -w '%{http_code}' $GATEWAY/order/producers/nobody
0 { curl -sf "$GATEWAY/order/page?from=oldest&until=newest&details=1" | tr -d '\n'
0 { curl -sf $GATEWAY/order/end
0 # twostep consumers set index oldest
0 - twostep consumers set index newest --digest abc
65 = twostep consumers set index oldest
0 { twostep consumers --json
0 { curl -sf $GATEWAY/order/consumers
0 = twostep consumers delete index
65 = twostep consumers delete nobody
0 # twostep cluster set retention=30d consumer_hold=1GiB --yes --cluster admin-0
2 = twostep cluster set retention=7 --yes --cluster admin-0
0 { twostep cluster show --json --cluster admin-0
0 = twostep cluster show | grep -o 'retention = .*'
0 - twostep safe-to-stop --dir node-3 --wait 50s
0 - twostep status --quorum --dir .
0 - for k in 0 1; do twostep backup survivor-$k --dir node-$k || exit; done
0 - twostep restore survivor-0 survivor-1 --dir salvaged
0 - cp -r client-0 joined && twostep join joined --cluster salvaged/client-0/cluster.toml
1 - rm survivor-0/tail && twostep backup survivor-0
0 = twostep testnet --order --dir ordering > /dev/null && grep '^state_machine' ordering/node-0/config.toml
"""
WITHOUT_NODES = r"""
69 = twostep client put a 1 --timeout 1s
69 = twostep client get a --timeout 1s
1 - twostep status --dir .
"""


def typed_fields(value, prefix=""):
    if prefix.endswith((".refusals", ".refused_by_peers")):
        # They list only the reasons that have occurred, which differ from run to run.
        return {(prefix, type(value).__name__)}
    if isinstance(value, list):
        return {one for item in value for one in typed_fields(item, f"{prefix}[]")}
    if isinstance(value, dict):
        return {one for name, item in value.items() for one in typed_fields(item, f"{prefix}.{name}")}
    return set() if value is None else {(prefix, type(value).__name__.replace("float", "int"))}


def shape(how, output):
    if how == "{":
        return typed_fields([json.loads(line) for line in output.splitlines()])
    return {"=": output, "#": re.sub(r"\b[0-9a-f]*\d[0-9a-f]*\b", "N", output), "-": ""}[how]


def transcript(program, release, script):
    """For each line: the status that it names, the real one, and the shape of the output."""
    with Cluster(program=released(release)) as cluster:
        port = cluster.redis_port
        for node in range(4):
            cluster.start(f"node-{node}", f"{program} node --config config.toml")
        cluster.wait_ready()
        cluster.start("gateway", f"{program} gateway --cluster ../client-0 --http 127.0.0.1:{cluster.http_port}")
        cluster.start("mirror", f"{program} mirror --cluster ../client-0 --dir . --ops 127.0.0.1:{port}")
        eventually("both serve", lambda: listens(cluster.http_port) and get(port, "/readyz")[0] == 200)
        variables = {"TWOSTEP_CLUSTER": "client-0", "GATEWAY": cluster.url, "MIRROR": f"127.0.0.1:{port}"}
        variables["PATH"] = f"{Path(program).parent}:{os.environ['PATH']}"

        def run(line):
            status, how, command = line.split(" ", 2)
            how_run = {"cwd": cluster.path, "env": os.environ | variables, "timeout": PATIENCE_S}
            done = subprocess.run(["bash", "-c", command], input="", capture_output=True, text=True, **how_run)
            return int(status), done.returncode, shape(how, done.stdout), done.stderr

        results = {line: run(line) for line in script.strip().splitlines()}
        for node in range(4):
            cluster.stop(f"node-{node}")
        return results | {line: run(line) for line in WITHOUT_NODES.strip().splitlines()}


class Scripts(unittest.TestCase):
    def test_second_release(self):
        self.compare("0.2.0", SCRIPT)

    def test_third_release(self):
        self.compare("0.3.0", SCRIPT.rstrip() + SINCE_THIRD_RELEASE)

    def test_fourth_release(self):
        self.compare("0.4.0", SCRIPT.rstrip() + SINCE_THIRD_RELEASE.rstrip() + SINCE_FOURTH_RELEASE)

    def compare(self, release, script):
        old, new = (transcript(program, release, script) for program in (released(release), shutil.which("twostep")))
        for line, (wanted, old_status, old_output, _) in old.items():
            with self.subTest(line):
                _, status, output, errors = new[line]
                self.assertEqual((old_status, status), (wanted, wanted), errors)
                self.assertNotEqual(old_output, set(), "no JSON")
                self.assertEqual(output & old_output if isinstance(output, set) else output, old_output)
