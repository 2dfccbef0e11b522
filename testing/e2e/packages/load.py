"""Clients that insert distinct numbers through the client Service, and record which inserts were acknowledged."""

import base64
import http.client
import itertools
import json
import socket
import ssl
import threading
import time
from typing import Any, Protocol

import resp
from machine import Failed, check

PAUSE_SECONDS = 0.05
TIMEOUT_SECONDS = 5
NAME = "inserted-numbers"
PREFIX = f"{NAME}/"


class Connection(Protocol):
    def __init__(self, host: str, tls: ssl.SSLContext) -> None: ...
    def insert(self, number: int) -> None: ...
    def read(self) -> set[int]: ...
    def close(self) -> None: ...


class Etcd:
    """A key for each number, by etcd's JSON gateway."""

    def __init__(self, host: str, tls: ssl.SSLContext) -> None:
        self.http = http.client.HTTPSConnection(host, 2379, timeout=TIMEOUT_SECONDS, context=tls)

    def insert(self, number: int) -> None:
        self.call("put", {"key": encoded(f"{PREFIX}{number}")})

    def read(self) -> set[int]:
        found = self.call("range", {"key": encoded(PREFIX), "range_end": encoded(PREFIX + "~")}).get("kvs", [])
        return {int(base64.b64decode(pair["key"]).decode().removeprefix(PREFIX)) for pair in found}

    def close(self) -> None:
        self.http.close()

    def call(self, method: str, request: dict[str, str]) -> Any:
        try:
            self.http.request("POST", f"/v3/kv/{method}", json.dumps(request))
            response = self.http.getresponse()
            body = response.read()
        except http.client.HTTPException as error:
            raise Failed(f"{method} got no answer") from error
        check(response.status == 200, f"{method} is answered with {response.status}: {body!r}")
        return json.loads(body)


class Redis:
    """One set."""

    def __init__(self, host: str, tls: ssl.SSLContext) -> None:
        self.connection = resp.Stream(tls.wrap_socket(socket.create_connection((host, 6379), TIMEOUT_SECONDS), server_hostname=host))

    def insert(self, number: int) -> None:
        self.call("SADD", NAME, str(number))

    def read(self) -> set[int]:
        return set(map(int, self.call("SMEMBERS", NAME)))

    def close(self) -> None:
        self.connection.close()

    def call(self, *words: str) -> Any:
        (reply,) = self.connection.exchange([words])
        check(not isinstance(reply, resp.Refusal), f"{words[0]} is answered with {reply}")
        return reply


class Writer:
    """One client. It writes until the test ends, and connects again after every failure."""

    def __init__(self, kind: type[Connection], host: str, tls: ssl.SSLContext) -> None:
        self.kind, self.host, self.tls = kind, host, tls
        self.sent = 0
        # The time of each acknowledgement, by number.
        self.acknowledged: dict[int, float] = {}
        self.reported = 0
        threading.Thread(target=self.write, daemon=True).start()

    def write(self) -> None:
        while True:
            try:
                self.write_until_failure()
            except (Failed, OSError):
                time.sleep(PAUSE_SECONDS)

    def write_until_failure(self) -> None:
        connection = self.kind(self.host, self.tls)
        try:
            while True:
                self.sent += 1
                connection.insert(self.sent)
                self.acknowledged[self.sent] = time.monotonic()
                time.sleep(PAUSE_SECONDS)
        finally:
            connection.close()

    def read(self, member: str) -> set[int]:
        connection = self.kind(member, self.tls)
        try:
            return connection.read()
        finally:
            connection.close()

    def check_found(self, acknowledged: set[int], found: set[int], member: str) -> None:
        """`found` was read after all of `acknowledged` had been acknowledged."""
        lost = sorted(acknowledged - found)
        check(not lost, f"{self.kind.__name__}: {member} has lost acknowledged writes: {lost[:20]}")
        check(max(found, default=0) <= self.sent, f"{self.kind.__name__}: {member} has a write that was never sent")

    def report(self) -> str:
        """What has happened since the last report."""
        times = list(self.acknowledged.values())[max(self.reported - 1, 0) :]
        self.reported = len(self.acknowledged)
        longest = max(later - earlier for earlier, later in itertools.pairwise(times))
        return f"{self.kind.__name__} {self.reported} in all, longest pause {longest:.1f} s"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
