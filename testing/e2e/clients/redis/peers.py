"""Current servers of Redis and Valkey on the loopback interface, for comparisons."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from starter import free_port, wait_until


class Refusal(str):
    """An error reply."""


class Typed(NamedTuple):
    """A reply of a type that only RESP3 has."""

    kind: str
    value: Any


class Connection:
    """RESP2 and RESP3 without a library's conversions."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=300)
        self.input = self.socket.makefile("rb")

    def call(self, line: str) -> Any:
        reply = self.pipeline([line])[0]
        assert not isinstance(reply, Refusal), f"{line:.100}: {reply}"
        return reply

    def pipeline(self, lines: list[str]) -> list[Any]:
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())
        return [self.read() for _ in lines]

    def exchange(self, commands: list[list[str]]) -> list[Any]:
        """As `pipeline`, for arguments of any content."""
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: list[list[str]]) -> None:
        frames = (f"*{len(it)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in it) for it in commands)
        self.socket.sendall("".join(frames).encode("latin-1"))

    def has_input(self) -> bool:
        """Whether anything unread has arrived. It does not wait."""
        timeout = self.socket.gettimeout()
        self.socket.setblocking(False)
        try:
            return bool(self.input.peek(1))
        finally:
            self.socket.settimeout(timeout)

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def read(self) -> Any:
        line = self.input.readline().decode("latin-1")
        if not line:
            raise ConnectionError("the server closed the connection")
        kind, text = line[0], line[1:-2]
        if kind in "+-:":
            return {"+": str, "-": Refusal, ":": int}[kind](text)
        if kind in ",#(":
            return Typed(kind, text)
        if text == "-1" or kind == "_":
            return None
        if kind == "=":
            return Typed(kind, self.input.read(int(text) + 2)[:-2].decode("latin-1"))
        if kind == "%":
            return Typed(kind, [[self.read(), self.read()] for _ in range(int(text))])
        if kind in "~>":
            return Typed(kind, [self.read() for _ in range(int(text))])
        if kind == "$":
            return self.input.read(int(text) + 2)[:-2].decode("latin-1")
        return [self.read() for _ in range(int(text))]

    def info(self, name: str) -> str:
        return str(self.call("info").split(f"\n{name}:")[1].split()[0])


@contextmanager
def server(name: str, *flags: str) -> Iterator[Connection]:
    """Runs the program in the variable that is named after it, such as REDIS_SERVER or VALKEY_SERVER."""
    port = free_port()
    command = [os.environ[f"{name.upper()}_SERVER"], "--bind", "127.0.0.1", "--port", str(port), "--save", "", *flags]
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen([*command, "--logfile", f"{directory}/log"], cwd=directory) as process,
    ):

        def is_ready() -> bool:
            assert process.poll() is None, f"{name} has ended"
            with open(f"{directory}/log", "a+") as log:
                log.seek(0)
                return "Ready to accept" in log.read()

        try:
            wait_until(is_ready)
            yield Connection(port)
        finally:
            process.kill()


def content(connection: Connection, key: str) -> Any:
    """A key's type, value and expiry times, in a form that is the same on every server."""
    call = connection.call
    kind, expiry = connection.pipeline([f"type {key}", f"pexpiretime {key}"])
    value: Any
    if kind == "hash":
        fields = sorted(call(f"hkeys {key}"))
        names = " ".join(fields)
        value = [fields, *connection.pipeline([f"hmget {key} {names}", f"hpexpiretime {key} fields {len(fields)} {names}"])]
    elif kind == "stream":
        groups = [(it[1], it[7], call(f"xpending {key} {it[1]}")) for it in call(f"xinfo groups {key}")]
        value = [call(f"xrange {key} - +"), groups]
    elif kind == "zset":
        items = call(f"zrange {key} 0 -1 withscores")
        value = [items[::2], [float(score) for score in items[1::2]]]
    elif kind == "set":
        value = sorted(call(f"smembers {key}"))
    else:
        value = call(f"lrange {key} 0 -1" if kind == "list" else f"get {key}")
    return kind, expiry, value
