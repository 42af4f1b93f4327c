"""The driver of the release check, in a repository of its own with steps that take no time."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib.steps import read_rows

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


class ReleaseCheck(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.top = self.folder / "top"
        shutil.copytree(SCRIPTS, self.top / "scripts", ignore=shutil.ignore_patterns("checks"))
        (self.top / "scripts/checks").mkdir()
        for command in "init -q", "add .", "-c user.name=test -c user.email=test -c commit.gpgsign=false commit -qm test":
            subprocess.run(["git", *command.split()], cwd=self.top, check=True)

    def add_step(self, name: str, body: str = "", keys: str = "") -> None:
        """Adds a step, or with the name STEP/ROW a row."""
        with (self.top / "scripts/checks/steps.toml").open("a") as file:
            run = json.dumps(f"echo {name} >>../ran\n{body}")
            print(f"[{name.replace('/', '.rows.')}]", 'about = "A step."', f"run = {run}", keys, sep="\n", file=file)

    def check(self, *arguments: str, **variables: str) -> tuple[int, list[str]]:
        """The exit code, and the steps that ran."""
        (self.folder / "ran").write_text("")
        inherited = {name: value for name, value in os.environ.items() if name not in ("SEED", "BUDGET_PERCENT", "LUA_TESTS")}
        variables = inherited | variables | {"XDG_CACHE_HOME": str(self.folder / "cache")}
        done = subprocess.run([self.top / "scripts/release-check", *arguments], env=variables, capture_output=True, check=False)
        self.assertNotIn(b"Traceback", done.stderr)
        self.output = done.stdout.decode()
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

    def test_rows_resume_and_are_selected_singly(self) -> None:
        self.add_step("step/one")
        self.add_step("step/one-more", "false; true")
        self.add_step("step/two")
        self.assertEqual(self.check("one"), (1, ["step/one", "step/one-more"]))
        self.assertEqual(self.check("step"), (1, ["step/one-more", "step/two"]))
        self.assertEqual(self.check("--again", "step/one"), (0, ["step/one"]))
        self.assertEqual(self.check("on"), (2, []))

    def test_only_figures_fail_with_code_3(self) -> None:
        self.add_step("figures/slow", "exit 1")
        self.add_step("other", "exit 3")
        self.assertEqual([self.check(*names)[0] for names in (["slow"], ["other"], [])], [3, 1, 1])

    def test_a_row_without_its_input_is_listed_and_runs_once_it_has_it(self) -> None:
        self.add_step("first", keys='needs = ["lua-suite"]')
        self.add_step("second", keys='programs = ["no-such-program"]')
        self.add_step("third")
        self.assertEqual(self.check(), (0, ["third"]))
        self.assertRegex(self.output, "correctness +1 of 3 passed\n.*\nnot run +first, second\n")
        self.assertEqual(self.check(LUA_TESTS="somewhere"), (0, ["first"]))

    def test_a_random_row_repeats_until_it_fails_or_its_time_is_over(self) -> None:
        self.add_step("step", "sh -c 'test $SEED != 7'; true", "minutes = 5")
        self.assertEqual(self.check(SEED="5"), (1, ["step"] * 3))
        self.check("--status", SEED="5")
        self.assertIn("seeds 5 to 7", self.output)
        self.assertEqual(self.check(BUDGET_PERCENT="0"), (0, ["step"]))

    def test_a_random_row_has_its_rounds_although_its_time_is_over(self) -> None:
        self.add_step("step", keys="minutes = 0\nrounds = 4")
        self.assertEqual(self.check(), (0, ["step"] * 4))
        self.assertEqual(self.check(BUDGET_PERCENT="0"), (0, ["step"]))

    def test_the_real_steps_name_scripts_that_exist(self) -> None:
        for row in read_rows(SCRIPTS / "checks/steps.toml"):
            for path in re.findall(r"\b(?:scripts|tests)/[\w/-]+", row.run):
                self.assertTrue(os.access(SCRIPTS.parent / path, os.X_OK), path)

    def test_a_wrong_folder_of_a_tool_fails_only_its_step(self) -> None:
        self.add_step("first", keys='needs = ["redis-8"]')
        self.add_step("second")
        self.assertEqual(self.check(REDIS_8_BIN=str(self.folder)), (1, ["second"]))

    def test_concurrent_steps_meet(self) -> None:
        os.mkfifo(self.folder / "pipe")
        self.add_step("reader", "timeout 60 cat ../pipe", "concurrent = true")
        self.add_step("writer", "timeout 60 tee ../pipe", "concurrent = true")
        self.assertEqual(self.check(), (0, ["reader", "writer"]))
