"""Passive agents on three S3 servers. Run as a program, this file is one of them."""

import sys
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from support import Cluster, eventually, free_port, listens


class Passive(unittest.TestCase):
    def test_four_leaders_append_while_one_of_three_stores_is_killed(self):
        with Cluster() as processes, ThreadPoolExecutor(4) as pool:
            command = "env AWS_ALLOW_HTTP=true ONE_AWS_ACCESS_KEY_ID=a ONE_AWS_SECRET_ACCESS_KEY=b twostep passive"
            for store in "a", "b", "c":
                port = free_port()
                processes.start(store, f"python {__file__} {port}")
                eventually("it listens", lambda: listens(port))
                urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/bucket", method="PUT")).close()
                command += f" --store s3://bucket/prefix?endpoint=http://127.0.0.1:{port}&env=ONE_"
            passive = lambda words: processes.run(f"{command} {words}")

            def append(entry):
                if entry == 12:
                    processes.stop("a")
                return int(passive(f"append {entry}")), entry

            passive("init")
            told = sorted(pool.map(append, range(24)))
            self.assertEqual(passive("tail -n 100"), "".join(f"{number} {entry}\n" for number, entry in told))
            self.assertEqual(passive("lock job -- printenv FENCING_NUMBER"), "1\n")
            processes.stop("b")
            self.assertRaisesRegex(AssertionError, "too few stores work", passive, "append late")


if __name__ == "__main__":
    import threading

    from moto.moto_server.werkzeug_app import create_backend_app
    from werkzeug.serving import run_simple

    s3, lock = create_backend_app("s3"), threading.Lock()

    def one_at_a_time(request, respond):
        """moto checks a condition and writes in two steps."""
        with lock:
            return list(s3(request, respond))

    run_simple("127.0.0.1", int(sys.argv[1]), one_at_a_time, threaded=True)
