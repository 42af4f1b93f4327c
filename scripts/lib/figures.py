"""How a script hands a figure that depends on the machine's speed to scripts/figures/report, which judges it."""

import json
import os


def record(name: str, value: float, *, is_rate: bool = False) -> None:
    """More is better for a rate, and less for any other figure. The name includes the unit, and is the same in every run."""
    if path := os.environ.get("RINGFORT_FIGURES"):
        with open(path, "a") as file:
            print(json.dumps([name, value, is_rate]), file=file)
