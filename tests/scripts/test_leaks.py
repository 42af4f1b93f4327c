"""Tests which sockets lib/leaks.py counts as open files of a process."""

import os
import socket
import tempfile
import unittest
from pathlib import Path

from lib.leaks import sample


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
