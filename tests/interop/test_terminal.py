"""Guarded commands at a terminal and under nohup, and keys in a Secret."""

import os
import pty
import select
import shutil
import signal
import subprocess
import time
import unittest

from support import PATIENCE_S, Cluster, eventually


class Commands(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster())
        self.cluster.start_nodes()
        self.lock = f"twostep lock job --cluster {self.cluster.path}/client-0"

    def read_until(self, terminal, words):
        seen = b""
        while words not in seen:
            self.assertTrue(select.select([terminal], [], [], PATIENCE_S)[0], seen)
            seen += os.read(terminal, 1000)

    def test_a_command_reads_the_terminal_and_ctrl_c_ends_the_script(self):
        job = "echo ask$((1)); read answer; echo got $answer; read answer"
        shell, terminal = pty.fork()
        if shell == 0:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            os.execvp("bash", ["bash", "-c", f"{self.lock} -- sh -c '{job}'; exit 0"])
        self.addCleanup(os.close, terminal)
        self.read_until(terminal, b"ask1")
        os.write(terminal, b"yes\n")
        self.read_until(terminal, b"got yes")
        os.write(terminal, b"\x03")
        status = eventually("the script ends", lambda: os.waitpid(shell, os.WNOHANG)[1])
        self.assertEqual(os.waitstatus_to_exitcode(status), -signal.SIGINT)
        self.cluster.run(f"{self.lock} --wait 0 -- true")

    def test_nohup_keeps_holder_and_command(self):
        job = ["sh", "-c", "echo runs; read _; kill -HUP $$; echo survived"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(["nohup", *self.lock.split(), "--", *job], **pipes) as holder:
            holder.stdout.readline()
            holder.send_signal(signal.SIGHUP)
            time.sleep(0.2)
            self.assertEqual(holder.communicate(b"\n", PATIENCE_S)[0], b"survived\n")

    @unittest.skipUnless(os.geteuid() == 0, "it needs files of another owner")
    def test_a_user_reads_keys_as_a_member_of_their_group(self):
        self.cluster.path.chmod(0o755)
        program, secret = shutil.copy(shutil.which("twostep"), self.cluster.path), self.cluster.path / "client-0"
        secret.chmod(0o755)
        for file in secret.iterdir():
            os.chown(file, 0, 27100)
            file.chmod(0o440)
        put = f"setpriv --reuid 27100 --regid 27100 --clear-groups {program} client put a b --cluster {secret}"
        self.cluster.run(put)
        (secret / "identity").chmod(0o444)
        self.assertRaisesRegex(AssertionError, "defaultMode 0440", self.cluster.run, put)
