"""Clients that each increment a counter of their own over TLS, and note everything that an application would notice."""

import base64
import http.client
import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count

# Longer than a member waits for a leader before it refuses.
ANSWER_SECONDS = 15
CONNECT_SECONDS = 2
REST_SECONDS = 0.03


class RefusedError(Exception):
    """The server has answered with an error."""


def exchange(connection: ssl.SSLSocket, request: str) -> str:
    connection.sendall(f"{request}\r\n".encode())
    with connection.makefile("rb") as reader:
        if line := reader.readline():
            return line.decode().strip()
    raise ConnectionResetError


def redis(connection: ssl.SSLSocket, key: str) -> int:
    reply = exchange(connection, f"INCR {key}")
    if not reply.startswith(":"):
        raise RefusedError(reply)
    return int(reply[1:])


def memcached(connection: ssl.SSLSocket, key: str) -> int:
    reply = exchange(connection, f"incr {key} 1")
    if reply == "NOT_FOUND" and exchange(connection, f"add {key} 0 0 1\r\n1") == "STORED":
        return 1
    if not reply.isdigit():
        raise RefusedError(reply)
    return int(reply)


def etcd(connection: ssl.SSLSocket, key: str) -> int:
    """The counter is the key's version."""
    body = json.dumps({"key": base64.b64encode(key.encode()).decode(), "prev_kv": True})
    connection.sendall(f"POST /v3/kv/put HTTP/1.1\r\nHost: althing\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    response = http.client.HTTPResponse(connection)
    response.begin()
    answer = response.read().decode()
    if response.status != http.HTTPStatus.OK:
        raise RefusedError(answer)
    return int(json.loads(answer).get("prev_kv", {}).get("version", 0)) + 1


@dataclass
class Seen:
    """What one client has seen since it was last asked."""

    done: int = 0
    # Increments that were acknowledged and are gone, and those that ran although their reply never came.
    lost: int = 0
    doubled: int = 0
    errors: list[str] = field(default_factory=list)
    pause_seconds: float = 0


class Counter:
    """It stays with one member until that closes the connection, and then repeats its request at the next."""

    def __init__(self, increment: Callable[[ssl.SSLSocket, str], int], port: int, first: int) -> None:
        self.name = f"{increment.__name__}-{first}"
        self.increment = increment
        self.port = port
        self.first = first
        self.lock = threading.Lock()
        self.seen = Seen()
        self.value = 0
        self.counted_at = time.monotonic()

    def start(self, tls: ssl.SSLContext, resolve: Callable[[], Sequence[str]]) -> None:
        """`resolve` stands for DNS: it returns the members' current addresses."""
        threading.Thread(target=self.run, args=(tls, resolve), daemon=True).start()

    def take(self) -> Seen:
        with self.lock:
            seen = self.seen
            self.seen = Seen()
        return seen

    def run(self, tls: ssl.SSLContext, resolve: Callable[[], Sequence[str]]) -> None:
        for turn in count(self.first):
            time.sleep(REST_SECONDS)
            addresses = resolve()
            address = addresses[turn % len(addresses)]
            try:
                connection = tls.wrap_socket(socket.create_connection((address, self.port), CONNECT_SECONDS), server_hostname=address)
            except OSError:
                continue
            with connection:
                connection.settimeout(ANSWER_SECONDS)
                self.count_on(connection)

    def count_on(self, connection: ssl.SSLSocket) -> None:
        while True:
            try:
                value = self.increment(connection, self.name)
            except (RefusedError, TimeoutError) as error:
                with self.lock:
                    self.seen.errors.append(f"{type(error).__name__}: {error}")
                return
            except (OSError, http.client.HTTPException):
                return
            now = time.monotonic()
            with self.lock:
                self.seen.done += 1
                self.seen.lost += max(0, self.value + 1 - value)
                self.seen.doubled += max(0, value - self.value - 1)
                self.seen.pause_seconds = max(self.seen.pause_seconds, now - self.counted_at)
                self.value = value
                self.counted_at = now
            time.sleep(REST_SECONDS)
