"""How a step of the release check reports that the product was correct, but slower than its goal."""

import sys
from typing import NoReturn

# 1 is any failure, and 2 a wrong command line.
MISSED_GOAL = 3


def finish(*, is_fast: bool, is_correct: bool = True) -> NoReturn:
    if not is_correct:
        sys.exit(1)
    sys.exit(0 if is_fast else MISSED_GOAL)
