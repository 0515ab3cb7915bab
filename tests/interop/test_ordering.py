"""The consumer of the manual and two mirrors follow a cluster through `twostep chaos`.

CHAOS_FOR says for how long, such as 10m.
"""

import json
import os
import random
import sqlite3
import subprocess
import sys
import time
import unittest

import pages
from support import Cluster, eventually, free_port, get


def answer(port, path):
    status, text = get(port, path)
    return json.loads(text) if status == 200 else {}


class Followers(unittest.TestCase):
    def test_each_operation_comes_once_although_all_are_killed(self):
        (block,) = [one for one in pages.blocks("docs/ordering.md", "python") if one.heading == "A consumer in Python"]
        self.assertLessEqual(len(block.text.splitlines()), 30)
        # Its own nodes stay down. It holds the folders and ends the processes.
        with Cluster() as host:
            (host.path / "consumer.py").write_text(block.text)
            lasting = os.environ.get("CHAOS_FOR", "40s")
            host.start("chaos", f"env TMPDIR={host.path}/chaos twostep chaos --for {lasting} --json")
            chaos = host.processes["chaos"]
            self.addCleanup(chaos.wait)
            eventually("chaos begins", lambda: "READY" in host.log("chaos") or "round" in host.log("chaos"))
            (folder,) = host.path.glob("chaos/*/client-0")
            subprocess.run(["cp", "-r", folder, host.path / "client"], check=True)
            ports = [free_port(), free_port()]
            commands = {
                "gateway": f"twostep gateway --cluster ../client --http 127.0.0.1:{host.http_port}",
                "consumer": f"{sys.executable} ../consumer.py {host.url} copy.db",
            }
            for port in ports:
                commands[f"mirror-{port}"] = f"twostep mirror --cluster ../client --dir . --ops 127.0.0.1:{port}"
            for name, command in commands.items():
                host.start(name, command, supervised=name == "gateway")
            with open(host.path / "reference", "w") as reference:
                follow = "twostep client follow --from 1 --json --timeout 60s --cluster client"
                host.processes["reference"] = subprocess.Popen(follow.split(), cwd=host.path, stdout=reference)
            (host.path / "reference.log").touch()

            draw, kills = random.Random(1), 0
            until = time.monotonic() + 0.9 * int(lasting[:-1]) * {"s": 1, "m": 60}[lasting[-1]]
            while time.monotonic() < until and chaos.poll() is None:
                time.sleep(draw.uniform(0, 4))
                name = draw.choice(list(commands))
                self.assertTrue(name == "gateway" or host.processes[name].poll() is None, host.log(name)[-2000:])
                host.stop(name)
                host.start(name, commands[name], supervised=name == "gateway")
                kills += 1
            self.assertEqual(chaos.wait(), 0)

            self.assertIsNone(host.processes["reference"].poll())
            expected = [json.loads(line) for line in (host.path / "reference").read_text().splitlines()]
            expected = [(one["decree"], one["index"], bytes.fromhex(one["operation"])) for one in expected]
            copy = sqlite3.connect(host.path / "consumer/copy.db")
            rows = copy.execute("select * from operations order by rowid").fetchall()
            copy.close()
            common = min(len(rows), len(expected))
            self.assertTrue(rows[:common] == expected[:common] and common > 0.9 * len(expected) > 0, (len(rows), len(expected)))
            places = [row[:2] for row in rows]
            self.assertTrue(places == sorted(set(places)))

            statuses = [answer(port, "/status") for port in ports]
            digests = [answer(port, "/digest") for port in ports]
            print(f"{kills} kills, {len(rows)} of {len(expected)} operations; {statuses} {digests}")
            print(host.log("chaos").splitlines()[-1])
            for status in statuses:
                self.assertGreater(status["checked"], 0.9 * expected[-1][0])
            if digests[0]["decree"] == digests[1]["decree"]:
                self.assertEqual(digests[0], digests[1])
