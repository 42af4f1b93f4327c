"""scripts/checks/work must tell a real slowdown from noise. A stand-in prints prepared measurements."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


class Figures(unittest.TestCase):
    def stand_in(self, name: str, outputs: list[str]) -> Path:
        """Returns the folder of a program that prints the next of `outputs` in each run, and fails after the last."""
        program = Path(self.enterContext(tempfile.TemporaryDirectory()), name)
        for number, output in enumerate(outputs):
            program.with_suffix(f".{number}").write_text(output)
        program.write_text('#!/bin/sh\nset -- "$0".*\ncat "$1" && rm "$1"\n')
        program.chmod(0o755)
        return program.parent

    def exit_code(self, command: list[str | Path], **variables: str) -> int:
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
        self.assertNotIn("Traceback", done.stderr)
        return done.returncode

    def test_work_fails_for_a_case_that_always_misses_and_for_an_early_end(self) -> None:
        head = "MISS    5.9 s  while true do  end\n"
        case = "        100         20    4.10        20  Many: get @string\n"
        ok, miss, uncounted = (f"{head}{label:5}{case}{count} misses\n" for label, count in (("ok", 1), ("MISS", 2), ("ok", 2)))
        early = ok.removesuffix("1 misses\n")
        for outputs, code in ([ok], 0), ([miss, miss, ok], 0), ([miss, miss, miss, ok], 1), ([early], 1), ([uncounted], 1):
            folder = self.stand_in("ringfort-measure", outputs)
            self.assertEqual(self.exit_code([SCRIPTS / "checks/work"], RINGFORT_BIN=str(folder)), code)
