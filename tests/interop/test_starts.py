"""A start that does not fit the files of an ABCI application says so, and destroys nothing."""

import shutil
import subprocess
import unittest

from support import PATIENCE_S, ROOT, Cluster, eventually, free_port
from test_abci import AbciCluster

ABCI = "--state-machine abci --abci tcp://127.0.0.1:{}"
SLOTS = 64, 192


def refusal(cluster, command):
    done = subprocess.run(command.split(), cwd=cluster.path, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode, command
    return done.stderr


class Starts(unittest.TestCase):
    def test_the_databases_outlast_a_start_that_cannot_use_them(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.put(range(5))
            for down in [3], range(4):
                for node in down:
                    cluster.stop(f"node-{node}")
                for node in down:
                    self.fails_in_each_way(cluster, node)
                for node in down:
                    cluster.start_node(node)
                cluster.wait_ready()
                self.assertEqual(cluster.rpc("abci_query", data="k4")["response"]["value"], "NA==")
                cluster.wait_equal(range(4))

            cluster.stop("node-3")
            (cluster.path / "node-3/index.redb").write_bytes(b"damage" * 1000)
            cluster.start_node(3)
            eventually("a new index", lambda: "the node rebuilds it" in cluster.log("node-3"))
            cluster.wait_equal(range(4))

    def test_the_scrub_names_an_unreadable_database_and_its_advice_works(self):
        with AbciCluster("abci-store PORT") as cluster:
            cluster.put(range(5))
            library, link = cluster.path / "read_error.so", cluster.path / "unreadable"
            cluster.run(f"cc -shared -fPIC -o {library} {ROOT}/tests/processes/wrong_starts/read_error.c")
            node = f"twostep node --config config.toml --scrub-period-s 1 {ABCI.format(cluster.ports[3])}"
            node = f"env LD_PRELOAD={library} UNREADABLE={link} {node}"
            cluster.stop("node-3")
            cluster.start("node-3", node)
            cluster.wait_equal(range(4))
            for name in "index.redb", "blocks.redb":
                file = cluster.path / "node-3" / name
                link.symlink_to(file)
                eventually("the advice", lambda name=name: f"{name}: damaged: Input/output" in cluster.log("node-3"))
                cluster.stop("node-3")
                link.unlink()
                file.unlink()
                if name == "blocks.redb":
                    cluster.stop("app-3")
                    shutil.rmtree(cluster.path / "app-3")
                    cluster.start_application(3)
                cluster.start("node-3", node)
                cluster.wait_equal(range(4))

    def fails_in_each_way(self, cluster, node):
        start = f"twostep node --config node-{node}/config.toml"
        self.assertIn("ABCI application", refusal(cluster, start))
        start += " " + ABCI.format(cluster.ports[node])
        for name in "blocks.redb", "index.redb":
            file = cluster.path / f"node-{node}" / name
            sound = file.read_bytes()
            newer = bytearray(sound)
            for slot in SLOTS:
                newer[slot] = 9
            file.write_bytes(newer)
            self.assertRegex(refusal(cluster, start), f"{name}.*format version")
            self.assertEqual(file.read_bytes(), newer)
            file.write_bytes(sound)

            file.chmod(0)
            unprivileged = "setpriv --bounding-set -dac_override,-dac_read_search " if file.stat().st_uid == 0 else ""
            self.assertRegex(refusal(cluster, unprivileged + start), f"{name}.*Permission denied")
            file.chmod(0o600)

            library = cluster.path / "read_error.so"
            cluster.run(f"cc -shared -fPIC -o {library} {ROOT}/tests/processes/wrong_starts/read_error.c")
            said = refusal(cluster, f"env LD_PRELOAD={library} UNREADABLE={file} {start}")
            self.assertRegex(said, f"{name}.*Input/output error")
            self.assertEqual(file.read_bytes(), sound)

    def test_an_application_that_starts_by_mistake_leaves_no_files_in_the_way(self):
        with Cluster() as cluster:
            cluster.start_nodes()
            cluster.run("twostep client put a 1 --cluster client-0")
            cluster.run("twostep cluster snapshot --cluster admin-0")
            eventually("a snapshot", lambda: cluster.status(3)["status"]["snapshot"])
            mirror = f"twostep mirror --cluster client-0 --dir mirror --abci tcp://127.0.0.1:{free_port()}"
            self.assertIn("the cluster runs the key-value store", refusal(cluster, mirror))
            gateway = f"twostep gateway --cluster client-0 --http 127.0.0.1:{free_port()} --empty-blocks 1s"
            self.assertIn("this needs an ABCI application", refusal(cluster, gateway))
            for node in range(4):
                cluster.stop(f"node-{node}")
            (cluster.path / "node-3/state-machine.toml").unlink()
            said = refusal(cluster, "twostep node --config node-3/config.toml " + ABCI.format(free_port()))
            self.assertIn("this program cannot read it", said)
            self.assertEqual(list(cluster.path.glob("*/*.redb")), [])
            cluster.start_nodes()
