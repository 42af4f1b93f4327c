"""Merges ordinary patches into one source tree, in which an environment variable chooses the patch that takes effect.

A function that patches change gets one copy of its body for each of them:

    fn f() { if <the variable is "a"> { body under a } else if <it is "b"> { body under b } else { original body } }

So patches may overlap. One that changes anything but bodies, such as a constant, cannot be merged.
Functions are found by their indentation, which rustfmt guarantees.
"""

import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

VARIABLE = "RINGFORT_MUTATION"

FUNCTION = re.compile(
    r"""^(?P<indent>\ *) (?:pub(?:\([^)\n]*\))?\ )? (?:async\ )? (?:unsafe\ )? fn\  # no `const fn`, which cannot read the variable
        (?P<signature> (?:.*[^{};\n]\n)* .*\{\n )
        (?P<body> (?:.*\n)*? )
        (?P=indent)\}$""",
    re.MULTILINE | re.VERBOSE,
)


class Change(NamedTuple):
    before: str
    after: str


class Mutation(NamedTuple):
    name: str
    package: str
    test: str
    # By the path of the file.
    changes: dict[str, Change]

    def can_be_merged(self) -> bool:
        return all(split(before)[::2] == split(after)[::2] for before, after in self.changes.values())


def read_changes(top: Path, patch: Path) -> dict[str, Change]:
    """The files of a patch without and with it. The tree at `top` stays as it is."""
    files = re.findall(r"^\+\+\+ b/(\S+)", patch.read_text(), re.MULTILINE)
    with tempfile.TemporaryDirectory() as folder:
        for file in files:
            Path(folder, file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(top / file, Path(folder, file))
        # Git would skip the files if it found a repository above the folder.
        subprocess.run(["git", "--git-dir=none", "apply", patch], cwd=folder, check=True)
        return {file: Change((top / file).read_text(), Path(folder, file).read_text()) for file in files}


def split(source: str) -> list[str]:
    """Cuts a file into pieces. Those at odd positions are the bodies of functions that can have several."""
    pieces, end = [], 0
    for function in FUNCTION.finditer(source):
        # Two copies of a closure have different types, and `impl Trait` stands for only one.
        if not re.search(r"\) -> .*\bimpl\b", function["signature"]):
            pieces += [source[end : function.start("body")], function["body"]]
            end = function.end("body")
    return [*pieces, source[end:]]


def merge(mutations: list[Mutation]) -> dict[str, str]:
    """The new text of each file that the mutations change."""
    files: dict[str, list[str]] = {}
    for mutation in mutations:
        for file, change in mutation.changes.items():
            pieces = files.setdefault(file, split(change.before))
            for position, (before, after) in enumerate(zip(split(change.before), split(change.after), strict=True)):
                if before != after:
                    pieces[position] = f"if {is_chosen(mutation.name)} {{\n{after}}} else {{\n{pieces[position]}}}\n"
    return {file: "".join(pieces) for file, pieces in files.items()}


def is_chosen(name: str) -> str:
    """A Rust expression that reads the variable only once, because it may stand in a hot loop."""
    read = f'|| ::std::env::var_os("{VARIABLE}").is_some_and(|name| name == "{name}")'
    return f"{{ static IS_CHOSEN: ::std::sync::OnceLock<bool> = ::std::sync::OnceLock::new(); *IS_CHOSEN.get_or_init({read}) }}"
