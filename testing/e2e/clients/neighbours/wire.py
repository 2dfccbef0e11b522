"""Just enough of each protocol to be greedy in it."""

import base64
import http.client
import json
import socket
from typing import Any

# The greedy client has an address of its own, as it would on another machine.
GREEDY = "127.0.0.2"


def connect(port: int, source: str = GREEDY) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), 120, (source, 0))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class Lines:
    """For requests whose reply is one line."""

    def __init__(self, port: int, source: str = GREEDY) -> None:
        self.socket = connect(port, source)
        self.replies = self.socket.makefile("rb")

    def call(self, request: bytes) -> str:
        self.socket.sendall(request)
        return self.replies.readline().decode().strip()


class Http:
    def __init__(self, port: int, source: str = GREEDY) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, 120, (source, 0))

    def call(self, method: str, path: str, body: bytes = b"") -> tuple[int, str]:
        self.connection.request(method, path, body)
        response = self.connection.getresponse()
        return response.status, response.read().decode()

    def etcd(self, path: str, **fields: Any) -> dict[str, Any]:
        reply: dict[str, Any] = json.loads(self.call("POST", "/v3/" + path, etcd_json(fields))[1])
        return reply


def etcd_json(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields, default=lambda data: base64.b64encode(data).decode()).encode()


def http_request(method: str, path: str, body: bytes = b"") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {len(body)}\r\n\r\n".encode() + body
