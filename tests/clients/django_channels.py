"""A chat of Django Channels on three server processes, through a proxy: MODE PORT PROTOCOL PID-TO-KILL.

Each process has its own key for messages, and `group_send` writes the keys of all processes in one script.
"""

import multiprocessing
import signal
import socket
import sys
from contextlib import ExitStack

import uvicorn
from channels.generic.websocket import AsyncWebsocketConsumer
from django.conf import settings
from steps import OUTAGE, step, writes_while_killing
from websockets.sync.client import ClientConnection, connect

PORT, VICTIM = int(sys.argv[2]), int(sys.argv[4])
SERVERS = 3
# So many rooms that the victim leads the keys of some.
ROOMS = 12
layer = {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": [("127.0.0.1", PORT)]}}
settings.configure(CHANNEL_LAYERS={"default": layer})


class Chat(AsyncWebsocketConsumer):
    """Sends each message to everybody in the room that the path names."""

    async def connect(self) -> None:
        self.room = self.scope["path"].strip("/")
        await self.channel_layer.group_add(self.room, self.channel_name)
        await self.accept()

    async def disconnect(self, _code: int) -> None:
        await self.channel_layer.group_discard(self.room, self.channel_name)

    async def receive(self, text_data: str) -> None:
        await self.channel_layer.group_send(self.room, {"type": "said", "text": text_data})

    async def said(self, event: dict[str, str]) -> None:
        await self.send(event["text"])


def serve(listener: socket.socket) -> None:
    # The server must also end if this script is killed for taking too long.
    signal.alarm(130)
    uvicorn.Server(uvicorn.Config(Chat.as_asgi(), lifespan="off", log_level="warning")).run([listener])


def start_server() -> int:
    """Starts a server process that ends with this script, and returns its port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        multiprocessing.get_context("fork").Process(target=serve, args=[listener], daemon=True).start()
        return listener.getsockname()[1]


def join(room: str) -> list[ClientConnection]:
    """Connects one member through each server."""
    return [connections.enter_context(connect(f"ws://127.0.0.1:{port}/{room}", proxy=None)) for port in ports]


def say(members: list[ClientConnection], n: int) -> None:
    """A message that arrives twice, or in another room, is noticed by the next call for that room."""
    members[n % SERVERS].send(str(n))
    assert [member.recv(OUTAGE) for member in members] == [str(n)] * SERVERS


def broadcast() -> None:
    members = join("lobby")
    for n in range(2 * SERVERS):
        say(members, n)


def failover() -> None:
    rooms = [join(f"room{n}") for n in range(ROOMS)]
    writes_while_killing(VICTIM, lambda n: say(rooms[n // SERVERS % ROOMS], n))


ports = [start_server() for _ in range(SERVERS)]
with ExitStack() as connections:
    for check in (broadcast, failover):
        step(check)
