"""Redis servers as the source of a live import: alone, with a replica, under Sentinel or as a cluster."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lib.processes import Cluster, Process, find_free_ports, wait_until
from lib.resp import Client, Word

KINDS = ("alone", "replica", "sentinel", "cluster")
# The least that the manual asks for, with the rights for the cut-over's sample.
RIGHTS = "+psync +replconf +info +client|pause +client|unpause +cluster|slots +cluster|nodes ~* +@read +select"
# A hash tag in the slots of each primary of a cluster.
TAGS = ("{b}", "{c}", "{a}")
SLOTS = ((0, 5460), (5461, 10922), (10923, 16383))


class Server:
    def __init__(self, program: str, parent: Path, config: str, *flags: str) -> None:
        self.program, self.port, self.folder = program, find_free_ports(), Path(tempfile.mkdtemp(dir=parent))
        head = f"bind 127.0.0.1\nport {self.port}\ncluster-port {self.port + 1}\ndir {self.folder}\n"
        (self.folder / "conf").write_text(head + config)
        self.start(*flags)

    def start(self, *flags: Word) -> None:
        self.process = Process(self.folder / "server.log", self.program, self.folder / "conf", *flags)
        self.process.expect("+monitor" if "--sentinel" in flags else "Ready to accept")

    def call(self, *words: Word) -> bytes:
        return Client(self.port, timeout=10).call(*words)

    def shows(self, text: str) -> bool:
        """Whether the server answers, and has the text in its INFO."""
        with contextlib.suppress(OSError):
            return self.process.child.poll() is None and text.encode() in Client(self.port, timeout=1).call("INFO", "replication")
        return False


class Bench:
    """A cluster of Ringfort, a source, and the tools that run between them."""

    def __init__(self, cluster: Cluster, kind: str) -> None:
        self.cluster, self.kind = cluster, kind
        # For each range of slots, its primary and its replica in any order.
        self.sets: list[list[Server]] = []
        self.sentinels: list[Server] = []

    def start(self, program: str) -> None:
        self.cluster.start_all()
        config = f'save ""\nrepl-diskless-sync-delay 0\nbusy-reply-threshold 50\nuser copy on >secret {RIGHTS}\n'
        if self.kind == "cluster":
            config += "cluster-enabled yes\ncluster-node-timeout 3000\ncluster-allow-replica-migration no\n"
        for _ in range(3 if self.kind == "cluster" else 1):
            self.sets.append([])
            self.sets[-1].extend(Server(program, self.cluster.folder, config) for _ in range(1 if self.kind == "alone" else 2))
        first = self.sets[0][0]
        if self.kind == "cluster":
            self.form_cluster()
        elif self.kind != "alone":
            self.sets[0][1].call("REPLICAOF", "127.0.0.1", first.port)
        self.wait_until_healthy()
        if self.kind == "sentinel":
            lines = [f"monitor old 127.0.0.1 {first.port} 1", "down-after-milliseconds old 3000", "failover-timeout old 5000"]
            self.sentinels.append(Server(program, self.cluster.folder, "".join(f"sentinel {line}\n" for line in lines), "--sentinel"))
            self.sentinels[0].process.expect("+slave")

    def form_cluster(self) -> None:
        def replicate(primary: Server, replica: Server) -> None:
            name = Client(primary.port).value("CLUSTER", "MYID")
            wait_until("a replica knows its primary", lambda: replica.call("CLUSTER", "REPLICATE", name) == b"+OK\r\n")

        for epoch, ((primary, _), slots) in enumerate(zip(self.sets, SLOTS, strict=True), 1):
            primary.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
            primary.call("CLUSTER", "ADDSLOTSRANGE", *slots)
        for server in self.servers()[1:]:
            self.sets[0][0].call("CLUSTER", "MEET", "127.0.0.1", server.port, server.port + 1)
        for servers in self.sets:
            replicate(*servers)

    def wait_until_healthy(self) -> None:
        def is_healthy(servers: list[Server]) -> bool:
            return sum(server.shows("master_link_status:up") for server in servers) == len(servers) - 1

        def knows_the_cluster(server: Server) -> bool:
            nodes = server.call("CLUSTER", "NODES")
            return b"state:ok" in server.call("CLUSTER", "INFO") and nodes.count(b"slave") == 3 and b"fail" not in nodes

        wait_until("all replicas follow", lambda: all(map(is_healthy, self.sets)))
        wait_until("the source is whole", lambda: self.kind != "cluster" or all(map(knows_the_cluster, self.servers())))

    def servers(self) -> list[Server]:
        return [server for servers in self.sets for server in servers]

    def primary(self, number: int = 0) -> Server:
        for server in self.sets[number]:
            if self.kind == "alone" or server.shows("role:master"):
                return server
        raise ConnectionError("there is no primary")

    def target(self) -> Client:
        return self.cluster.connect("proxy")

    def url(self) -> str:
        return f"redis://copy:secret@127.0.0.1:{self.primary().port}"

    def follow(self, *flags: Word) -> Process:
        tool = self.cluster.begin("import", self.url(), *flags)
        tool.expect("following the source")
        return tool


@contextlib.contextmanager
def running(kind: str, program: str = "redis-server") -> Iterator[Bench]:
    """Starts the servers, and stops them afterwards. After a failure it prints what the tools have said."""
    with Cluster({"name": "import", "partitions": 16}, is_large=True) as cluster:
        bench = Bench(cluster, kind)
        try:
            bench.start(program)
            yield bench
        except BaseException:
            print("".join(f"-- {tool.log.stem}\n{tool.output()[-4000:]}" for tool in cluster.tools))
            raise
        finally:
            for server in bench.sentinels + bench.servers():
                server.process.kill()
