"""Loads of scripts/bench that the load generator does not make. Each returns the part of its report that is read there."""

import csv
import os
import selectors
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import Any

Report = dict[str, Any]


def report(operations: int, rate: float, p99_us: float, cpu_seconds: float) -> Report:
    return {
        "operations": operations,
        "ops_per_second": rate,
        "latency": {"p99_us": p99_us},
        "generator_cpu_us": cpu_seconds * 1e6 / operations,
    }


def redis_benchmark(command: list[str], requests: int, *words: str) -> Report:
    """`command` runs one test of redis-benchmark, or sends `words`."""
    before = sum(os.times()[2:4])
    done = subprocess.run([*command, "-n", str(requests), "--csv", *words], capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise SystemExit(f"redis-benchmark failed: {done.stderr.strip()}")
    [row] = csv.DictReader(line for line in done.stdout.splitlines() if line.startswith('"'))
    return report(requests, float(row["rps"]), float(row["p99_latency_ms"]) * 1000, sum(os.times()[2:4]) - before)


def closed_loop(port: int, clients: list[Iterator[bytes]], reply: bytes, pipeline: int, seconds: float) -> Report:
    """Each client sends its next batch of `pipeline` operations when it has the `reply` to the last."""
    batches: dict[socket.socket, Iterator[bytes]] = {}
    # For each connection, when its batch left and what is still to come of the reply.
    waiting: dict[socket.socket, tuple[float, bytes]] = {}
    latencies = []

    def ask(connection: socket.socket) -> None:
        waiting[connection] = time.monotonic(), reply
        connection.sendall(next(batches[connection]))

    start, cpu_before = time.monotonic(), time.process_time()
    with selectors.DefaultSelector() as selector:
        for client in clients:
            connection = socket.create_connection(("127.0.0.1", port))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            batches[connection] = client
            selector.register(connection, selectors.EVENT_READ, connection)
            ask(connection)
        while waiting:
            if not (ready := selector.select(30)):
                raise SystemExit(f"port {port} did not answer for 30 s")
            for connection in (key.data for key, _ in ready):
                (sent, rest), received = waiting.pop(connection), connection.recv(1 << 16)
                if not received or not rest.startswith(received):
                    raise SystemExit(f"the server answered {received[:200]!r}")
                if rest := rest[len(received) :]:
                    waiting[connection] = sent, rest
                    continue
                now = time.monotonic()
                latencies.append(now - sent)
                if now < start + seconds:
                    ask(connection)
                else:
                    selector.unregister(connection)
                    connection.close()
    operations, took = len(latencies) * pipeline, time.monotonic() - start
    p99 = sorted(latencies)[len(latencies) * 99 // 100]
    return report(operations, operations / took, p99 * 1e6, time.process_time() - cpu_before)
