"""A client for scripts that set up servers on this machine: commands go out, replies come back as their bytes."""

import itertools
import socket
from collections.abc import Iterable, Sequence

Word = str | bytes | int
# Elements in one command of `add_all`, and commands under way in `call_all`.
BATCH = 500


def encode(words: Sequence[Word]) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Client:
    def __init__(self, port: int, host: str = "127.0.0.1", timeout: float = 120) -> None:
        self.stream = socket.create_connection((host, port), timeout=timeout).makefile("rwb")

    def send(self, *commands: Sequence[Word]) -> None:
        self.stream.write(b"".join(map(encode, commands)))
        self.stream.flush()

    def reply(self) -> bytes:
        line = self.stream.readline()
        if not line:
            raise ConnectionError("the server closed the connection")
        if line[:1] == b"*":
            return line + b"".join(self.reply() for _ in range(int(line[1:])))
        if line[:1] == b"$" and line != b"$-1\r\n":
            return line + self.stream.read(int(line[1:]) + 2)
        return line

    def call(self, *words: Word) -> bytes:
        """The bytes of the reply, also of an error."""
        self.send(words)
        return self.reply()

    def value(self, *words: Word) -> bytes:
        """The text of a reply that is a string or a number; an error ends the script."""
        reply = checked(words, self.call(*words))
        return reply.split(b"\r\n", 1)[1][:-2] if reply[:1] == b"$" else reply[1:-2]

    def call_all(self, commands: Iterable[Sequence[Word]]) -> list[bytes]:
        """In a pipeline; an error ends the script."""
        rest, replies = iter(commands), []
        while batch := list(itertools.islice(rest, BATCH)):
            self.send(*batch)
            replies += [checked(command, self.reply()) for command in batch]
        return replies

    def add_all(self, name: str, key: str, elements: Iterable[Sequence[Word]]) -> None:
        """Fills a collection by the command `name`; an element is the words that it takes there."""
        rest = iter(elements)
        while batch := list(itertools.islice(rest, BATCH)):
            self.value(name, key, *itertools.chain.from_iterable(batch))


def checked(command: Sequence[Word], reply: bytes) -> bytes:
    if reply[:1] == b"-":
        raise SystemExit(f"{command[0]!s}: {reply[1:-2].decode(errors='replace')}")
    return reply
