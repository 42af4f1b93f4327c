"""The driver of the release check, in a repository of its own with steps that take no time."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


class ReleaseCheck(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.top = self.folder / "top"
        shutil.copytree(SCRIPTS, self.top / "scripts", ignore=shutil.ignore_patterns("checks"))
        (self.top / "scripts/checks").mkdir()
        for command in "init -q", "add .", "-c user.name=test -c user.email=test -c commit.gpgsign=false commit -qm test":
            subprocess.run(["git", *command.split()], cwd=self.top, check=True)

    def add_step(self, name: str, body: str = "", words: str = "") -> None:
        file = self.top / "scripts/checks" / name
        file.write_text(f"#!/bin/sh\n# A step.\n# release-check: {words}\necho {name} >>../ran\n{body}\n")
        file.chmod(0o755)

    def check(self, *arguments: str, **variables: str) -> tuple[int, list[str]]:
        """The exit code, and the steps that ran."""
        (self.folder / "ran").write_text("")
        variables = os.environ | variables | {"XDG_CACHE_HOME": str(self.folder / "cache")}
        done = subprocess.run([self.top / "scripts/release-check", *arguments], env=variables, capture_output=True, check=False)
        self.assertNotIn(b"Traceback", done.stderr)
        return done.returncode, sorted((self.folder / "ran").read_text().split())

    def test_resumes_after_a_failure_and_an_interruption(self) -> None:
        self.add_step("first", "test -e ../mended")
        self.add_step("second")
        self.add_step("third", "test -e ../mended || { kill $PPID; exec sleep 60; }")
        self.assertEqual(self.check(), (1, ["first", "second", "third"]))
        (self.folder / "mended").touch()
        self.assertEqual(self.check("--status"), (1, []))
        self.assertEqual(self.check(), (0, ["first", "third"]))
        self.assertEqual(self.check("--again", "second"), (0, ["second"]))

    def test_a_pass_does_not_count_for_other_files_variables_or_binaries(self) -> None:
        self.add_step("step", "echo ${SAMPLE_SEEDS:-100}")
        self.assertEqual(self.check(SAMPLE_SEEDS="1"), (0, ["step"]))
        self.assertEqual(self.check(), (0, ["step"]))
        self.assertEqual(self.check(UNRELATED="1"), (0, []))
        (self.top / "new").touch()
        self.assertEqual(self.check(), (0, ["step"]))
        for content in "old", "new":
            (self.folder / "ringfort").write_text(content)
            self.assertEqual(self.check(RINGFORT_BIN=str(self.folder)), (0, ["step"]))

    def test_keeps_no_verdict_if_the_tree_changes_during_the_step(self) -> None:
        self.add_step("step", "touch new")
        self.assertEqual(self.check(), (1, ["step"]))
        (self.top / "new").unlink()
        self.assertEqual(self.check("--status"), (1, []))

    def test_only_a_step_with_speed_goals_can_miss_one(self) -> None:
        self.add_step("slow", "exit 3", "speed-goals")
        self.add_step("broken", "exit 1", "speed-goals")
        self.add_step("other", "exit 3")
        self.assertEqual([self.check(*names)[0] for names in (["slow"], ["slow", "broken"], ["other"])], [3, 1, 1])

    def test_a_missing_tool_fails_only_its_step(self) -> None:
        self.add_step("first", words="redis-8")
        self.add_step("second")
        self.assertEqual(self.check(REDIS_8_BIN=str(self.folder)), (1, ["second"]))

    def test_concurrent_steps_meet(self) -> None:
        os.mkfifo(self.folder / "pipe")
        self.add_step("reader", "timeout 60 cat ../pipe", "concurrent")
        self.add_step("writer", "timeout 60 tee ../pipe", "concurrent")
        self.assertEqual(self.check(), (0, ["reader", "writer"]))
