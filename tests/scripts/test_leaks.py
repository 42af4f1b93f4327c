"""Tests which sockets lib/leaks.py counts as open files of a process, and how it reports a leak."""

import contextlib
import io
import os
import socket
import tempfile
import unittest
from pathlib import Path

from lib.leaks import find_leaks, sample


class OpenFiles(unittest.TestCase):
    def test_an_accepted_connection_counts_once_its_opener_has_left(self) -> None:
        with tempfile.TemporaryDirectory() as folder, socket.create_server(("127.0.0.1", 0)) as listener:

            def open_files() -> float:
                return sample(os.getpid(), Path(folder))["open files"]

            before = open_files()
            with socket.create_connection(listener.getsockname()) as opener, listener.accept()[0] as accepted:
                self.assertEqual(open_files(), before + 1, "only the opener's end counts")
                opener.close()
                self.assertEqual(accepted.recv(1), b"")
                self.assertEqual(open_files(), before + 1, "the end that is left over counts")
            self.assertEqual(open_files(), before)

    def test_a_leak_is_reported_with_the_kind_of_its_files(self) -> None:
        with tempfile.TemporaryDirectory() as folder, socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
            periods = []
            for _ in range(5):
                use = sample(os.getpid(), Path(folder))
                periods.append({("n1", what): value for what, value in use.items() if what.startswith("open files")})
                stack.enter_context(socket.create_connection(listener.getsockname()))
            with contextlib.redirect_stdout(io.StringIO()) as output:
                self.assertEqual(find_leaks([periods[0], periods[3]]), [])
                self.assertEqual(find_leaks([periods[0], periods[4]]), ["open files of n1"])
            self.assertRegex(output.getvalue(), rf"open files: to port {listener.getsockname()[1]} +0.0 +4.0")
            self.assertNotIn("on port", output.getvalue(), "the listener has not changed")

    def test_a_period_without_samples_does_not_pass(self) -> None:
        with self.assertRaisesRegex(SystemExit, "no samples"):
            find_leaks([{("n1", "open files"): 40}, {}])
