# mypy: disallow-untyped-defs
"""A request on one port does not wait for the pipelines that are queued on another.

The member is paused while the requests are sent, and the kernel stamps each reply as it arrives. So the check is of order, not of time.
"""

import contextlib
import os
import signal
import socket
import statistics
import struct
import time
from collections.abc import Iterator
from pathlib import Path

import resp
from wire import connect

# Each has a reply of one line, and needs no other member.
COMMANDS = {"redis": resp.request("ping"), "memcached": b"version\r\n"}
DEPTH = 300
QUEUED = 48
AHEAD_MAX = QUEUED // 4
# With several client threads, the kernel may delay the one that has the bystander's request.
ATTEMPTS = 5
SO_TIMESTAMPNS = 35  # Linux's; Python has no name for it
TIMESPEC = struct.Struct("ll")


def check(pid: int, name: str, port: int, bystander_port: int) -> None:
    ahead = statistics.median_low(answered_ahead(pid, COMMANDS[name], port, bystander_port) for _ in range(ATTEMPTS))
    verdict = f"{ahead} of {QUEUED} pipelines on the {name} port were answered before a later request on another port"
    assert ahead <= AHEAD_MAX, verdict
    print(verdict, flush=True)


def answered_ahead(pid: int, command: bytes, port: int, bystander_port: int) -> int:
    with contextlib.ExitStack() as held:
        bystander = held.enter_context(served(connect(bystander_port, "127.0.0.1"), resp.request("ping")))
        *queued, last = [held.enter_context(served(connect(port), command)) for _ in range(QUEUED + 1)]
        with paused(pid):
            for connection in queued:
                connection.sendall(command * DEPTH)
            bystander.sendall(resp.request("ping"))
            # The runtime starts with the connection that became ready last, so that must not be the bystander's.
            last.sendall(command * DEPTH)
        answered_ns = receive(bystander, 1)
        receive(last, DEPTH)
        return sum(receive(connection, DEPTH) < answered_ns for connection in queued)


def served(connection: socket.socket, command: bytes) -> socket.socket:
    """Returns the connection once the member has accepted it."""
    connection.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    connection.sendall(command)
    reply = connection.recv(1 << 10)
    assert reply.startswith((b"+PONG", b"VERSION")), reply
    return connection


@contextlib.contextmanager
def paused(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        while "\nState:\tT" not in Path(f"/proc/{pid}/status").read_text():
            time.sleep(0.001)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def receive(connection: socket.socket, replies: int) -> int:
    """Reads so many replies, and returns when the last of them arrived, in nanoseconds."""
    while True:
        data, stamps, _, _ = connection.recvmsg(1 << 20, socket.CMSG_SPACE(TIMESPEC.size))
        assert data, "the member closed a connection"
        replies -= data.count(b"\n")
        if replies == 0:
            seconds, nanoseconds = TIMESPEC.unpack(stamps[0][2])
            return int(seconds * 10**9 + nanoseconds)
