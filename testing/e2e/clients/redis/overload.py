"""Twice a member's capacity, from clients that give up after a second and retry twice. Argument: the program."""

# mypy: disallow-untyped-defs

import asyncio
import base64
import sys
import time
from typing import NamedTuple

from member import Member, new_member
from wire import BROKEN, allow_many_connections, answers, connection, post

OVERLOAD_SECONDS = 8
PATIENCE_SECONDS = 1
ATTEMPTS = 3
PATIENT_CLIENTS = 200
USEFUL_SHARE_MIN = 0.6
RECOVERY_SECONDS_MAX = 2
SCANNED_KEYS = 10_000
HTTP_OK = b"HTTP/1.1 200"


class Request(NamedTuple):
    port: int
    text: bytes
    success: bytes

    async def succeeds(self, patience: float = PATIENCE_SECONDS) -> bool:
        try:
            async with asyncio.timeout(patience), connection(self.port) as link:
                return await answers(link, self.text, self.success)
        except BROKEN:
            return False


async def closed_loop(write: Request, clients: int, seconds: float) -> float:
    """The rate of clients that wait for their replies. None of them may be refused."""
    began = time.monotonic()

    async def client() -> int:
        count = 0
        while time.monotonic() < began + seconds:
            assert await write.succeeds(patience=60), f"one of {clients} patient clients was refused"
            count += 1
        return count

    return sum(await asyncio.gather(*(client() for _ in range(clients)))) / (time.monotonic() - began)


async def measure(name: str, write: Request, read: Request) -> bool:
    capacity = await closed_loop(write, 4, 3)
    bulk = await closed_loop(write, min(PATIENT_CLIENTS, int(2 * capacity)), 3)
    began = time.monotonic()
    end = began + OVERLOAD_SECONDS

    async def is_useful(delay: float) -> bool:
        await asyncio.sleep(delay)
        for _ in range(ATTEMPTS):
            if time.monotonic() < end and await write.succeeds():
                return time.monotonic() < end
        return False

    async def is_read(delay: float) -> bool:
        await asyncio.sleep(delay)
        return await read.succeeds()

    reads = asyncio.gather(*(is_read(it / 4) for it in range(4 * OVERLOAD_SECONDS)))
    writes = asyncio.gather(*(is_useful(it / (2 * capacity)) for it in range(int(2 * capacity * OVERLOAD_SECONDS))))
    await asyncio.sleep(OVERLOAD_SECONDS)
    while not await read.succeeds() and time.monotonic() < end + 30:
        await asyncio.sleep(0.05)
    recovery = time.monotonic() - end
    useful = sum(await writes) / OVERLOAD_SECONDS / capacity
    print(
        f"{name}: capacity {capacity:.0f}/s; a bulk load gets {bulk / capacity:.2f} of it, and twice the load {useful:.2f}; "
        f"{(await reads).count(False)} reads failed meanwhile, and one succeeded {recovery:.1f} s after it",
        flush=True,
    )
    return useful >= USEFUL_SHARE_MIN and recovery <= RECOVERY_SECONDS_MAX


async def redis(member: Member) -> bool:
    script = b"eval \"local s = 0 for i = 1, 200000 do s = s + i end return redis.call('incr', 'n')\" 0\r\n"
    return await measure("Redis scripts", Request(member.port, script, b":"), Request(member.port, b"get n\r\n", b"$"))


async def etcd(member: Member) -> bool:
    def key(text: str) -> str:
        return base64.b64encode(text.encode()).decode()

    def call(method: str, body: object) -> Request:
        return Request(member.client_port, post(f"/v3/kv/{method}", body), HTTP_OK)

    for first in range(0, SCANNED_KEYS, 100):
        puts = [{"request_put": {"key": key(f"k{it}")}} for it in range(first, first + 100)]
        assert await call("txn", {"success": puts}).succeeds(patience=60)
    all_exist = {"key": key("k"), "range_end": key("l"), "target": "VERSION", "result": "GREATER", "version": 0}
    write = call("txn", {"compare": [all_exist], "success": [{"request_put": {"key": key("n")}}]})
    return await measure("etcd transactions", write, call("range", {"key": key("n")}))


def main() -> None:
    allow_many_connections()
    verdicts = []
    for protocol in (redis, etcd):
        with new_member(sys.argv[1]) as member:
            verdicts.append(asyncio.run(protocol(member)))
    assert all(verdicts), "too little of the work was useful, or the overload outlasted its cause"


if __name__ == "__main__":
    main()
