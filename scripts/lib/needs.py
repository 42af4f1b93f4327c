"""What the release check builds, installs or looks for. Each need gives the variables by which a row finds the result."""

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from lib.aarch64 import TRIPLE
from lib.paths import build_release, cache_folder


class UnmetNeedError(Exception):
    """What was given or built is wrong, so the row fails."""


class MissingInputError(Exception):
    """Something from outside the repository is missing, so the row is not run. The message names it."""


def require(is_there: object, what: str) -> dict[str, str]:
    if not is_there:
        raise MissingInputError(what)
    return {}


def succeeds(*command: str) -> bool:
    return subprocess.call(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) == 0


def installed(variable: str, name: str, program: str, packages: list[str]) -> Path:
    """The folder that the variable names, or else that of the packages, which are installed from conda-forge once."""
    if folder := os.environ.get(variable):
        return Path(folder).resolve()
    prefix = cache_folder() / name
    if not (prefix / "bin" / program).exists():
        require(shutil.which("micromamba"), f"{name}: set {variable} to the folder of its {program}, or install micromamba")
        command = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--override-channels", "--channel", "conda-forge"]
        require(succeeds(*command, *packages), f"{name}, which micromamba could not install")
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


def llvm() -> dict[str, str]:
    version = subprocess.check_output(["rustc", "-vV"], text=True).partition("LLVM version: ")[2].partition(".")[0]
    return {"LLVM_BIN": str(installed("LLVM_BIN", f"llvm-{version}", "llvm-profdata", [f"llvm-tools={version}"]))}


def cargo_deny() -> dict[str, str]:
    is_installed = shutil.which("cargo-deny") or succeeds("cargo", "install", "--locked", "cargo-deny@0.19.0")
    return require(is_installed, "cargo-deny, which cargo could not install")


def aarch64_rust() -> dict[str, str]:
    folder = subprocess.check_output(["rustc", "--print", "target-libdir", "--target", TRIPLE], text=True).strip()
    if Path(folder).is_dir():
        return {}
    return {"ARM_RUST_BIN": str(installed("ARM_RUST_BIN", "aarch64-rust-1.95", "cargo", ["rust=1.95", "rust-src=1.95"]))}


def releases() -> dict[str, str]:
    is_shallow = subprocess.check_output(["git", "rev-parse", "--is-shallow-repository"]) == b"true\n"
    return require(os.environ.get("RELEASED") or not is_shallow, "the commits of the releases: `git fetch --unshallow`")


def rdb_samples() -> dict[str, str]:
    return require(os.environ.get("RINGFORT_SHARED") or Path("../shared/rdb").is_dir(), "a collection of RDB files in RINGFORT_SHARED")


def module_files() -> Path:
    return Path(os.environ.get("RINGFORT_SHARED") or "../shared", "modules").resolve()


NEEDS: dict[str, Callable[[], dict[str, str]]] = {
    "binaries": lambda: {"RINGFORT_BIN": str(build_release())},
    "redis-8": lambda: server("REDIS_8_BIN", "redis", "8.8"),
    "valkey-9": lambda: server("VALKEY_9_BIN", "valkey", "9.1"),
    "kubernetes": kubernetes,
    "macos-rust": macos_rust,
    "actionlint": actionlint,
    "llvm": llvm,
    "cargo-deny": cargo_deny,
    "advisories": lambda: require(succeeds("cargo", "deny", "fetch", "db"), "the advisories, whose download has failed"),
    "aarch64-rust": aarch64_rust,
    "lua-suite": lambda: require(os.environ.get("LUA_TESTS"), "the Lua 5.1 test suite in LUA_TESTS"),
    "rdb-samples": rdb_samples,
    "module-files": lambda: require(module_files().is_dir(), "the folder `modules` in RINGFORT_SHARED"),
    "releases": releases,
    "chromium": lambda: require(os.environ.get("CHROMIUM") or shutil.which("chromium"), "the program chromium"),
    "root": lambda: require(os.geteuid() == 0, "the rights of root"),
}
