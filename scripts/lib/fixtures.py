"""What the scripts share that write the folders in tests/data and tests/replay."""

import contextlib
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lib.processes import Cluster

TESTS = Path(__file__).resolve().parents[2] / "tests"
# The nodes know each other by these addresses, which stand in their logs. No other test listens there.
HOST, PORT = "127.94.0.1", 21200
# Segments are preallocated with zeros. A few are left, because the last record may end in zeros of its own.
ZEROS_LEFT = 64


def fixture_cluster(binary: Path, **keys: object) -> Cluster:
    """Three nodes and a proxy at the stored addresses, none of them started."""
    return Cluster({"name": "data", **keys}, binary=binary, host=HOST, first_port=PORT)


def is_whole(cluster: Cluster) -> bool:
    """Whether the proxy serves, and every node has applied all entries of every group as one of its voters."""

    def applied(node: str) -> list[int]:
        groups = cluster.ask(node, "NODE")["groups"]
        return [group["applied"] for group in groups if group["applied"] == group["last"] and len(group["voters"]) == len(cluster.nodes)]

    first, *others = map(applied, cluster.nodes)
    return len(first) - 1 == cluster.keys["partitions"] and all(other == first for other in others) and cluster.is_serving()


def keep(cluster: Cluster, target: Path, *nodes: str) -> None:
    """Replaces `target` with the cluster's file and the folders of `nodes`, which must have stopped."""
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    shutil.copy(cluster.config, target)
    # The files from before a flush are links to the logs, which a copy would repeat.
    ignore = shutil.ignore_patterns("lock", "*.removed", "*.tmp", "before-flush-*")
    for node in nodes:
        shutil.copytree(cluster.folder / node, target / node, ignore=ignore)
    trim_segments(target)
    for boot in target.glob("*/boot"):
        # The machine that opens the folder has booted since, even if it is this one. What follows the id stays.
        with boot.open("r+b") as file:
            file.write(b"00000000-0000-0000-0000-000000000000")


@contextlib.contextmanager
def new_archive(name: str) -> Iterator[Path]:
    """Yields an empty folder, whose files then become tests/data/NAME.tar.gz. The name is VERSION/STATE."""

    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)
        path = TESTS / "data" / f"{name}.tar.gz"
        path.parent.mkdir(exist_ok=True)
        with tarfile.open(path, "w:gz") as archive:
            for entry in sorted(Path(folder).iterdir()):
                archive.add(entry, entry.name, filter=anonymous)
    print(f"{path}: {path.stat().st_size >> 10} KiB")


@contextlib.contextmanager
def unpacked(name: str) -> Iterator[Path]:
    """Yields the files of a stored cluster. The name is data/VERSION/STATE, which is an archive, or replay/VERSION."""
    if (TESTS / name).is_dir():
        yield TESTS / name
        return
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "-xzf", TESTS / f"{name}.tar.gz"], cwd=folder, check=True)
        yield Path(folder)


def trim_segments(folder: Path) -> None:
    for segment in folder.glob("**/worker-*/*.seg"):
        data = segment.read_bytes()
        segment.write_bytes(data[: len(data.rstrip(b"\0")) + ZEROS_LEFT])
