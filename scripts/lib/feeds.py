"""Runs `ringfort feed` and a replica among the processes of a cluster."""

import os
import subprocess

from lib.processes import TOOL_SECONDS_MAX, Cluster
from lib.resp import Client


def info(client: Client) -> dict[str, str]:
    lines = client.value("INFO").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def start_feed(cluster: Cluster, *flags: str) -> None:
    target = os.environ.get("TARGET", "redis-7.0")
    command = cluster.command("feed", "--for", target, "--dir", "feed", "--listen", cluster.address("proxy", "feed"), *flags)
    cluster.spawn("feed", command, b"serving the cluster")


def start_replica(cluster: Cluster, *flags: str) -> None:
    port, feed_port = (str(cluster.port("proxy", kind)) for kind in ("replica", "feed"))
    place = ["--bind", cluster.host, "--port", port, "--replicaof", cluster.host, feed_port]
    options = ["--save", "", "--propagation-error-behavior", "panic"]
    cluster.spawn("replica", ["redis-server", *place, *options, *flags], b"Ready to accept")


def feed_client(cluster: Cluster) -> Client:
    return Client(cluster.port("proxy", "feed"))


def replica_client(cluster: Cluster) -> Client:
    return Client(cluster.port("proxy", "replica"))


def cut_over(cluster: Cluster) -> str:
    command = [str(cluster.binary), "feed", "--cut-over", "--dir", "feed"]
    return subprocess.check_output(command, cwd=cluster.folder, text=True, timeout=TOOL_SECONDS_MAX)


def catch_up(cluster: Cluster) -> None:
    """Waits until the replica has a new write of every partition."""
    keys, mark = [f"mark:{n}" for n in range(500)], os.urandom(8).hex()

    def write() -> bool:
        # Under `atomic-multikey` an MSET would hold every partition, and disturb the other clients.
        client = cluster.connect("proxy")
        client.send(*(["SET", key, mark] for key in keys))
        return {client.reply() for _ in keys} == {b"+OK\r\n"}

    def has_all() -> bool:
        return replica_client(cluster).call("MGET", *keys).count(mark.encode()) == len(keys)

    cluster.wait_until("the cluster takes writes", write)
    cluster.wait_until("the replica has caught up", has_all)
