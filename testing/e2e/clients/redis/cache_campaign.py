"""Runs Redis and memcached caches on members under hard memory limits, beside Valkey and memcached.

All four get the same requests at a fixed rate: read a key, and write it if it is missing. The size of new values changes with each phase,
and one key in twelve of every earlier phase stays in use. Althing gets no `maxmemory`, so only its members' memory limits it. The peers
get that share as their limit.

It fails if a write is refused, a value is wrong, a process ends, or a hit ratio is more than a tenth below Valkey's. It needs Linux, and
the right to create memory cgroups.
"""

import argparse
import contextlib
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from starter import Member, free_port

VALUE_SIZES = [1_000, 3_000, 400, 30_000, 8_000, 1_800]  # one for each phase
TICKS_PER_SECOND = 5
READS_PER_PHASE = 3  # times the keys that fit
HOT_EVERY = 12
HOT_ROUNDS_PER_PHASE = 5
KEY_OVERHEAD = 80
MIB = 1 << 20

Item = tuple[bytes, int]  # a key, and the size of its value


def value_of(key: bytes, size: int) -> bytes:
    return key.ljust(size, b".")


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb", buffering=1 << 18)

    def line(self) -> bytes:
        line = self.replies.readline()
        if not line:
            raise ConnectionError("the server closed the connection")
        return line[:-2]

    def call(self, line: bytes) -> bytes:
        self.socket.sendall(line + b"\r\n")
        return self.line()

    def get(self, keys: list[bytes]) -> list[bytes | None]:
        raise NotImplementedError

    def set(self, items: list[Item]) -> list[bytes]:
        """Returns the refusals."""
        raise NotImplementedError


C = TypeVar("C", bound=Client)


class Redis(Client):
    def get(self, keys: list[bytes]) -> list[bytes | None]:
        self.socket.sendall(b"".join(b"*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n" % (len(key), key) for key in keys))
        return [self.bulk(self.line()) for _ in keys]

    def bulk(self, head: bytes) -> bytes | None:
        assert head.startswith(b"$"), head
        return None if head == b"$-1" else self.replies.read(int(head[1:]) + 2)[:-2]

    def set(self, items: list[Item]) -> list[bytes]:
        command = b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"
        self.socket.sendall(b"".join(command % (len(key), key, size, value_of(key, size)) for key, size in items))
        return [reply for _ in items if (reply := self.line()) != b"+OK"]

    def info(self) -> dict[bytes, bytes]:
        lines = (self.bulk(self.call(b"INFO")) or b"").split()
        return {name: value for name, _, value in (line.partition(b":") for line in lines)}


class Memcached(Client):
    def get(self, keys: list[bytes]) -> list[bytes | None]:
        found = {}
        line = self.call(b"get " + b" ".join(keys))
        while line != b"END":
            assert line.startswith(b"VALUE"), line
            _, key, _, size = line.split()
            found[key] = self.replies.read(int(size) + 2)[:-2]
            line = self.line()
        return [found.get(key) for key in keys]

    def set(self, items: list[Item]) -> list[bytes]:
        self.socket.sendall(b"".join(b"set %s 0 0 %d\r\n%s\r\n" % (key, size, value_of(key, size)) for key, size in items))
        return [reply for _ in items if (reply := self.line()) != b"STORED"]


@dataclass
class Cache:
    """One system under test, and what its clients have seen."""

    name: str
    processes: list[subprocess.Popen[bytes]]
    clients: list[Client]
    reads: int = 0
    hits: int = 0
    writes: int = 0
    refusals: list[bytes] = field(default_factory=list)
    anonymous: list[int] = field(default_factory=list)  # of the largest process, each second

    def serve(self, tick: int, items: list[Item]) -> None:
        client = self.clients[tick % len(self.clients)]
        missing = []
        for (key, size), value in zip(items, client.get([key for key, _ in items]), strict=True):
            if value is None:
                missing.append((key, size))
            else:
                assert value == value_of(key, size), f"{self.name} has a wrong value for {key!r}"
        self.refusals += client.set(missing)
        self.reads += len(items)
        self.hits += len(items) - len(missing)
        self.writes += len(missing)

    def memory(self, figure: str) -> int:
        """The highest of its processes."""
        assert all(process.poll() is None for process in self.processes), f"a process of {self.name} has ended"
        statuses = [Path(f"/proc/{process.pid}/status").read_text() for process in self.processes]
        return max(int(status.split(f"{figure}:")[1].split()[0]) << 10 for status in statuses)

    def hit_ratio(self) -> float:
        return self.hits / self.reads


