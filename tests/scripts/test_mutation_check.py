"""scripts/mutation-check, on a crate of a few lines."""

import difflib
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"

MANIFEST = '[workspace]\n[package]\nname = "sample"\nedition = "2024"\n'
SOURCE = """\
const STEP: u8 = 1;
fn next(n: u8) -> u8 {
    n + STEP
}
#[test]
fn counts() {
    assert_eq!(next(2), 3);
}
"""


class MutationCheck(unittest.TestCase):
    def check(self, mutations: dict[str, tuple[str, str, str]]) -> subprocess.CompletedProcess[str]:
        """Each mutation has its test, the text to replace, and its replacement."""
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        top = folder / "top"
        shutil.copytree(SCRIPTS, top / "scripts")
        files = {"Cargo.toml": MANIFEST, "src/lib.rs": SOURCE, "tests/mutations/TABLE": ""}
        for name, (test, old, new) in mutations.items():
            before, after = (text.splitlines(keepends=True) for text in (SOURCE, SOURCE.replace(old, new)))
            files[f"tests/mutations/{name}.patch"] = "".join(difflib.unified_diff(before, after, "a/src/lib.rs", "b/src/lib.rs"))
            files["tests/mutations/TABLE"] += f"{name} sample {test}\n"
        for file, text in files.items():
            (top / file).parent.mkdir(parents=True, exist_ok=True)
            (top / file).write_text(text)
        subprocess.run(["git", "init", "-q"], cwd=top, check=True)
        variables = os.environ | {"MUTATION_TARGET_DIR": str(folder / "target")}
        done = subprocess.run([top / "scripts/mutation-check"], env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1)
        return done

    def test_each_mutation_gets_its_own_verdict(self) -> None:
        done = self.check({
            "minus": ("counts", "n + STEP", "n - STEP"),
            "same-line": ("counts", "n + STEP", "n * STEP"),
            "harmless": ("counts", "n + STEP", "STEP + n"),
            "renamed": ("absent", "n + STEP", "n - STEP"),
        })
        for name, verdict in ("minus", "noticed"), ("same-line", "noticed"), ("harmless", "NOT NOTICED"), ("renamed", "NO PASSING TEST"):
            self.assertRegex(done.stdout, rf"(?m)^{name} +\d+ s +{verdict}")
        self.assertIn("FAILED: harmless, renamed", done.stderr)

    def test_a_change_of_a_constant_is_refused(self) -> None:
        self.assertIn("constant: the patch changes more than the bodies", self.check({"constant": ("counts", "= 1", "= 2")}).stderr)

    def test_an_error_of_the_compiler_is_shown(self) -> None:
        self.assertIn("mismatched types", self.check({"ill-typed": ("counts", "n + STEP", "false")}).stderr)
