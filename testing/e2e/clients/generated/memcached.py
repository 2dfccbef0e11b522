"""Sends the same pipelines to memcached and to three members, and compares the replies and then the items.

Several clients send at once, each on its own key, so that a member merges their writes.
CAS values are replaced by the order in which they were first seen, lifetimes are rounded, and keys are decoded.
"""

# mypy: disallow-untyped-defs

import base64
import getpass
import re
import socket
import subprocess
from dataclasses import dataclass
from typing import Any, NamedTuple

from comparison import (
    COUNT,
    TIMEOUT_SECONDS,
    chance,
    expect,
    reached,
    recent,
    rng,
    steps,
    three_members,
)
from memcached_requests import (
    HEADER,
    TTL_UNIT,
    Request,
    binary,
    classic,
    lines,
    meta,
    packet,
)
from starter import free_port, wait_until

KEYS = ["a", "b:1", "c" * 180]
NOOP, FLUSH, APPEND = 0x0A, 0x08, 0x0E
ENDS = {False: lines("mn"), True: packet(NOOP)}
OUTCOMES = ["STORED", "NOT_STORED", "EXISTS", "NOT_FOUND", "DELETED", "TOUCHED", "VALUE", "OK", "number"]
OUTCOMES += ["ERROR", "CLIENT_ERROR", "SERVER_ERROR", "HD", "VA", "EN", "NF", "NS", "EX", "flag W", "flag X", "flag Z"]
OUTCOMES += [f"binary status {status}" for status in (0, 1, 2, 3, 5, 6, 0x81)]


class Pipeline(NamedTuple):
    key: str
    requests: list[Request]
    is_binary: bool = False
    # The number of the CAS value that the requests carry.
    cas: int = 0


class Server:
    def __init__(self, ports: list[int]) -> None:
        self.streams = {
            (member, key, is_binary): socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS).makefile("rwb")
            for member, port in enumerate(ports)
            for key in KEYS
            for is_binary in ENDS
        }
        self.cas_values = [0]

    def exchange(self, member: int, pipelines: list[Pipeline]) -> list[list[Any]]:
        streams = [self.streams[member, it.key, it.is_binary] for it in pipelines]
        for stream, it in zip(streams, pipelines, strict=True):
            stream.write(b"".join(request.encode(self.cas_values[it.cas]) for request in [*it.requests, ENDS[it.is_binary]]))
        for stream in streams:
            stream.flush()
        return [(self.packets if it.is_binary else self.lines)(stream) for stream, it in zip(streams, pipelines, strict=True)]

    def number(self, cas: int) -> int:
        if cas not in self.cas_values:
            self.cas_values.append(cas)
        return self.cas_values.index(cas)

    def packets(self, stream: Any) -> list[Any]:
        replies: list[Any] = []
        while True:
            magic, opcode, key_size, extras_size, status, size, opaque, cas = HEADER.unpack(stream.read(HEADER.size))
            if opcode == NOOP:
                return replies
            replies.append((f"binary status {status}", magic, opcode, key_size, extras_size, opaque, self.number(cas), stream.read(size)))

    def lines(self, stream: Any) -> list[Any]:
        replies = []
        while (line := stream.readline().decode()) != "MN\r\n":
            assert line.endswith("\r\n"), "the connection was closed"
            line = re.sub(r"( c|^VALUE \S+ \d+ \d+ )(\d+)", lambda it: f"{it[1]}{self.number(int(it[2]))}", line)
            line = re.sub(r" k(\S+) b", lambda it: f" k{base64.b64decode(it[1]).decode()}", line)
            words = re.sub(r" t(\d+)", lambda it: f" t{round(int(it[1]) / TTL_UNIT)}", line)[:-2].split(" ")
            size_at = {"VALUE": 3, "VA": 1}.get(words[0])
            replies.append((*words, stream.read(int(words[size_at]) + 2)) if size_at else tuple(words))
        return replies


