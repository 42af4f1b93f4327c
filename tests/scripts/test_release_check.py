"""The driver of the release check, in a repository of its own with steps that take no time, and the table of the real steps."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib.inputs import files_of, read_code, read_tree
from lib.steps import read_steps, with_builds

TOP = Path(__file__).resolve().parents[2]
# With the installations at its start, the check must end within 140 minutes.
MINUTES_MAX = 125


class Driver(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.top = self.folder / "top"
        shutil.copytree(TOP / "scripts/lib", self.top / "scripts/lib")
        shutil.copy(TOP / "scripts/release-check", self.top / "scripts")
        self.write("scripts/checks/steps.toml", "")
        self.write("src/main.rs", "old")
        self.write("docs/page.txt", "old")
        for command in "init -q", "add .", "-c user.name=test -c user.email=test -c commit.gpgsign=false commit -qm test":
            subprocess.run(["git", *command.split()], cwd=self.top, check=True)

    def write(self, path: str, text: str) -> None:
        (self.top / path).parent.mkdir(parents=True, exist_ok=True)
        (self.top / path).write_text(text)

    def add_step(self, name: str, body: str = "", minutes: float = 1, **keys: object) -> None:
        keys |= {"about": "A step.", "minutes": minutes, "run": f"echo {name} >>../ran\n{body}"}
        with (self.top / "scripts/checks/steps.toml").open("a") as file:
            print(f"[{name}]", *(f"{key} = {json.dumps(value)}" for key, value in keys.items()), sep="\n", file=file)

    def add_build(self, body: str = "") -> None:
        self.add_step("build", f'{body}\ncp src/main.rs "$OUTPUT/binary"', inputs=["product"], output="RINGFORT_BIN")

    def check(self, *arguments: str, **variables: str) -> tuple[int, list[str]]:
        """The exit code, and the steps that ran."""
        (self.folder / "ran").write_text("")
        variables = os.environ | {"XDG_CACHE_HOME": str(self.folder / "cache"), "RINGFORT_SHARED": str(self.folder)} | variables
        done = subprocess.run([self.top / "scripts/release-check", *arguments], env=variables, capture_output=True, text=True, check=False)
        self.assertNotIn("Traceback", done.stderr)
        self.output = done.stdout + done.stderr
        return done.returncode, (self.folder / "ran").read_text().split()

    def test_goes_on_after_a_failure_and_an_interruption(self) -> None:
        self.add_step("first", "test -e ../mended")
        self.add_step("second")
        self.add_step("third", "test -e ../mended || { kill $PPID; exec sleep 600; }")
        self.add_step("fourth")
        self.assertEqual(self.check(), (1, ["first", "second", "third"]))
        (self.folder / "mended").touch()
        self.assertEqual(self.check("--status"), (1, []))
        self.assertRegex(self.output, r"\ncommit +\w{12}, with uncommitted changes\n")
        self.assertRegex(self.output, "\npassed +1 of 4\nFAILED +first\nnot run +none\ndue +third, fourth\n$")
        self.assertEqual(self.check(), (0, ["first", "third", "fourth"]))
        self.assertEqual(self.check(), (0, []))
        self.assertEqual(self.check("--again"), (0, ["first", "second", "third", "fourth"]))

    def test_a_named_step_runs_again_with_only_the_builds_that_are_due(self) -> None:
        self.add_build()
        self.add_step("faults", uses=["build"])
        self.add_step("other")
        self.assertEqual(self.check("faults"), (0, ["build", "faults"]))
        self.assertRegex(self.output, "due +other\n")
        self.assertEqual(self.check("faults"), (0, ["faults"]))
        self.assertEqual(self.check("fault"), (2, []))

    def test_a_change_repeats_the_steps_that_it_touches(self) -> None:
        self.write("scripts/checks/faults", "# Unlike scripts/checks/other, this breaks nodes.\n. scripts/lib/outer.sh")
        self.write("scripts/lib/outer.sh", ": from lib.inner import Cluster")
        self.write("scripts/lib/inner.py", "")
        self.write("scripts/checks/other", "")
        self.add_build()
        self.add_step("faults", "bash scripts/checks/faults", uses=["build"])
        self.add_step("manual", uses=["build"], inputs=["docs/*"])
        self.assertEqual(self.check(), (0, ["build", "faults", "manual"]))
        for path, repeated in {
            "docs/page.txt": ["manual"],
            "README.md": [],
            "scripts/checks/other": [],
            "scripts/lib/inner.py": ["faults"],
            "crates/new/src/lib.rs": ["build", "faults", "manual"],
        }.items():
            self.write(path, "new")
            self.assertEqual(self.check(), (0, repeated), path)
        table = self.top / "scripts/checks/steps.toml"
        table.write_text(table.read_text().replace("bash scripts", "bash -e scripts").replace("minutes = 1", "minutes = 2"))
        self.assertEqual(self.check(), (0, ["faults"]))

    def test_no_step_gets_a_stale_binary(self) -> None:
        self.add_build("grep -qv broken src/main.rs")
        self.add_step("user", 'cmp src/main.rs "$RINGFORT_BIN/binary"', uses=["build"])
        self.assertEqual(self.check(RINGFORT_BIN=str(self.folder)), (0, ["build", "user"]))
        self.write("src/main.rs", "broken")
        self.assertEqual(self.check("user"), (1, ["build"]))
        self.assertRegex(self.output, "FAILED +build\nnot run +user\n")
        for content in "new", "old":
            self.write("src/main.rs", content)
            self.assertEqual(self.check("user"), (0, ["build", "user"]))

    def test_a_build_in_the_folder_of_cargo_runs_before_each_use(self) -> None:
        self.add_step("build")
        self.add_step("user", uses=["build"])
        self.assertEqual(self.check(), (0, ["build", "user"]))
        self.assertEqual(self.check(), (0, []))
        self.assertEqual(self.check("user"), (0, ["build", "user"]))

    def test_a_step_whose_inputs_change_meanwhile_stays_due(self) -> None:
        self.add_step("earlier", inputs=["product"])
        self.add_step("step", "echo new >src/main.rs", inputs=["product"])
        self.assertEqual(self.check(), (1, ["earlier", "step"]))
        self.assertRegex(self.output, "due +earlier, step\n")
        self.write("src/main.rs", "old")
        self.assertEqual(self.check("--status"), (1, []))
        self.assertRegex(self.output, "due +step\n")

    def test_a_step_inherits_no_variable_that_could_shorten_it(self) -> None:
        self.add_step("step", 'test -z "${SEEDS:-}"; test "$PIP_INDEX_URL" = mirror')
        self.assertEqual(self.check(SEEDS="1", PIP_INDEX_URL="mirror"), (0, ["step"]))

    def test_a_missing_need_is_named_at_the_start_and_is_no_pass(self) -> None:
        self.add_step("first")
        self.add_step("second", 'test -d "$RINGFORT_SHARED/rdb"', needs=["rdb-files"])
        self.assertEqual(self.check(), (3, ["first"]))
        self.assertRegex(self.output, "(?s)missing for second: the folder `rdb`.* first: A step.*passed +1 of 2\n.*not run +second\n")
        (self.folder / "rdb").mkdir()
        self.assertEqual(self.check(), (0, ["second"]))

    def test_no_process_outlives_its_step(self) -> None:
        # The server leaves the step's session, loses its parent, and has a child of its own.
        server = "(setsid sh -c 'sleep 600 & echo $! $$ >../ready; wait' &); cat ../ready >>../pids"
        os.mkfifo(self.folder / "ready")
        self.add_step("ends", server)
        self.add_step("hangs", f"{server}; sleep 600", minutes=0.02)
        self.add_step("next")
        self.assertEqual(self.check(), (1, ["ends", "hangs", "next"]))
        self.assertRegex(self.output, "hangs +FAILED .* over its limit")
        pids = (self.folder / "pids").read_text().split()
        self.assertGreaterEqual(len(pids), 2)
        self.assertEqual([pid for pid in pids if Path("/proc", pid).exists()], [])

    def test_a_filter_that_matches_no_test_fails(self) -> None:
        cargo = "cargo() {{ echo 'test result: ok. {} passed; 0 failed'; return {}; }}; tests renamed::"
        for name, passed, code in ("some", 10, 0), ("none", 0, 0), ("failing", 10, 101):
            self.add_step(name, cargo.format(passed, code))
        self.assertEqual(self.check()[0], 1)
        self.assertRegex(self.output, "FAILED +none, failing\n")

    def test_a_second_check_is_refused(self) -> None:
        self.add_step("step", "! scripts/release-check 2>../second")
        self.assertEqual(self.check(), (0, ["step"]))
        self.assertIn("another release check is running", (self.folder / "second").read_text())

    def test_an_input_that_matches_no_file_is_refused(self) -> None:
        self.add_step("step", inputs=["moved/*"])
        self.assertEqual(self.check(), (1, []))
        self.assertIn("'moved/*' of the step step matches no file", self.output)


class RealSteps(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.chdir(TOP))
        self.steps = read_steps(TOP / "scripts/checks/steps.toml")
        self.tree = read_tree()

    def inputs(self, name: str) -> set[str]:
        return {path for step in with_builds(self.steps, [self.steps[name]]) for path in files_of(step, self.tree)}

    def test_the_expected_times_fit(self) -> None:
        self.assertLessEqual(sum(step.minutes for step in self.steps.values()), MINUTES_MAX)

    def test_the_commands_name_scripts_that_exist(self) -> None:
        for step in self.steps.values():
            for path in re.findall(r"\b(?:scripts|tests)/[\w./-]+", step.script):
                self.assertTrue(Path(path).exists(), path)

    def test_a_step_that_runs_binaries_or_tests_uses_their_build(self) -> None:
        for step in self.steps.values():
            if re.search(r"\btests --|checks/differential", step.run):
                self.assertIn("test-build", step.uses, step.name)
            scripts = re.findall(r"\b(?:scripts/checks|tests/clients)/[\w-]+", step.run)
            if any(re.search(r"lib[./](processes|cluster|fault_run|rolling)|RINGFORT_BIN|bin_folder", read_code(path)) for path in scripts):
                self.assertIn("binaries", step.uses, step.name)

    def test_a_fault_run_depends_on_the_product_and_its_libraries_but_not_on_the_docs(self) -> None:
        inputs = self.inputs("workloads")
        self.assertEqual({"Cargo.lock", "src/main.rs", "scripts/lib/floors.py", "scripts/dist-train"} - inputs, set())
        self.assertEqual([path for path in inputs if path.endswith(".md") or path.startswith(("docs/", "tests/"))], [])
        self.assertEqual(inputs & {"scripts/checks/helm", "scripts/lib/kubelet.py"}, set())

    def test_a_step_depends_on_the_pages_that_its_scripts_read(self) -> None:
        for name in self.steps.keys() - {"repository"}:
            inputs = self.inputs(name)
            for script in re.findall(r"\b(?:scripts/checks|tests/clients)/[\w-]+", self.steps[name].run):
                self.assertEqual(set(re.findall(r'"(docs/[\w/-]+\.md)"', read_code(script))) - inputs, set(), name)
