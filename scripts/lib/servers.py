"""The servers that are measured beside each other, and what their processes use. scripts/bench explains their names."""

import functools
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

from lib.paths import bin_folder, use_temporary_secrets
from lib.resp import Client

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BIN = str(bin_folder())
REDIS = os.environ.get("REDIS", "redis-server")
VALKEY = os.environ.get("VALKEY", "valkey-server")
TICKS = os.sysconf("SC_CLK_TCK")
CLIENTS = 50
# Whether nothing is pinned to a CPU.
IS_TOGETHER = False


def free_ports(count):
    """`count` ports in a row that nobody listens on, below the range from which the system takes ports for connections."""
    ports, port = [], int(os.environ.get("PORT") or random.randrange(10_000, 28_000))
    while len(ports) < count:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                ports.append(port)
            except OSError:
                ports = []
        port += 1
    return ports


def answers(port):
    try:
        with socket.create_connection(("127.0.0.1", port), 1) as client:
            client.settimeout(2)
            client.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$1\r\n1\r\n")
            return client.recv(100).startswith(b"+OK")
    except OSError:
        return False


def children_of(pid):
    with open(f"/proc/{pid}/task/{pid}/children") as file:
        return [int(child) for child in file.read().split()]


def cpu_seconds(pids: list[int]) -> float:
    """User and system time of the processes so far, by the clocks of clock_getcpuclockid(3): /proc counts in steps of 10 ms."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Server:
    """Processes that answer on `port`; `measured` are those whose time counts."""

    def __init__(self, name, dir):
        self.name, self.dir, self.processes, self.measured, self.cluster, self.is_pinned = name, dir, [], [], False, True
        self.port, self.fill_port, self.clients = 0, None, CLIENTS
        # What redis-benchmark reached last, by operation, pipeline and connections.
        self.rates: dict[tuple[str, int, int], float] = {}

    def start(self, *command, pinned=False, wait=None):
        log = open(os.path.join(self.dir, f"{self.name}-{len(self.processes)}.log"), "wb")
        prefix = ["taskset", "-c", "0"] if pinned and not IS_TOGETHER else []
        process = subprocess.Popen([*prefix, *command], stdout=log, stderr=log, cwd=self.dir)
        self.processes.append(process)
        for _ in range(300):
            if wait is None or answers(wait):
                return process
            if process.poll() is not None:
                break
            time.sleep(0.1)
        sys.exit(f"{self.name} did not start: see {log.name}")

    def stop(self):
        for process in reversed(self.processes):
            process.send_signal(signal.SIGINT if "ringfort" in str(process.args) else signal.SIGTERM)
        for process in self.processes:
            process.wait(20)


def redis_like(name: str, binary: str, appendonly: str = "no") -> Callable[[str], Server]:
    def make(dir):
        server = Server(name, dir)
        [server.port] = free_ports(1)
        process = server.start(
            binary, "--port", str(server.port), "--bind", "127.0.0.1", "--save", "", "--appendonly", appendonly,
            "--auto-aof-rewrite-percentage", "0", "--dir", tempfile.mkdtemp(dir=dir), pinned=True, wait=server.port,
        )
        server.measured = [process.pid]
        return server

    return make


def with_replicas(name: str, binary: str, appendonly: str = "no") -> Callable[..., Server]:
    def make(dir: str, rewrite: int = 0, fsync: str = "everysec") -> Server:
        server = Server(name, dir)
        ports = free_ports(3)
        server.port, server.is_pinned = ports[0], False
        for i, port in enumerate(ports):
            replica_of = ["--replicaof", "127.0.0.1", str(ports[0])] if i else []
            process = server.start(
                binary, "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", appendonly,
                "--dir", tempfile.mkdtemp(dir=dir), "--repl-diskless-sync", "no", "--auto-aof-rewrite-percentage", str(rewrite),
                "--appendfsync", fsync, *replica_of, wait=None if i else port,
            )
            server.measured.append(process.pid)
        client = Client(server.port)
        client.value("SET", "x", 2)
        if client.value("WAIT", 2, 30_000) != b"2":
            server.stop()
            sys.exit(f"the replicas of {name} did not connect within 30 s")
        return server

    return make


def twemproxy(dir: str) -> Server:
    """twemproxy in front of three Valkey primaries, each with two replicas and a log that is synced for every write."""
    server, backends = Server("twemproxy", dir), []
    for n in range(3):
        backend = with_replicas(f"twemproxy-{n}", VALKEY, "yes")(dir, fsync="always")
        server.processes += backend.processes
        backends.append(backend.port)
    server.port, stats = free_ports(2)
    config = os.path.join(dir, "nutcracker.yml")
    with open(config, "w") as file:
        file.write(f"pool:\n  listen: 127.0.0.1:{server.port}\n  hash: fnv1a_64\n  distribution: ketama\n  redis: true\n  servers:\n")
        file.writelines(f"   - 127.0.0.1:{backend}:1\n" for backend in backends)
    server.start("nutcracker", "-c", config, "-m", "16384", "-a", "127.0.0.1", "-s", str(stats), wait=server.port)
    server.measured, server.is_pinned = [process.pid for process in server.processes], False
    return server


def cluster_section(replicas: int, partitions: int, io: str | None, durability: str = "buffered") -> str:
    keys = f'name = "bench"\nreplicas = {replicas}\npartitions = {partitions}\ndurability = "{durability}"\n'
    return f"[cluster]\n{keys}" + (f'io = "{io}"\n' if io else "")


def workers(dir: str, binaries: str = BIN, count: int = 2, ports: int = 0, partitions: int = 64, io: str | None = None) -> Server:
    server = Server("workers", dir)
    server.port, peer, first, *_ = free_ports(2 + count)
    tag = os.path.join(dir, f"workers-{server.port}")
    with open(f"{tag}.toml", "w") as file:
        file.write(cluster_section(1, partitions, io))
        file.write(f'[[node]]\nid = "n1"\nclient = "127.0.0.1:{server.port}"\npeer = "127.0.0.1:{peer}"\n')
        file.write(f"worker_port = {first}\n" if ports else "")
    use_temporary_secrets()
    process = server.start(
        os.path.join(binaries, "ringfort"), "node", "--config", f"{tag}.toml", "--id", "n1", "--data-dir", f"{tag}-data",
        "--workers", str(count), wait=server.port,
    )
    server.measured, server.cluster, server.is_pinned = [process.pid], bool(ports), False
    client = Client(server.port)
    for _ in range(300):
        if {b"cluster_state:ok", b"cluster_size:%d" % (count if ports else 1)} <= set(client.value("CLUSTER", "INFO").split()):
            return server
        time.sleep(0.1)
    server.stop()
    sys.exit("the workers were not announced within 30 s")


def ringfort(name, replicas, measure):
    """`measure`: which processes count, and where clients ask: nodes, leader (the first node leads everything), node-proxy
    (the nodes, through the proxy port of the first), proxy or all."""

    def make(
        dir: str, binaries: str = BIN, nodes: int = replicas, partitions: int = 64, io: str | None = None, durability: str = "buffered",
        secret: int = 0, leaders: str = "",
    ) -> Server:
        server = Server(name, dir)
        ports = free_ports(2 + 2 * nodes)
        tag = f"{name}-{ports[0]}"
        config = os.path.join(dir, f"{tag}.toml")
        with open(config, "w") as file:
            file.write(cluster_section(replicas, partitions, io, durability))
            file.write(f'leaders = "{leaders}"\n')
            if secret:
                with tempfile.NamedTemporaryFile("w", dir=dir, delete=False) as secret_file:
                    secret_file.write(os.urandom(32).hex())
                file.write(f'peer_secret_file = "{secret_file.name}"\n')
            file.write(f'[proxy]\nlisten = "127.0.0.1:{ports[0]}"\n')
            for n in range(nodes):
                client, peer = ports[1 + 2 * n], ports[2 + 2 * n]
                file.write(f'[[node]]\nid = "n{n + 1}"\nclient = "127.0.0.1:{client}"\npeer = "127.0.0.1:{peer}"\n')
                if measure == "node-proxy" and n == 0:
                    file.write(f'proxy = "127.0.0.1:{ports[-1]}"\n')
        binary, data = os.path.join(binaries, "ringfort"), os.path.join(dir, f"{tag}-data")
        use_temporary_secrets()
        process = server.start(binary, "up", "--config", config, "--data-dir", data, wait=ports[0])
        children = children_of(process.pid)
        arguments = {pid: open(f"/proc/{pid}/cmdline", "rb").read() for pid in children}
        proxies = [pid for pid in children if b"\0proxy\0" in arguments[pid]]
        others = [pid for pid in children if pid not in proxies]
        first = [pid for pid in others if b"\0n1\0" in arguments[pid]]
        server.cluster = measure == "nodes" and nodes > 1
        server.is_pinned = nodes == 1 or measure == "leader"
        server.port = {"proxy": ports[0], "all": ports[0], "node-proxy": ports[-1]}.get(measure, ports[1])
        server.fill_port = ports[0]
        server.measured = {"leader": first, "proxy": proxies, "all": [*children, process.pid]}.get(measure, others)
        if measure == "leader":
            for n in range(1, nodes):
                drain = [binary, "drain", f"n{n + 1}", "--at", f"127.0.0.1:{ports[0]}"]
                subprocess.run(drain, check=True, stdout=subprocess.DEVNULL)
        if server.is_pinned and not IS_TOGETHER:
            for pid in children:
                cpu = "0" if pid in server.measured else "1"
                subprocess.run(["taskset", "-a", "-p", "-c", cpu, str(pid)], check=True, stdout=subprocess.DEVNULL)
        return server

    return make


SERVERS = {
    "redis": redis_like("redis", REDIS),
    "valkey": redis_like("valkey", VALKEY),
    "redis-log": redis_like("redis-log", REDIS, "yes"),
    "valkey-log": redis_like("valkey-log", VALKEY, "yes"),
    "node": ringfort("node", 1, "nodes"),
    "twemproxy": twemproxy,
    "proxy-only": ringfort("proxy-only", 1, "proxy"),
    "redis-replicas": with_replicas("redis-replicas", REDIS),
    "valkey-replicas": with_replicas("valkey-replicas", VALKEY),
    "redis-replicas-log": with_replicas("redis-replicas-log", REDIS, "yes"),
    "valkey-replicas-log": with_replicas("valkey-replicas-log", VALKEY, "yes"),
    "node3": ringfort("node3", 3, "nodes"),
    "proxy3": ringfort("proxy3", 3, "all"),
    "node-proxy3": ringfort("node-proxy3", 3, "node-proxy"),
    "gathered": functools.partial(ringfort("gathered", 3, "node-proxy"), partitions=16, leaders="auto"),
    "gathered-proxy": functools.partial(ringfort("gathered-proxy", 3, "all"), partitions=16, leaders="auto"),
    "leader": ringfort("leader", 3, "leader"),
    "workers": workers,
}
# Those that only --only asks for.
SPECIAL = ["leader", "workers"]


def start(name, dir):
    """The server of a name such as `node`, `node+partitions=256+clients=500` or `node@../old/target/release`."""
    words, _, binaries = name.partition("@")
    kind, *given = words.split("+")
    options = {key: int(value) if value.isdigit() else value for key, value in (word.split("=") for word in given)}
    clients = options.pop("clients", CLIENTS)
    if binaries:
        options["binaries"] = binaries
    server = SERVERS[kind](dir, **options)
    server.name, server.clients = f"{words}@{os.path.basename(binaries)}" if binaries else words, clients
    return server


def client_pin(server: Server) -> list[str]:
    return ["taskset", "-c", "1"] if server.is_pinned and not IS_TOGETHER else []


def resident_bytes(pids: list[int]) -> int:
    pages = 0
    for pid in pids:
        with open(f"/proc/{pid}/statm") as file:
            pages += int(file.read().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def busy_seconds():
    """What all CPUs have worked so far."""
    with open("/proc/stat") as file:
        user, nice, system, _, _, *interrupts = map(int, file.readline().split()[1:8])
    return (user + nice + system + sum(interrupts)) / TICKS


def finish_work(pids: list[int]) -> None:
    """Waits, for at most 3 s, until the processes are nearly idle. Replicas that lag still owe CPU time to the last load."""
    for _ in range(100):
        before = cpu_seconds(pids)
        time.sleep(0.03)
        if cpu_seconds(pids) - before < 0.006:
            return


def settle(server: Server | None = None) -> None:
    """Waits until what the last load left behind (replicas that catch up, logs that are rewritten, the disk's part) is done:
    on the whole machine, or in the processes of `server`."""
    worked = (lambda: cpu_seconds(server.measured)) if server else busy_seconds
    os.sync()
    for _ in range(60):
        before = worked()
        time.sleep(0.5)
        if worked() - before < 0.1:
            return
