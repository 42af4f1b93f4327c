"""Reads the steps of the release check. scripts/README.md describes their keys."""

import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from lib.needs import NEEDS

# Some machines take twice as long as those on which the steps were timed.
LIMIT_FACTOR = 4


class Step(NamedTuple):
    name: str
    about: str
    minutes: float
    run: str
    uses: Sequence[str] = ()
    inputs: Sequence[str] = ()
    needs: Sequence[str] = ()
    output: str = ""

    @property
    def limit_minutes(self) -> float:
        return LIMIT_FACTOR * self.minutes

    @property
    def script(self) -> str:
        return f". scripts/lib/steps.sh\n{self.run}"


def read_steps(file: Path) -> dict[str, Step]:
    steps: dict[str, Step] = {}
    for name, keys in tomllib.loads(file.read_text()).items():
        step = Step(name, **keys)
        if unknown := set(step.needs) - NEEDS.keys():
            raise SystemExit(f"{file}: {name} has the unknown need '{min(unknown)}'")
        if unknown := set(step.uses) - steps.keys():
            raise SystemExit(f"{file}: {name} uses '{min(unknown)}', which is no earlier step")
        steps[name] = step
    return steps


def with_builds(steps: Mapping[str, Step], wanted: Sequence[Step]) -> list[Step]:
    """The wanted steps and all that they use, in the order of the file."""
    names = {step.name for step in wanted}
    for step in reversed(list(steps.values())):
        if step.name in names:
            names.update(step.uses)
    return [step for step in steps.values() if step.name in names]
