"""scripts/mutation-check, on a crate of a few lines."""

import difflib
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"

FILES = {
    "Cargo.toml": '[workspace]\n[package]\nname = "sample"\nedition = "2024"\n',
    "src/lib.rs": """\
mod other;
const STEP: u8 = 1;
fn next(n: u8) -> u8 {
    n + STEP + other::zero()
}
#[test]
fn counts() {
    assert_eq!(next(2), 3);
}
""",
    "src/other.rs": "pub fn zero() -> u8 {\n    0\n}\n",
}
# The file, the text to replace, its replacement, and the expected verdict.
MUTATIONS = {
    "minus": ("src/lib.rs", "n + STEP", "n - STEP", "noticed"),
    "same-line": ("src/lib.rs", "n + STEP", "n * STEP", "noticed"),
    "harmless": ("src/lib.rs", "n + STEP", "STEP + n", "NOT NOTICED"),
    "constant": ("src/lib.rs", "= 1", "= 2", "noticed"),
    "ill-typed": ("src/other.rs", "0", "false", "DOES NOT BUILD"),
    "beside-ill-typed": ("src/other.rs", "0", "0x0", "NOT NOTICED"),
}


class MutationCheck(unittest.TestCase):
    def test_each_mutation_gets_its_own_verdict(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        top = folder / "top"
        shutil.copytree(SCRIPTS, top / "scripts")
        files = FILES | {"tests/mutations/TABLE": "".join(f"{name} sample counts\n" for name in MUTATIONS)}
        for name, (file, old, new, _) in MUTATIONS.items():
            before, after = (text.splitlines(keepends=True) for text in (FILES[file], FILES[file].replace(old, new)))
            files[f"tests/mutations/{name}.patch"] = "".join(difflib.unified_diff(before, after, f"a/{file}", f"b/{file}"))
        for file, text in files.items():
            (top / file).parent.mkdir(parents=True, exist_ok=True)
            (top / file).write_text(text)
        subprocess.run(["git", "init", "-q"], cwd=top, check=True)
        variables = os.environ | {"MUTATION_TARGET_DIR": str(folder / "target")}
        done = subprocess.run([top / "scripts/mutation-check"], env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn("building 3 mutations together", done.stdout)
        for name, (*_, verdict) in MUTATIONS.items():
            self.assertRegex(done.stdout, rf"(?m)^{name} +(\d+ s +)?{verdict}")