@dataclass
class Item:
    """What the generator knows of a key."""

    key: str
    versions: list[int]
    data: bytes | None = None

    def counts_alike(self) -> bool:
        """Besides the documented differences, memcached refuses some numbers from 2**63 on, depending on its memory's contents."""
        number = re.fullmatch(rb"\s*[+-]?(\d+)(\s.*)?", self.data or b"", re.DOTALL)
        return int(number[1]) < 2**63 and not number[2] if number else self.data != b""

    def pipeline(self) -> Pipeline:
        is_binary = chance(0.3)
        requests = [(binary if is_binary else rng.choice([classic, meta]))(self.key) for _ in range(rng.randint(1, 3))]
        counts = [it for it in requests if it.is_arithmetic]
        if counts and self.counts_alike():
            # Arithmetic needs a known item. Appending nothing then clears the marks that memcached may have kept.
            requests = [counts[0], packet(APPEND, b"", self.key) if is_binary else lines(f"append {self.key} 0 0 0", "")]
        else:
            requests = [it for it in requests if not it.is_arithmetic]
        cas = self.versions[-1] if chance(0.6) else 0 if chance(0.1) else rng.choice(self.versions)
        return Pipeline(self.key, requests, is_binary, cas)


def compare(memcached: Server, althing: Server, pipelines: list[Pipeline]) -> None:
    member = rng.randrange(3)
    for it, wanted, found in zip(pipelines, memcached.exchange(member, pipelines), althing.exchange(member, pipelines), strict=True):
        recent.append(f"n{member + 1} {[request.encode(it.cas)[:300] for request in it.requests]}")
        expect(found, wanted)
        reached.update("number" if reply[0].isdigit() else reply[0] for reply in wanted)
        reached.update(f"flag {flag}" for reply in wanted for flag in "WXZ" if flag in reply)


def compare_items(memcached: Server, althing: Server, items: list[Item]) -> None:
    member, reads = rng.randrange(3), [Pipeline(it.key, [lines(f"gets {it.key}")]) for it in items]
    for item, wanted, found in zip(items, memcached.exchange(member, reads), althing.exchange(member, reads), strict=True):
        item.data = None
        if wanted[0][0] == "VALUE":
            _, _, flags, _, cas, block = wanted[0]
            item.versions.append(int(cas))
            if padded := re.fullmatch(rb"(\d+) +\r\n", block):
                wanted[0] = ("VALUE", item.key, flags, str(len(padded[1])), cas, padded[1] + b"\r\n")
                compare(memcached, althing, [Pipeline(item.key, [lines(f"delete {item.key}")])])
            else:
                item.data = block[:-2]
        expect(found, wanted)


def is_serving(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection:
        connection.sendall(b"get a\r\n")
        return connection.recv(5) == b"END\r\n"


def run(port: int) -> None:
    with three_members("memcached") as cluster:
        ports = [member.ports["memcached"] for member in cluster.members]
        wait_until(lambda: all(map(is_serving, [port, *ports])), despite=(OSError,))
        memcached, althing = Server([port] * 3), Server(ports)
        items = [Item(key, [0]) for key in KEYS]
        flushes = [Pipeline(KEYS[0], [lines("flush_all")]), Pipeline(KEYS[0], [packet(FLUSH)], is_binary=True)]
        for _ in steps(COUNT // 2, OUTCOMES):
            compare(memcached, althing, [rng.choice(flushes)] if chance(0.01) else [it.pipeline() for it in items])
            compare_items(memcached, althing, items)


def main() -> None:
    port = free_port()
    options = ["--threads=1", "--extended=no_lru_maintainer,no_lru_crawler"]
    with subprocess.Popen(["memcached", "--listen=127.0.0.1", f"--port={port}", f"--user={getpass.getuser()}", *options]) as process:
        try:
            run(port)
        finally:
            process.kill()


if __name__ == "__main__":
    main()
