"""Keeps the verdicts and logs of the release check, in a folder that is named after everything on which they depend."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from lib.paths import bin_folder, cache_folder

# These differ between two logins, or only say where files are kept.
IRRELEVANT_VARIABLES = {"HOME", "PATH", "PYTHONUNBUFFERED", "RUST_BACKTRACE", "SHELL", "TERM", "USER"}
IRRELEVANT_VARIABLES |= {"CARGO_TARGET_DIR", "CLIENTS_DIR", "MUTATION_TARGET_DIR", "TMPDIR", "XDG_CACHE_HOME"}
# An outside input that is supplied later must not void the verdicts of the other rows.
IRRELEVANT_VARIABLES |= {"LUA_TESTS", "RINGFORT_SHARED", "REDIS_8_BIN", "VALKEY_9_BIN"}
IRRELEVANT_VARIABLES |= {"ACTIONLINT_BIN", "ARM_RUST_BIN", "KUBERNETES_BIN", "LLVM_BIN", "MACOS_RUST_BIN"}


class Verdict(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    # An outside input is missing.
    NOT_RUN = "not run"
    DUE = "due"


class Outcome(NamedTuple):
    verdict: Verdict
    seconds: int = 0


def git(*arguments: str, **variables: str) -> str:
    return subprocess.check_output(["git", *arguments], env=os.environ | variables, text=True).strip()


def tree_hash() -> str:
    """The hash of the tree that `git add --all` would give. The real index stays as it is."""
    with tempfile.TemporaryDirectory() as folder:
        index = shutil.copy2(git("rev-parse", "--git-path", "index"), folder)
        git("add", "--all", GIT_INDEX_FILE=index)
        return git("write-tree", GIT_INDEX_FILE=index)


def relevant_variables() -> dict[str, str]:
    """The variables that change the build, or that a script or test may read: a pass with SEEDS=1 must not count for a full run."""
    uses = git("grep", "--untracked", "-IohE", r'\$\{[A-Z0-9_]+:?-|"[A-Z0-9_]+"', "--", "scripts", "*tests/*")
    names = set(re.findall(r"[A-Z]\w*", uses))
    prefixes = ("CARGO_PROFILE_", "RINGFORT_", "RUSTFLAGS")
    return {name: os.environ[name] for name in sorted(set(os.environ) - IRRELEVANT_VARIABLES) if name in names or name.startswith(prefixes)}


def current_key() -> str:
    # The row `install` builds HEAD, and not the working tree.
    digest = hashlib.sha256(json.dumps([git("rev-parse", "HEAD^{tree}"), relevant_variables()]).encode())
    if shutil.which("rustc"):
        digest.update(subprocess.check_output(["rustc", "-vV"]))
    if os.environ.get("RINGFORT_BIN"):
        for binary in filter(Path.exists, map(bin_folder().joinpath, ["ringfort", "ringfort-loadgen"])):
            digest.update(binary.read_bytes())
    return f"{tree_hash()[:12]}-{digest.hexdigest()[:12]}"


class Verdicts:
    """Those of the repository in the current folder, as it is now."""

    def __init__(self) -> None:
        self.folder = cache_folder() / "release-check" / current_key()
        self.folder.mkdir(parents=True, exist_ok=True)

    def is_current(self) -> bool:
        return self.folder.name == current_key()

    def seed(self) -> int:
        """The first seed of random rows. It depends on the tree, so that a second try meets the same failure."""
        return 10_000 + int(self.folder.name[:12], 16) % 90_000

    def remarks(self, row: str) -> list[str]:
        """The lines of a row's log that start with `>>`: its seeds, its figures, or what it lacks."""
        log = self.log(row)
        return re.findall(r"^>> (.*)", log.read_text(errors="replace"), re.MULTILINE) if log.exists() else []

    def log(self, row: str) -> Path:
        return self.folder / f"{row.replace('/', '.')}.log"

    def read(self, row: str) -> Outcome:
        try:
            verdict, seconds = json.loads(self.log(row).with_suffix(".json").read_text())
            return Outcome(Verdict(verdict), seconds)
        except (FileNotFoundError, ValueError):
            return Outcome(Verdict.DUE)

    def write(self, row: str, outcome: Outcome) -> None:
        self.log(row).with_suffix(".json").write_text(json.dumps(outcome))
