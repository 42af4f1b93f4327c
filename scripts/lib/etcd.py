"""Three nodes of etcd on loopback ports, and the gRPC calls of its lock."""

import contextlib
import json
import os
import shutil
import socket
import struct
import subprocess
import time
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import NamedTuple

from lib.servers import free_ports

NODES = 3
WAIT_SECONDS = 60
# Frame types and flags of HTTP/2 (RFC 9113, section 6).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4
FRAME_HEADER_BYTES = 9


class Etcd(NamedTuple):
    ports: list[int]
    pids: list[int]

    def etcdctl(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = ["etcdctl", "--endpoints", ",".join(f"http://127.0.0.1:{port}" for port in self.ports), *words]
        environment = os.environ | {"ETCDCTL_API": "3"}
        return subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment)

    def leader_port(self) -> int:
        for node in json.loads(self.etcdctl("endpoint", "status", "--write-out=json").stdout):
            if node["Status"].get("leader") == node["Status"]["header"]["member_id"]:
                return int(node["Endpoint"].rpartition(":")[2])
        raise SystemExit("etcd has no leader")

    def grant_lease(self, seconds: int) -> int:
        return int(json.loads(self.etcdctl("lease", "grant", str(seconds), "--write-out=json").stdout)["ID"])


@contextlib.contextmanager
def running_etcd(folder: Path) -> Iterator[Etcd]:
    if not (shutil.which("etcd") and shutil.which("etcdctl")):
        raise SystemExit("etcd or etcdctl is missing (Debian: apt-get install etcd-server etcd-client)")
    ports = free_ports(2 * NODES)
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    members = ",".join(f"n{n}={peer}" for n, peer in enumerate(urls[NODES:]))
    processes = []
    try:
        for n, (client, peer) in enumerate(zip(urls[:NODES], urls[NODES:], strict=True)):
            command = ["etcd", "--name", f"n{n}", "--data-dir", str(folder / f"etcd{n}"), "--initial-cluster", members]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
            command += ["--initial-advertise-peer-urls", peer, "--quota-backend-bytes", str(8 << 30)]
            with open(folder / "etcd.log", "ab") as log:
                processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        etcd, deadline = Etcd(ports[:NODES], [process.pid for process in processes]), time.monotonic() + WAIT_SECONDS
        while etcd.etcdctl("endpoint", "health").returncode != 0:
            if time.monotonic() > deadline or any(process.poll() is not None for process in processes):
                raise SystemExit(f"etcd did not start: {(folder / 'etcd.log').read_text()[-2000:]}")
            time.sleep(0.1)
        yield etcd
    finally:
        for process in processes:
            process.kill()
            process.wait(WAIT_SECONDS)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields: tuple[int, int | bytes]) -> bytes:
    """A protobuf message of these field numbers and values."""
    return b"".join(
        varint(number << 3) + varint(value) if isinstance(value, int) else varint(number << 3 | 2) + varint(len(value)) + value
        for number, value in fields
    )


def lock_requests(name: str, lease: int) -> tuple[bytes, bytes]:
    """The Txn and the DeleteRange with which etcd's recipe, `concurrency.Mutex`, takes and releases a free lock."""
    key = f"{name}/{lease:x}".encode()
    is_new = message((2, 1), (3, key), (5, 0))  # the key's create revision equals 0
    put, get = message((2, message((1, key), (3, lease)))), message((1, message((1, key))))
    # The owner has the oldest key under the lock's prefix: a range with limit 1, ascending by create revision.
    get_owner = message((1, message((1, f"{name}/".encode()), (2, f"{name}0".encode()), (3, 1), (5, 1), (6, 2))))
    return message((1, is_new), (2, put), (2, get_owner), (3, get), (3, get_owner)), message((1, key))


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Channel:
    """A connection to etcd's KV service, with just enough of HTTP/2 and gRPC for calls with small messages."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection, self.stream, self.received = connection, 1, b""
        # The window is opened once, far enough for ten million replies.
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", (1 << 31) - (1 << 16)))
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + window)

    def call_all(self, method: str, requests: list[bytes]) -> Generator[None, bytes, None]:
        """Sends the requests at once, and takes received bytes until each has succeeded."""
        # HPACK (RFC 7541): POST and http from the static table, then literal values for :path, :authority and content-type.
        path = f"/etcdserverpb.KV/{method}".encode()
        headers = b"\x83\x86\x04%c%s\x01\x04etcd\x0f\x10\x10application/grpc" % (len(path), path)
        frames = []
        for request in requests:
            body = struct.pack(">BI", 0, len(request)) + request
            frames += [frame(HEADERS, END_HEADERS, self.stream, headers), frame(DATA, END_STREAM, self.stream, body)]
            self.stream += 2
        self.connection.sendall(b"".join(frames))
        ended = succeeded = 0
        while ended < len(requests):
            self.received += yield
            for kind, flags, payload in self.take_frames():
                if kind == DATA and len(payload) > 6:
                    # Field 2 follows the five bytes of gRPC and the reply's header. It is `succeeded` or `deleted`.
                    succeeded += payload.startswith(b"\x10\x01", 7 + payload[6])
                elif kind == HEADERS:
                    ended += flags & END_STREAM
                elif kind in (SETTINGS, PING) and not flags & ACK:
                    self.connection.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
                elif kind in (RST_STREAM, GOAWAY):
                    raise SystemExit(f"etcd has ended a call of {method}: {payload!r}")
        if succeeded != ended:
            raise SystemExit(f"{ended - succeeded} calls of {method} have failed")

    def take_frames(self) -> Iterator[tuple[int, int, bytes]]:
        """The type, flags and payload of each complete frame."""
        start, received = 0, self.received
        while (end := start + FRAME_HEADER_BYTES + int.from_bytes(received[start : start + 3])) <= len(received):
            yield received[start + 3], received[start + 4], received[start + FRAME_HEADER_BYTES : end]
            start = end
        self.received = received[start:]
