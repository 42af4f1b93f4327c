"""What the release check builds or installs for its steps. Each need gives the variables by which a step finds the result."""

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from lib.paths import build_release, cache_folder


class UnmetNeedError(Exception):
    pass


def installed(variable: str, name: str, program: str, packages: list[str]) -> Path:
    """The folder that the variable names, or else that of the packages, which are installed from conda-forge once."""
    if folder := os.environ.get(variable):
        return Path(folder).resolve()
    prefix = cache_folder() / name
    if not (prefix / "bin" / program).exists():
        if not shutil.which("micromamba"):
            raise UnmetNeedError(f"this step needs {name}: set {variable} to the folder of its {program}, or install micromamba")
        command = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--override-channels", "--channel", "conda-forge"]
        subprocess.run(command + packages, check=True)
    return prefix / "bin"


def server(variable: str, name: str, version: str) -> dict[str, str]:
    program = f"{name}-server"
    folder = installed(variable, f"{name}-{version}", program, [f"{program}={version}"])
    if f" v={version}." not in subprocess.check_output([folder / program, "--version"], text=True):
        raise UnmetNeedError(f"{folder / program} is not version {version}")
    return {variable: str(folder)}


def kubernetes() -> dict[str, str]:
    packages = ["kubernetes-helm=4.2", "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd"]
    return {"KUBERNETES_BIN": str(installed("KUBERNETES_BIN", "kubernetes-1.34", "helm", packages))}


def macos_rust() -> dict[str, str]:
    packages = ["rust=1.96.0", "rust-std-aarch64-apple-darwin=1.96.0"]
    return {"MACOS_RUST_BIN": str(installed("MACOS_RUST_BIN", "macos-rust-1.96", "cargo", packages))}


def actionlint() -> dict[str, str]:
    return {"ACTIONLINT_BIN": str(installed("ACTIONLINT_BIN", "actionlint-1.7", "actionlint", ["actionlint=1.7"]))}


NEEDS: dict[str, Callable[[], dict[str, str]]] = {
    "binaries": lambda: {"RINGFORT_BIN": str(build_release())},
    "redis-8": lambda: server("REDIS_8_BIN", "redis", "8.8"),
    "valkey-9": lambda: server("VALKEY_9_BIN", "valkey", "9.1"),
    "kubernetes": kubernetes,
    "macos-rust": macos_rust,
    "actionlint": actionlint,
}
