"""Keeps the last verdict of each step of the release check, beside the step's log and what it has built."""

import json
import shutil
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple


class Verdict(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    # The machine lacks something, or a build has not passed.
    NOT_RUN = "not run"
    DUE = "due"


class Outcome(NamedTuple):
    verdict: Verdict
    seconds: int = 0
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.verdict:8}{self.seconds // 60:3}:{self.seconds % 60:02}  {self.reason}".rstrip()


class Verdicts:
    """Each step has one folder, so a verdict never outlives its log or its binaries."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)

    def log(self, step: str) -> Path:
        return self.folder / step / "log"

    def output(self, step: str) -> Path:
        return self.folder / step / "output"

    def clear(self, step: str) -> None:
        # The verdict goes first, in case the removal is interrupted.
        self.file(step).unlink(missing_ok=True)
        shutil.rmtree(self.folder / step, ignore_errors=True)
        self.output(step).mkdir(parents=True)

    def read(self, step: str, fingerprint: str) -> Outcome:
        """A verdict on other inputs does not count."""
        try:
            judged, verdict, seconds, reason = json.loads(self.file(step).read_text())
        except (FileNotFoundError, ValueError):
            return Outcome(Verdict.DUE)
        if judged != fingerprint:
            return Outcome(Verdict.DUE, reason="its inputs have changed")
        return Outcome(Verdict(verdict), seconds, reason)

    def write(self, step: str, fingerprint: str, outcome: Outcome) -> None:
        self.file(step).write_text(json.dumps([fingerprint, *outcome]))

    def file(self, step: str) -> Path:
        return self.folder / step / "verdict.json"
