"""As much of a Redis client as these tests need."""

import socket
from typing import BinaryIO

from machine import Failed


def call(connection: socket.socket, *words: str) -> list[str]:
    """Sends one command, and returns the strings and numbers of its reply. An error reply is a failure."""
    connection.sendall(f"*{len(words)}\r\n{''.join(map(bulk, words))}".encode())
    with connection.makefile("rb") as replies:
        return read(replies)


def bulk(word: str) -> str:
    return f"${len(word.encode())}\r\n{word}\r\n"


def read(replies: BinaryIO) -> list[str]:
    line = replies.readline().decode().rstrip()
    kind, rest = line[:1], line[1:]
    if kind in ("+", ":"):
        return [rest]
    if kind == "$":
        return [] if rest == "-1" else [replies.read(int(rest) + 2).decode()[:-2]]
    if kind == "*":
        return [item for _ in range(int(rest)) for item in read(replies)]
    raise Failed(f"Redis answered {line!r}")
