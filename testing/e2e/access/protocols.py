"""As much of each protocol as it takes to store a secret, and to read it back."""

import base64
import contextlib
import http.client
import json
import socket
import ssl
import struct
from dataclasses import dataclass
from typing import NamedTuple

TIMEOUT_SECONDS = 30
KEY = "/k"
# ZooKeeper's opcodes, and its permission to do everything.
CREATE, GET_DATA, SET_ACL, AUTH, ALL = 1, 4, 7, 100, 31


class Refused(Exception):
    """A server has said no."""


class Login(NamedTuple):
    name: str
    password: str


@dataclass(frozen=True)
class Port:
    """A keyspace's own port, and what its client shows."""

    model: str
    host: str
    number: int
    login: Login | None = None
    is_tls: bool = False
    has_certificate: bool = False


class Answer(NamedTuple):
    status: int
    content_type: str
    body: bytes


def write(port: Port, secret: str) -> str:
    """Stores `secret` in `KEY`, and as the name of a second key."""
    for key in (KEY, f"/{secret}"):
        match port.model:
            case "etcd":
                etcd(port, "kv/put", {"key": encoded(key), "value": encoded(secret)})
            case "zookeeper":
                acl = struct.pack(">ii", 1, ALL) + sized("auth") + sized("")
                zookeeper(port, CREATE, sized(key) + sized(secret) + acl + struct.pack(">i", 0))
                # The parent's ACL decides who may list a node, and delete it.
                zookeeper(port, SET_ACL, sized("/") + acl + struct.pack(">i", -1))
            case "memcached":
                memcached(port, f"set {key} 0 0 {len(secret)}\r\n{secret}", "STORED")
            case _:
                redis(port, f"SET {key} {secret}")
    return secret


def read(port: Port, _secret: str = "") -> str:
    """The reply to a read of `KEY`."""
    match port.model:
        case "etcd":
            return "".join(base64.b64decode(it["value"]).decode() for it in etcd(port, "kv/range", {"key": encoded(KEY)}).get("kvs", []))
        case "zookeeper":
            return zookeeper(port, GET_DATA, sized(KEY) + b"\0").decode(errors="replace")
        case "memcached":
            return memcached(port, f"get {KEY}", "VALUE")
        case _:
            return redis(port, f"GET {KEY}")


def redis(port: Port, command: str) -> str:
    with socket.create_connection((port.host, port.number), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as replies:
        reply = ""
        for line in [f"AUTH {port.login.name} {port.login.password}", command] if port.login else [command]:
            connection.sendall(f"{line}\r\n".encode())
            reply = replies.readline().decode()
            if not reply or reply.startswith("-"):
                raise Refused(reply)
        return replies.readline().decode() if reply.startswith("$") and reply[1] != "-" else reply


def memcached(port: Port, command: str, expected: str) -> str:
    with socket.create_connection((port.host, port.number), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as replies:
        if port.login:
            text = " ".join(port.login)
            connection.sendall(f"set login 0 0 {len(text)}\r\n{text}\r\n".encode())
            replies.readline()
        connection.sendall(f"{command}\r\n".encode())
        reply = replies.readline().decode()
        if not reply.startswith(expected):
            raise Refused(reply)
        return replies.readline().decode() if expected == "VALUE" else reply


def zookeeper(port: Port, opcode: int, record: bytes) -> bytes:
    with socket.create_connection((port.host, port.number), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as replies:

        def exchange(packet: bytes) -> bytes:
            connection.sendall(struct.pack(">i", len(packet)) + packet)
            length = replies.read(4)
            if len(length) < 4:
                raise Refused("the connection was closed")
            return replies.read(int.from_bytes(length, "big"))

        exchange(struct.pack(">iqiqi16s", 0, 0, 10_000, 0, 16, bytes(16)))
        if port.login:
            exchange(struct.pack(">iii", -4, AUTH, 0) + sized("digest") + sized(":".join(port.login)))
        reply = exchange(struct.pack(">ii", 1, opcode) + record)
        if error := struct.unpack(">iqi", reply[:16])[2]:
            raise Refused(f"ZooKeeper's error {error}")
        return reply[16:]


def etcd(port: Port, call: str, message: object) -> dict[str, list[dict[str, str]]]:
    answer = send(port, "POST", f"/v3/{call}", message, {"Authorization": token(port)} if port.login else {})
    if answer.status != 200:
        raise Refused(answer.body)
    return dict(json.loads(answer.body))


def token(port: Port) -> str:
    assert port.login
    answer = send(port, "POST", "/v3/auth/authenticate", port.login._asdict(), {})
    if answer.status != 200:
        raise Refused(answer.body)
    return str(json.loads(answer.body)["token"])


def send(port: Port, method: str, path: str, message: object, headers: dict[str, str]) -> Answer:
    """One HTTP request. Of a stream that does not end, it returns what has come within a second."""
    connection = http.client.HTTPConnection(port.host, port.number, timeout=TIMEOUT_SECONDS)
    if port.is_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations("ca.crt")
        if port.has_certificate:
            context.load_cert_chain("tls.crt", "tls.key")
        connection = http.client.HTTPSConnection(port.host, port.number, timeout=TIMEOUT_SECONDS, context=context)
    with contextlib.closing(connection):
        connection.request(method, path, None if message is None else json.dumps(message), {"Content-Type": "application/json", **headers})
        stream, body = connection.sock, b""
        response = connection.getresponse()
        if response.length is None:
            stream.settimeout(1)
        with contextlib.suppress(TimeoutError):
            while part := response.read1():
                body += part
        return Answer(response.status, response.getheader("Content-Type", ""), body)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def sized(text: str) -> bytes:
    return struct.pack(">i", len(text)) + text.encode()
