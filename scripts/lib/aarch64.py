"""Builds for AArch64 Linux on another machine, and runs the result under qemu-user."""

import os
import subprocess
from pathlib import Path

TRIPLE = "aarch64-unknown-linux-gnu"
COMPILER = "aarch64-linux-gnu-gcc"
QEMU = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"]


def cross_cargo(verb: str, *arguments: str) -> None:
    """Runs cargo for AArch64. The one in ARM_RUST_BIN, if that is set, builds the standard library from its sources."""
    prefix = "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_"
    variables = {prefix + "LINKER": COMPILER, prefix + "RUNNER": " ".join(QEMU)} | dict(os.environ)
    if folder := os.environ.get("ARM_RUST_BIN"):
        # That is a feature of nightly compilers; RUSTC_BOOTSTRAP lets a stable one accept it.
        variables |= {"PATH": f"{folder}:{variables['PATH']}", "RUSTC_BOOTSTRAP": "1", "CARGO_UNSTABLE_BUILD_STD": "std"}
    command = ["cargo", verb, "--quiet", "--locked", "--target", TRIPLE, *arguments]
    subprocess.run(command, cwd=Path(__file__).resolve().parents[2], env=variables, check=True)
