"""The page of `twostep dev --order`. tests/processes/dev_server.rs tests its terminal and its directory."""

import json
import shutil
import subprocess
import tempfile
import time
import unittest

from support import HERE, eventually, free_port, get


class Page(unittest.TestCase):
    def setUp(self):
        self.dir, self.port = self.enterContext(tempfile.TemporaryDirectory()), free_port() + 1
        command = f"twostep dev --order --dir {self.dir} --port {self.port}"
        server = self.enterContext(subprocess.Popen(command.split(), stdout=subprocess.DEVNULL))
        self.addCleanup(server.terminate)
        eventually("it serves its page", lambda: get(self.port - 1, "/")[0] == 200)

    def view(self):
        return json.loads(get(self.port - 1, "/view")[1])

    def test_in_a_browser(self):
        urls = [f"http://127.0.0.1:{port}" for port in (self.port - 1, self.port)]
        subprocess.run(["node", HERE / "order_page.js", shutil.which("chromium"), *urls], check=True, timeout=180)

    def test_it_lists_the_producers_of_other_clients(self):
        command = f"twostep client append --producer import --cluster {self.dir}/client-2"
        subprocess.run(command.split(), input=b"a\nb\n", check=True, capture_output=True, timeout=60)
        view = self.view()
        producers = [(view["clients"][one["client"]], one["name"], one["next"]) for one in view["producers"]]
        self.assertEqual(producers, [("client-2", "import", 2)])

    def test_an_open_page_orders_nothing(self):
        def newest():
            return json.loads(get(self.port, "/order/page")[1])["newest_decree"]

        before = newest()
        for _ in range(10):
            self.assertEqual(self.view()["operations"], [])
            time.sleep(0.2)
        self.assertEqual(newest(), before)
