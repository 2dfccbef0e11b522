"""The longest queue gets each kind of lock in order. Usage: lock_queues.py ALTHING [LENGTH]

Prints the member's CPU time for a hand-over, beside that in a queue of 10. Every waiter has a connection, and blocks in one request.
"""

import asyncio
import base64
import json
import resource
import sys
import urllib.request
from contextlib import closing
from typing import Any

from starter import Member, cpu_seconds, wait_until

SHORT = 10
JOINING_AT_ONCE = 256
LOCKS = "/althing/v1/locks"
# Half of a queue of "read-write" are readers. "etcd" is etcd's Lock service.
KINDS = ["consensus", "ticket", "read-write", "semaphore", "etcd"]


class Queue:
    """One lock, and the keys of those who have held it."""

    def __init__(self, member: Member, kind: str, name: str) -> None:
        self.member, self.kind, self.name = member, kind, name
        self.is_full = asyncio.Event()
        self.granted: list[str] = []

    async def post(self, path: str, **fields: object) -> dict[str, Any]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.member.client_port)
        with closing(writer):
            body = json.dumps(fields)
            writer.write(f"POST {path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            head, _, answer = (await reader.read()).partition(b"\r\n\r\n")
        assert head.split()[1] == b"200", (path, head, answer)
        return dict(json.loads(answer))

    async def take_turn(self, number: int) -> None:
        if self.kind == "etcd":
            lease = await self.post("/v3/lease/grant", TTL=3600)
            grant = await self.post("/v3/lock/lock", name=base64.b64encode(self.name.encode()).decode(), lease=lease["ID"])
            await self.hold(base64.b64decode(grant["key"]).decode())
            await self.post("/v3/lock/unlock", key=grant["key"])
            return
        kind = ("read", "write")[number % 2] if self.kind == "read-write" else self.kind
        permits = 1 if kind == "semaphore" else None
        grant = await self.post(f"{LOCKS}/acquire", name=self.name, kind=kind, permits=permits, ttl_seconds=3600, wait=True)
        await self.hold(grant["key"])
        assert (await self.post(f"{LOCKS}/release", name=self.name, lease=grant["lease"], fence=grant["fence"]))["was"] == "held"

    async def hold(self, key: str) -> None:
        self.granted.append(key)
        await self.is_full.wait()

    def entries(self) -> list[dict[str, Any]]:
        with urllib.request.urlopen(f"{self.member.url}{LOCKS}?name={self.name}") as answer:
            return [entry for lock in json.load(answer)["locks"] for entry in lock["holders"] + lock["waiters"]]

    async def run(self, length: int) -> float:
        """Returns the CPU seconds of all hand-overs."""
        async with asyncio.timeout(1200), asyncio.TaskGroup() as waiters:
            for count in range(1, length + 1):
                waiters.create_task(self.take_turn(count))
                if count % JOINING_AT_ONCE == 0 or count == length:
                    await asyncio.to_thread(self.await_length, count)
            entries = self.entries()
            before = cpu_seconds(self.member.process.pid)
            self.is_full.set()
        spent = cpu_seconds(self.member.process.pid) - before
        # Readers that stand together share a turn.
        turns, exclusive = {}, 0
        for entry in entries:
            exclusive += entry["kind"] != "read"
            turns[entry["key"]] = (exclusive, entry["kind"] == "read")
        assert [turns[key] for key in self.granted] == list(turns.values()), f"{self.name} was granted out of order"
        return spent

    def await_length(self, length: int) -> None:
        wait_until(lambda: len(self.entries()) == length, what=f"{length} are in the queue")


def main(althing: str, length: int = 4096) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with Member.cluster(althing) as (member,):
        wait_until(lambda: urllib.request.urlopen(member.url + LOCKS), what="the member serves", despite=(OSError,))
        for kind in KINDS:
            rounds = max(1, length // (4 * SHORT))
            short = sum(asyncio.run(Queue(member, kind, f"{kind}-{it}").run(SHORT)) for it in range(rounds)) / (rounds * SHORT)
            long = asyncio.run(Queue(member, kind, kind).run(length)) / length
            print(f"{kind}: {length} in order; a hand-over takes {long * 1e6:.0f} µs, and {short * 1e6:.0f} µs among {SHORT}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
