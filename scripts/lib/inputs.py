"""Finds the files on which a step of the release check depends, and sums them up in a fingerprint.

A step depends on the files that its `inputs` match, on the scripts that it runs, and on the inputs of the builds that it uses.
Scripts are found by their names in the step's command and in each other, so nobody has to list what a script imports.
"""

import fnmatch
import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Collection, Mapping
from pathlib import Path

from lib.steps import Step

# The input `product` is all other files, so that a new crate counts without being listed.
NOT_PRODUCT = re.compile(r"(docs|scripts|tests|packaging|\.ci|\.github)/.*|.*\.md")
SCRIPT_FOLDERS = ("scripts/", "tests/clients/")
COMMENT = re.compile(r'^ *(?:#[^\n]*|""".*?""")', re.MULTILINE | re.DOTALL)
SCRIPT_PATH = re.compile(r"\bscripts/[\w./-]+")
# A file of scripts/lib/, as Python imports it or as a shell sources it.
LIBRARY = re.compile(r"\blib\.(\w+)|\b(\w+)\.(?:sh|py)\b")


def fingerprints(steps: Mapping[str, Step]) -> dict[str, str]:
    """One for each step, for the working tree of the current folder."""
    tree = read_tree()
    compiler = subprocess.check_output(["rustc", "-vV"], text=True) if shutil.which("rustc") else ""
    found: dict[str, str] = {}
    for name, step in steps.items():
        files = {path: tree[path] for path in sorted(files_of(step, tree))}
        builds = [found[build] for build in step.uses]
        found[name] = hashlib.sha256(json.dumps([step.run, step.needs, step.output, files, builds, compiler]).encode()).hexdigest()
    return found


def files_of(step: Step, paths: Collection[str]) -> set[str]:
    """The step's own inputs, without those of its builds."""
    files: set[str] = set()
    for pattern in step.inputs:
        matches = [path for path in paths if not NOT_PRODUCT.fullmatch(path)] if pattern == "product" else fnmatch.filter(paths, pattern)
        if not matches:
            raise SystemExit(f"the input '{pattern}' of the step {step.name} matches no file")
        files.update(matches)
    texts = [step.script, *(read_code(path) for path in files if path.startswith(SCRIPT_FOLDERS))]
    while texts:
        named = scripts_named(texts.pop(), paths) - files
        files |= named
        texts += map(read_code, named)
    return files


def read_code(path: str) -> str:
    return COMMENT.sub("", Path(path).read_text(errors="replace"))


def scripts_named(code: str, paths: Collection[str]) -> set[str]:
    stems = {imported or sourced for imported, sourced in LIBRARY.findall(code)}
    libraries = [f"scripts/lib/{stem}.{suffix}" for stem in stems for suffix in ("py", "sh", "c")]
    return {path for path in [*SCRIPT_PATH.findall(code), *libraries] if path in paths}


def read_tree() -> dict[str, str]:
    """The mode and hash of each file that `git add --all` would stage. The real index stays as it is."""
    with tempfile.TemporaryDirectory() as folder:
        index = shutil.copy2(git("rev-parse", "--git-path", "index"), folder)
        git("add", "--all", GIT_INDEX_FILE=index)
        entries = git("ls-files", "--stage", "-z", GIT_INDEX_FILE=index).rstrip("\0").split("\0")
    return {path: content for content, _, path in (entry.partition("\t") for entry in entries)}


def describe_commit() -> str:
    commit = git("rev-parse", "--short=12", "HEAD")
    return f"{commit}, with uncommitted changes" if git("status", "--porcelain") else commit


def git(*arguments: str, **variables: str) -> str:
    return subprocess.check_output(["git", *arguments], env=os.environ | variables, text=True).strip()
