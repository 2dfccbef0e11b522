"""Redis' protocol without a library's conversions or retries. A text is Latin-1, so that it can hold any bytes."""

import socket
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple


class Refusal(str):
    """An error reply."""


class Typed(NamedTuple):
    """A reply of a type that only RESP3 has."""

    kind: str
    value: Any


def bulks(words: Iterable[object]) -> list[bytes]:
    encoded = (word if isinstance(word, bytes) else str(word).encode("latin-1") for word in words)
    return [b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded]


def request(*words: object) -> bytes:
    return b"*%d\r\n%b" % (len(words), b"".join(bulks(words)))


class Stream:
    """RESP2 and RESP3 on a connected socket."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.input = connected.makefile("rb")

    def exchange(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        self.send(commands)
        return [self.read() for _ in commands]

    def send(self, commands: Sequence[Sequence[object]]) -> None:
        self.socket.sendall(b"".join(request(*words) for words in commands))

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


class Connection(Stream):
    """To a port of the loopback interface. It also takes commands as they are typed."""

    def __init__(self, port: int) -> None:
        super().__init__(socket.create_connection(("127.0.0.1", port), timeout=300))
        self.port = port

    def call(self, line: str) -> Any:
        reply = self.pipeline([line])[0]
        assert not isinstance(reply, Refusal), f"{line:.100}: {reply}"
        return reply

    def pipeline(self, lines: list[str]) -> list[Any]:
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())
        return [self.read() for _ in lines]

    def info(self, name: str) -> str:
        return str(self.call("info").split(f"\n{name}:")[1].split()[0])
