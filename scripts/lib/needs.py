"""What the steps of the release check need from outside the repository. Each need is installed if it can be, or else named."""

import os
import shutil
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from lib.paths import cache_folder


class MissingError(Exception):
    """The message says what the operator must supply."""


class Debian(NamedTuple):
    """Packages that apt installs if the shell command `probe` fails and the check runs as root."""

    packages: str
    probe: str

    def supply(self) -> dict[str, str]:
        if not succeeds(self.probe) and os.geteuid() == 0:
            install(f"apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends {self.packages}")
        if not succeeds(self.probe):
            raise MissingError(f"`apt-get install {self.packages}`")
        return {}


class Conda(NamedTuple):
    """Packages of conda-forge, which micromamba installs once. `variable` names their folder to the step, or another one to us."""

    packages: str
    program: str
    variable: str

    def supply(self) -> dict[str, str]:
        prefix = cache_folder() / "conda" / self.packages.replace("=", "-").replace(" ", "_")
        folder = Path(os.environ.get(self.variable) or prefix / "bin").resolve()
        if not (folder / self.program).exists() and not os.environ.get(self.variable) and shutil.which("micromamba"):
            install(f"micromamba create --yes --quiet --prefix '{prefix}' --override-channels --channel conda-forge {self.packages}")
        if not (folder / self.program).exists():
            raise MissingError(f"{self.packages}: install micromamba, or set {self.variable} to the folder of {self.program}")
        return {self.variable: str(folder)}


class Samples(NamedTuple):
    """A folder of sample files, which are not part of the repository."""

    name: str

    def supply(self) -> dict[str, str]:
        shared = Path(os.environ.get("RINGFORT_SHARED") or "../shared").resolve()
        if not (shared / self.name).is_dir():
            raise MissingError(f"the folder `{self.name}` in RINGFORT_SHARED")
        return {"RINGFORT_SHARED": str(shared)}


class Condition(NamedTuple):
    """What cannot be installed. The shell command `probe` succeeds if it is there."""

    what: str
    probe: str

    def supply(self) -> dict[str, str]:
        if not succeeds(self.probe):
            raise MissingError(self.what)
        return {}


NEEDS: dict[str, Debian | Conda | Samples | Condition] = {
    "chromium": Debian("chromium", "hash chromium"),
    "dpkg": Debian("dpkg-dev lintian systemd", "hash dpkg-shlibdeps lintian systemd-analyze"),
    "ext4": Debian("e2fsprogs", "hash mkfs.ext4"),
    "ip": Debian("iproute2", "hash ip"),
    "lua": Debian("lua5.1 golang-github-yuin-gopher-lua-dev", "hash lua5.1 && dpkg -s golang-github-yuin-gopher-lua-dev"),
    "npm": Debian("nodejs npm", "hash node npm"),
    "openssl": Debian("openssl", "hash openssl"),
    "pip": Debian("python3-pip python3-venv", "python3 -c 'import ensurepip, pip'"),
    "prometheus": Debian("prometheus", "hash prometheus promtool"),
    "redis": Debian("redis-server redis-tools", "hash redis-server redis-cli redis-benchmark"),
    "ruby": Debian("ruby ruby-redis-actionpack ruby-sidekiq", """ruby -e 'gem "redis-actionpack"; gem "sidekiq"'"""),
    "actionlint": Conda("actionlint=1.7", "actionlint", "ACTIONLINT_BIN"),
    "cargo-deny": Conda("cargo-deny=0.19", "cargo-deny", "CARGO_DENY_BIN"),
    "kubernetes": Conda("kubernetes-helm=4.2 kubernetes-server=1.34 kubernetes-client=1.34 etcd", "helm", "KUBERNETES_BIN"),
    # llvm-profdata must have the version of the LLVM in rustc.
    "llvm": Conda("llvm-tools=22", "llvm-profdata", "LLVM_BIN"),
    "macos-rust": Conda("rust=1.96.0 rust-std-aarch64-apple-darwin=1.96.0", "cargo", "MACOS_RUST_BIN"),
    "redis-8": Conda("redis-server=8.8", "redis-server", "REDIS_8_BIN"),
    "valkey-9": Conda("valkey-server=9.1", "valkey-server", "VALKEY_9_BIN"),
    "module-files": Samples("modules"),
    "rdb-files": Samples("rdb"),
    "history": Condition("the commit of the last release: `git fetch --unshallow`", ". scripts/lib/build.sh; git show -s $(last_release)"),
    "loop-devices": Condition("the rights of root, and a free loop device", 'test -w "$(losetup --find)"'),
    "namespaces": Condition("the right to make namespaces", "unshare --map-root-user --net --pid --fork --mount-proc true"),
    "root": Condition("the rights of root", "test $EUID = 0"),
}


class Supplies(NamedTuple):
    # For each need that is met, the variables by which a step finds it.
    variables: dict[str, dict[str, str]]
    # For each other need, what the operator must supply.
    missing: dict[str, str]


def supply(names: Collection[str]) -> Supplies:
    supplies = Supplies({}, {})
    for name in sorted(names):
        try:
            supplies.variables[name] = NEEDS[name].supply()
        except MissingError as error:
            supplies.missing[name] = str(error)
    return supplies


def succeeds(command: str) -> bool:
    return subprocess.run(["bash", "-c", command], stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode == 0


def install(command: str) -> None:
    print(f"$ {command}", flush=True)
    subprocess.run(["bash", "-c", command], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False)
