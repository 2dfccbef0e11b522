"""Twice a member's capacity, from clients that give up after a second and retry twice. Argument: the program."""

# mypy: disallow-untyped-defs

import asyncio
import base64
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import NamedTuple

from member import Member, new_member
from starter import free_port, wait_until
from wire import allow_many_connections, exchange, post

OVERLOAD_SECONDS = 8
PATIENCE_SECONDS = 1
ATTEMPTS = 3
PATIENT_CLIENTS = 200
USEFUL_SHARE_MIN = 0.6
RECOVERY_SECONDS_MAX = 2
SCANNED_KEYS = 10_000
SHORT_SCRIPT_ROUNDS = 200_000
# It outlasts its budget in the log, and holds the shard.
LONG_SCRIPT_ROUNDS = 2_000_000
LARGE_VALUE_BYTES = 500_000
# A member that is stopped for this long at a time is slow, and notices no pause.
STOP_SECONDS = 0.02
LAG_SECONDS_MAX = 2
HTTP_OK = b"HTTP/1.1 200"


class Request(NamedTuple):
    port: int
    text: bytes
    success: bytes

    async def succeeds(self, patience: float = PATIENCE_SECONDS) -> bool:
        began = time.monotonic()
        reply = await exchange(self.port, self.text, patience) or b""
        return time.monotonic() < began + patience and reply.startswith(self.success)


async def closed_loop(write: Request, clients: int, seconds: float) -> float:
    """The rate of clients that wait for their replies. None of them may be refused."""
    began = time.monotonic()

    async def client() -> int:
        count = 0
        while time.monotonic() < began + seconds:
            assert await write.succeeds(patience=60), (
                f"one of {clients} patient clients was refused"
            )
            count += 1
        return count

    return sum(await asyncio.gather(*(client() for _ in range(clients)))) / (
        time.monotonic() - began
    )


async def measure(name: str, write: Request, read: Request) -> bool:
    capacity = await closed_loop(write, 4, 3)
    bulk = await closed_loop(write, min(PATIENT_CLIENTS, int(2 * capacity)), 3)
    capacity = max(capacity, bulk)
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
    writes = asyncio.gather(
        *(
            is_useful(it / (2 * capacity))
            for it in range(int(2 * capacity * OVERLOAD_SECONDS))
        )
    )
    # Clients that wait send the same write amid the overload, and none of them may be refused.
    waiting = asyncio.create_task(closed_loop(write, 2, OVERLOAD_SECONDS))
    await asyncio.sleep(OVERLOAD_SECONDS)
    while not await read.succeeds() and time.monotonic() < end + 30:
        await asyncio.sleep(0.05)
    recovery = time.monotonic() - end
    useful = (sum(await writes) / OVERLOAD_SECONDS + await waiting) / capacity
    print(
        f"{name}: capacity {capacity:.0f}/s; a bulk load gets {bulk / capacity:.2f} of it, and twice the load {useful:.2f}; "
        f"{(await reads).count(False)} reads failed meanwhile, and one succeeded {recovery:.1f} s after it",
        flush=True,
    )
    return useful >= USEFUL_SHARE_MIN and recovery <= RECOVERY_SECONDS_MAX


def script(port: int, rounds: int) -> Request:
    text = f"eval \"local s = 0 for i = 1, {rounds} do s = s + i end return redis.call('incr', 'n')\" 0\r\n"
    return Request(port, text.encode(), b":")


async def scripts(name: str, port: int, rounds: int) -> bool:
    return await measure(name, script(port, rounds), Request(port, b"get n\r\n", b"$"))


