"""Reads scripts/checks/steps.toml, whose form scripts/README.md describes."""

import shlex
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from lib.needs import NEEDS


class Row(NamedTuple):
    """A command with a verdict of its own. Its name is STEP/ROW, or STEP if the step has only one."""

    name: str
    about: str
    run: str
    needs: Sequence[str] = ()
    programs: Sequence[str] = ()
    minutes: int | None = None
    rounds: int = 1
    concurrent: bool = False

    @property
    def step(self) -> str:
        return self.name.partition("/")[0]

    def command(self) -> list[str]:
        text = self.run if self.minutes is None else f"with_seeds {self.minutes} {self.rounds} {shlex.quote(self.run)}"
        return ["bash", "-euo", "pipefail", "-c", f". scripts/lib/rows.sh\n{text}"]


def read_rows(file: Path) -> Iterator[Row]:
    for step, common in tomllib.loads(file.read_text()).items():
        for name, own in common.pop("rows", {"": {}}).items():
            lists = {key: common.get(key, []) + own.get(key, []) for key in ("needs", "programs")}
            row = Row(f"{step}/{name}" if name else step, **(common | own | lists))
            if unknown := set(row.needs) - set(NEEDS):
                raise SystemExit(f"{file}: {row.name} has the unknown need '{min(unknown)}'")
            yield row


def select(rows: list[Row], word: str) -> list[Row]:
    """The rows of STEP or STEP/ROW. Any other word selects the rows WORD and WORD-... of all steps."""
    exact = [row for row in rows if word in (row.step, row.name)]
    return exact or [row for row in rows if f"/{word}-" in f"{row.name}-"]
