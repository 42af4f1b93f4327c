"""Where cargo builds, and which binaries to run. The rules are in paths.sh and build.sh."""

import functools
import os
import subprocess
import tempfile
from pathlib import Path


def _ask(function: str, *arguments: str) -> Path:
    command = ["bash", "-c", '. "$0" && "$@"', str(Path(__file__).with_name("build.sh")), function, *arguments]
    return Path(subprocess.check_output(command, text=True).removesuffix("\n"))


def target_folder() -> Path:
    """The folder in which cargo builds."""
    return _ask("target_folder")


def bin_folder() -> Path:
    """The folder of the binaries to run: RINGFORT_BIN, or else that of the release build."""
    return _ask("bin_folder")


def version_folder(version: str = "") -> Path:
    """The folder of the binaries of a git revision, by default of the last release. A folder that has them is taken as it is."""
    return _ask("binaries", version) if version else _ask("last_release_binaries")


def cache_folder() -> Path:
    """The folder of what outlasts `cargo clean`."""
    return _ask("cache_folder")


@functools.cache
def use_temporary_secrets() -> tempfile.TemporaryDirectory[str]:
    """Keeps the peer secrets of all later processes out of the user's home, in a folder that ends with this script."""
    folder = tempfile.TemporaryDirectory(prefix="ringfort-state-")
    os.environ["XDG_STATE_HOME"] = folder.name
    return folder


def build_release() -> Path:
    """Builds the binaries to run, unless RINGFORT_BIN names ready ones, and returns their folder."""
    _ask("build_release")
    return bin_folder()
