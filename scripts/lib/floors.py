"""Fails if a run of the checker did too little. On a crowded machine, it could otherwise pass without having tried much.

    floors.py REPORT.json FIELD=COUNT...

FIELD is the dotted path of a number or a list in the report, and COUNT the least that a minute must add to it.
"""

import json
import sys
from pathlib import Path


def main() -> None:
    report = json.loads(Path(sys.argv[1]).read_text())
    too_low = []
    for field, per_minute in (floor.split("=") for floor in sys.argv[2:]):
        value = report
        for key in field.split("."):
            value = value[key]
        count = len(value) if isinstance(value, list) else value
        floor = int(int(per_minute) * report["seconds"] / 60)
        print(f"{field}: {count}, at least {floor}")
        if count < floor:
            too_low.append(field)
    if too_low:
        sys.exit(f"too few to prove anything: {', '.join(too_low)}. If the machine was busy, run this step alone.")


if __name__ == "__main__":
    main()