def requests(cache_bytes: int, ticks_per_phase: int) -> Iterator[list[Item]]:
    """The keys of each tick. A phase reads from twice as many keys as fit, and prefers the first."""
    rng = random.Random(1)
    hot: list[Item] = []
    for phase, size in enumerate(VALUE_SIZES):
        fitting = cache_bytes // (size + KEY_OVERHEAD)
        reads = max(1, READS_PER_PHASE * fitting // ticks_per_phase)
        stride = max(1, ticks_per_phase // HOT_ROUNDS_PER_PHASE)
        for tick in range(ticks_per_phase):
            fresh = [(b"%d:%d" % (phase, int(2 * fitting * rng.random() ** 2)), size) for _ in range(reads)]
            yield fresh + hot[tick % stride :: stride]
        hot += [(b"%d:%d" % (phase, number), size) for number in range(0, fitting, HOT_EVERY)]


def connect(kind: type[C], port: int, command: bytes, expected: bytes) -> C:
    """Repeats `command` until the server is up and accepts it."""
    deadline = time.monotonic() + 120
    while True:
        with contextlib.suppress(OSError):
            client = kind(port)
            if client.call(command) == expected:
                return client
        assert time.monotonic() < deadline, f"port {port} does not accept {command!r}"
        time.sleep(0.2)


class Machine:
    """Starts the servers. `cleanup` ends them."""

    def __init__(self, cleanup: contextlib.ExitStack, directory: Path) -> None:
        self.cleanup = cleanup
        self.directory = directory

    def start(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.directory / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def cgroup(self, name: str, limit_bytes: int) -> Path:
        version_1 = Path("/sys/fs/cgroup/memory")
        root, limit = (version_1, "memory.limit_in_bytes") if version_1.is_dir() else (version_1.parent, "memory.max")
        group = root / f"althing-cache-{os.getpid()}-{name}"
        group.mkdir()
        self.cleanup.callback(group.rmdir)
        (group / limit).write_text(str(limit_bytes))
        return group

    def cluster(self, althing: str, service: str, limit_bytes: int) -> tuple[list[subprocess.Popen[bytes]], list[int]]:
        """Three members, and the service's port on each."""

        def limited(name: str) -> list[str]:
            return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.cgroup(f"{service}-{name}", limit_bytes) / "cgroup.procs")]

        members = self.cleanup.enter_context(Member.cluster(althing, 3, listen=[service], launcher=limited))
        return [it.process for it in members], [it.ports[service] for it in members]


def start_caches(machine: Machine, options: argparse.Namespace) -> tuple[list[Cache], int]:
    """Valkey comes first. Returns them, and the size that each may have."""
    althing, limit_bytes = str(Path(options.althing).resolve()), options.limit_mib * MIB
    members, ports = machine.cluster(althing, "redis", limit_bytes)
    clients = [connect(Redis, port, b"CONFIG SET maxmemory-policy allkeys-lru", b"+OK") for port in ports]
    redis = Cache("Althing, Redis", members, list(clients))
    members, ports = machine.cluster(althing, "memcached", limit_bytes)
    unlimited = b"cache_memlimit %d" % (4 * options.limit_mib)
    items = Cache("Althing, memcached", members, [connect(Memcached, port, unlimited, b"OK") for port in ports])
    time.sleep(1)  # until the members have measured the new keyspace
    share_mib = round(int(clients[0].info()[b"althing_memory_share"]) / MIB)

    valkey_port, memcached_port = free_port(), free_port()
    flags = f"--bind 127.0.0.1 --port {valkey_port} --maxmemory {share_mib}mb --maxmemory-policy allkeys-lru --save".split()
    valkey = machine.start("valkey", [options.valkey, *flags, ""])
    memcached = machine.start("memcached", [options.memcached, *f"-u nobody -l 127.0.0.1 -p {memcached_port} -m {share_mib}".split()])
    return [
        Cache("Valkey", [valkey], [connect(Redis, valkey_port, b"PING", b"+PONG")]),
        redis,
        Cache("memcached", [memcached], [connect(Memcached, memcached_port, b"flush_all", b"OK")]),
        items,
    ], share_mib * MIB


def run(caches: list[Cache], cache_bytes: int, minutes: float) -> None:
    ticks_per_phase = int(minutes * 60 * TICKS_PER_SECOND / len(VALUE_SIZES))
    started = time.monotonic()
    with ThreadPoolExecutor(len(caches)) as threads:
        for tick, items in enumerate(requests(cache_bytes, ticks_per_phase)):
            time.sleep(max(0, started + tick / TICKS_PER_SECOND - time.monotonic()))
            for served in [threads.submit(cache.serve, tick, items) for cache in caches]:
                served.result()
            if tick % TICKS_PER_SECOND == 0:
                for cache in caches:
                    cache.anonymous.append(cache.memory("RssAnon"))
            if (tick + 1) % ticks_per_phase == 0:
                figures = "; ".join(f"{cache.name} {cache.anonymous[-1] // MIB}" for cache in caches)
                size = VALUE_SIZES[tick // ticks_per_phase]
                print(f"{time.monotonic() - started:4.0f} s, values of {size} bytes, anonymous MiB: {figures}", flush=True)


def judge(caches: list[Cache]) -> list[str]:
    """Prints the figures, and returns what is wrong."""
    print(f"{'':20}{'writes':>9}{'refused':>9}{'hit ratio':>11}{'anonymous MiB: mean':>21}{'peak':>6}{'resident MiB: peak':>20}")
    failures = []
    for cache in caches:
        mean = sum(cache.anonymous) // len(cache.anonymous)
        print(
            f"{cache.name:20}{cache.writes:9}{len(cache.refusals):9}{cache.hit_ratio():11.3f}"
            f"{mean // MIB:21}{max(cache.anonymous) // MIB:6}{cache.memory('VmHWM') // MIB:20}"
        )
        if cache.name.startswith("Althing"):
            if cache.refusals:
                failures.append(f"{cache.name} refused writes: {cache.refusals[0].decode()}")
            if cache.hit_ratio() < 0.9 * caches[0].hit_ratio():
                failures.append(f"the hit ratio of {cache.name} is more than a tenth below Valkey's")
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing")
    parser.add_argument("--valkey", default="valkey-server")
    parser.add_argument("--memcached", default="memcached")
    parser.add_argument("--minutes", type=float, default=15)
    parser.add_argument("--limit-mib", type=int, default=192, help="of each member")
    options = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        caches, cache_bytes = start_caches(Machine(cleanup, directory), options)
        print(f"members of {options.limit_mib} MiB, caches of {cache_bytes // MIB} MiB", flush=True)
        run(caches, cache_bytes, options.minutes)
        failures = judge(caches)
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
