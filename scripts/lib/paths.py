"""Where cargo builds, and which binaries to run. The rules are in paths.sh."""

import subprocess
from pathlib import Path


def _ask(function: str) -> Path:
    command = ["bash", "-c", '. "$1" && "$2"', "-", str(Path(__file__).with_suffix(".sh")), function]
    return Path(subprocess.check_output(command, text=True).removesuffix("\n"))


def target_folder() -> Path:
    """The folder in which cargo builds."""
    return _ask("target_folder")


def bin_folder() -> Path:
    """The folder of the binaries to run: RINGFORT_BIN, or else that of the release build."""
    return _ask("bin_folder")


def cache_folder() -> Path:
    """The folder of what outlasts `cargo clean`."""
    return _ask("cache_folder")


def build_release() -> Path:
    """Builds the binaries to run, unless RINGFORT_BIN names ready ones, and returns their folder."""
    _ask("build_release")
    return bin_folder()