async def beside_scripts(busy: Member, slow: Member) -> bool:
    """One member's clients send all the scripts that it can run, and another member has half of its speed."""

    async def slow_down() -> None:
        try:
            while True:
                for how in (signal.SIGSTOP, signal.SIGCONT):
                    slow.process.send_signal(how)
                    await asyncio.sleep(STOP_SECONDS)
        finally:
            slow.process.send_signal(signal.SIGCONT)

    brake = asyncio.create_task(slow_down())
    load = asyncio.create_task(
        closed_loop(script(busy.port, SHORT_SCRIPT_ROUNDS), 50, 2 * OVERLOAD_SECONDS)
    )
    longest = 0.0
    while not load.done():
        began = time.monotonic()
        assert await Request(slow.port, b"get n\r\n", b"$").succeeds(patience=60)
        longest = max(longest, time.monotonic() - began)
        await asyncio.sleep(0.1)
    brake.cancel()
    print(
        f"a slow member beside {await load:.0f} scripts/s: its longest read took {longest:.2f} s",
        flush=True,
    )
    return longest <= LAG_SECONDS_MAX


async def large_values(name: str, port: int) -> bool:
    value = b"x" * LARGE_VALUE_BYTES
    write = b"*3\r\n$3\r\nset\r\n$4\r\npage\r\n$%d\r\n%s\r\n" % (len(value), value)
    return await measure(
        name, Request(port, write, b"+OK"), Request(port, b"strlen page\r\n", b":")
    )


async def transactions(name: str, port: int) -> bool:
    def key(text: str) -> str:
        return base64.b64encode(text.encode()).decode()

    def call(method: str, body: object) -> Request:
        return Request(port, post(f"/v3/kv/{method}", body), HTTP_OK)

    for first in range(0, SCANNED_KEYS, 100):
        puts = [
            {"request_put": {"key": key(f"k{it}")}} for it in range(first, first + 100)
        ]
        assert await call("txn", {"success": puts}).succeeds(patience=60)
    all_exist = {
        "key": key("k"),
        "range_end": key("l"),
        "target": "VERSION",
        "result": "GREATER",
        "version": 0,
    }
    write = call(
        "txn", {"compare": [all_exist], "success": [{"request_put": {"key": key("n")}}]}
    )
    return await measure(name, write, call("range", {"key": key("n")}))


def at_one_member(program: str) -> Iterator[bool]:
    open_port = free_port()
    with new_member(
        program, f"--listen=open=127.0.0.1:{open_port}?auth=none"
    ) as member:
        administer(member, "keyspace create open")
        yield asyncio.run(scripts("Redis scripts", member.port, SHORT_SCRIPT_ROUNDS))
        yield asyncio.run(
            scripts("long Redis scripts", member.port, LONG_SCRIPT_ROUNDS)
        )
        yield asyncio.run(large_values("large Redis values", member.port))
        yield asyncio.run(transactions("etcd transactions", member.client_port))
        yield asyncio.run(transactions("etcd transactions with auth=none", open_port))


def forwarded(program: str) -> bool:
    with Member.cluster(program, 2, listen=["placed"]) as members:
        wait_until(
            lambda: all("ready to serve" in it.log.read_text() for it in members)
        )
        administer(members[0], "automation pause")
        administer(members[0], "keyspace create placed --model redis --replicas 1")
        (port,) = (
            it.ports["placed"]
            for it in members
            if "started a group" not in it.log.read_text()
        )
        wait_until(lambda: asyncio.run(Request(port, b"del n\r\n", b":").succeeds()))
        return asyncio.run(
            scripts("forwarded Redis scripts", port, SHORT_SCRIPT_ROUNDS)
        )


def with_slow_member(program: str) -> bool:
    with Member.cluster(program, 3, listen=["redis"]) as members:
        wait_until(lambda: all(it.serves() for it in members))
        administer(members[0], "automation pause")
        return asyncio.run(beside_scripts(members[0], members[2]))


def administer(member: Member, command: str) -> str:
    return subprocess.check_output(
        [member.program, "--endpoints", member.url, *command.split()], text=True
    )


def main() -> None:
    allow_many_connections()
    program = sys.argv[1]
    verdicts = [*at_one_member(program), forwarded(program), with_slow_member(program)]
    assert all(verdicts), (
        "too little of the work was useful, the overload outlasted its cause, or a slow member fell behind"
    )


if __name__ == "__main__":
    main()
