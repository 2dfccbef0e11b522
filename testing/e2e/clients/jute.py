"""ZooKeeper's packets, for tests that send what a stock client would not. It shares nothing with the server's codec."""

import socket
import struct
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

CREATE, DELETE, EXISTS, GET_DATA, SET_DATA, GET_ACL, SET_ACL, GET_CHILDREN, SYNC = range(1, 10)
PING, GET_CHILDREN2, CHECK, MULTI, CREATE2, RECONFIG, CHECK_WATCHES, REMOVE_WATCHES, CREATE_CONTAINER = range(11, 20)
CREATE_TTL, MULTI_READ, AUTH, SET_WATCHES, SASL, GET_EPHEMERALS, COUNT_DESCENDANTS = 21, 22, 100, 101, 102, 103, 104
SET_WATCHES2, ADD_WATCH, WHO_AM_I, CLOSE_SESSION = 105, 106, 107, -11
EVENT_XID, PING_XID, AUTH_XID = -1, -2, -4
OPEN_ACL = [(31, "world", "anyone")]


def int32(value: int) -> bytes:
    return struct.pack(">i", value)


def int64(value: int) -> bytes:
    return struct.pack(">q", value)


def buffer(value: bytes | str | None) -> bytes:
    if value is None:
        return int32(-1)
    data = value.encode() if isinstance(value, str) else value
    return int32(len(data)) + data


def vector(items: list[bytes]) -> bytes:
    return int32(len(items)) + b"".join(items)


def acl(entries: Iterable[tuple[int, str, str]]) -> bytes:
    return vector([int32(permissions) + buffer(scheme) + buffer(name) for permissions, scheme, name in entries])


def create(path: str, data: bytes | None = b"", flags: int = 0, entries: Iterable[tuple[int, str, str]] = OPEN_ACL) -> bytes:
    return buffer(path) + buffer(data) + acl(entries) + int32(flags)


def multi(operations: Iterable[tuple[int, bytes]]) -> bytes:
    parts = [int32(opcode) + b"\0" + int32(-1) + body for opcode, body in operations]
    return b"".join(parts) + int32(-1) + b"\1" + int32(-1)


def handshake(session: int = 0, password: bytes = bytes(16), timeout_ms: int = 40_000, zxid: int = 0) -> bytes:
    return buffer(int32(0) + int64(zxid) + int32(timeout_ms) + int64(session) + buffer(password) + b"\0")


def request(opcode: int, body: bytes, xid: int = 1) -> bytes:
    return buffer(int32(xid) + int32(opcode) + body)


class Reader:
    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, layout: str) -> tuple[Any, ...]:
        size = struct.calcsize(">" + layout)
        head, self.rest = self.rest[:size], self.rest[size:]
        return struct.unpack(">" + layout, head)

    def int32(self) -> int:
        return int(self.take("i")[0])

    def buffer(self) -> bytes | None:
        length = self.int32()
        return None if length < 0 else bytes(self.take(f"{length}s")[0])

    def vector(self, item: Callable[[], Any]) -> list[Any]:
        return [item() for _ in range(self.int32())]


class Reply(NamedTuple):
    xid: int
    zxid: int
    error: int
    body: bytes


def dial(host: str) -> socket.socket:
    address, port = host.rsplit(":", 1)
    connection = socket.create_connection((address, int(port)), timeout=90)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def word(host: str, letters: str, seconds: float = 90) -> str:
    with dial(host) as connection:
        connection.settimeout(seconds)
        connection.sendall(letters.encode())
        return connection.makefile().read()


class Connection:
    """`timeout_ms` is 0 if the session was refused, and None if the server closed the connection without an answer."""

    def __init__(self, host: str, session: int = 0, password: bytes = bytes(16), timeout_ms: int = 40_000, zxid: int = 0) -> None:
        self.socket = dial(host)
        self.stream = self.socket.makefile("rb")
        self.events: list[tuple[int, str, int]] = []
        self.xid = 0
        self.socket.sendall(handshake(session, password, timeout_ms, zxid))
        self.timeout_ms, self.session, self.password = None, 0, b""
        if (packet := self.packet()) is not None:
            reader = Reader(packet)
            _, self.timeout_ms, self.session = reader.take("iiq")
            self.password = reader.buffer() or b""

    def packet(self) -> bytes | None:
        """None once the connection is closed."""
        try:
            prefix = self.stream.read(4)
        except ConnectionResetError:
            return None
        return self.stream.read(struct.unpack(">i", prefix)[0]) if prefix else None

    def send(self, *requests: tuple[int, bytes]) -> None:
        packets = []
        for opcode, body in requests:
            self.xid += 1
            packets.append(request(opcode, body, PING_XID if opcode == PING else self.xid))
        self.socket.sendall(b"".join(packets))

    def receive(self) -> Reply | None:
        """The next reply. Events before it are added to `events`."""
        while (packet := self.packet()) is not None:
            reader = Reader(packet)
            xid, zxid, error = reader.take("iqi")
            if xid != EVENT_XID:
                return Reply(xid, zxid, error, reader.rest)
            kind, state = reader.take("ii")
            assert (error, state) == (0, 3)
            self.events.append((kind, (reader.buffer() or b"").decode(), zxid))
        return None

    def call(self, opcode: int, body: bytes = b"") -> Reply:
        self.send((opcode, body))
        reply = self.receive()
        assert reply is not None, f"the connection closed after opcode {opcode}"
        return reply

    def close(self) -> None:
        self.stream.close()
        self.socket.close()
