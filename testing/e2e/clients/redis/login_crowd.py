"""After a member's death, 5,000 clients from 1,000 addresses log in at one that has not seen their password. Argument: the program."""

# mypy: disallow-untyped-defs

import asyncio
import base64
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import jute
from member import Member
from starter import wait_until
from wire import BROKEN, Link, allow_many_connections, answers, connection, post

CLIENTS = 5_000
ADDRESSES = 1_000
PATIENCE_SECONDS = 10
SECONDS_MAX = 30

Login = Callable[[Link], Awaitable[bool]]


async def redis(link: Link) -> bool:
    return await answers(link, b"auth redis secret\r\n", b"+OK")


async def memcached(link: Link) -> bool:
    return await answers(link, b"set login 0 0 16\r\nmemcached secret\r\n", b"STORED")


async def etcd(link: Link) -> bool:
    return await answers(link, post("/v3/auth/authenticate", {"name": "etcd", "password": "secret"}), b"HTTP/1.1 200")


async def http(link: Link) -> bool:
    request = b"GET /althing/v1/keyspaces HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Basic %b\r\n\r\n"
    return await answers(link, request % base64.b64encode(b"http:secret"), b"HTTP/1.1 200")


async def zookeeper(link: Link) -> bool:
    """Opens a session, adds a digest, and reads the root, which needs the login."""
    reader, writer = link
    add_auth = jute.request(jute.AUTH, jute.int32(0) + jute.buffer("digest") + jute.buffer("zookeeper:secret"), jute.AUTH_XID)
    writer.write(jute.handshake(timeout_ms=30_000) + add_auth + jute.request(jute.GET_DATA, jute.buffer("/") + b"\0"))
    replies = [await reader.readexactly(int.from_bytes(await reader.readexactly(4))) for _ in range(3)]
    return replies[-1][12:16] == bytes(4)


async def crowd(login: Login, port: int) -> int:
    """How many clients have logged in within the limit."""

    async def client(number: int) -> None:
        network, host = divmod(number % ADDRESSES, 250)
        while True:
            with suppress(*BROKEN):
                async with asyncio.timeout(PATIENCE_SECONDS), connection(port, f"127.1.{network}.{host + 1}") as link:
                    if await login(link):
                        return
            await asyncio.sleep(0.5)

    done, _ = await asyncio.wait([asyncio.create_task(client(it)) for it in range(CLIENTS)], timeout=SECONDS_MAX)
    return sum(it.exception() is None for it in done)


def main() -> None:
    allow_many_connections()
    logins: dict[str, Login] = {it.__name__: it for it in (redis, memcached, etcd, http, zookeeper)}
    with Member.cluster(sys.argv[1], 3, listen=["redis", "memcached", "zookeeper"]) as (victim, survivor, _):
        wait_until(survivor.serves)
        commands = [line for name in ("root", *logins) for line in (f"user add {name}:secret", f"user grant-role {name} root")]
        for line in (*commands, "auth enable"):
            subprocess.run([victim.program, *line.split(), f"--endpoints={victim.url}"], check=True, stdout=subprocess.DEVNULL)
        counts = []
        for name, login in logins.items():
            wait_until(partial(victim.serves, "auth root secret"))
            victim.stop()
            began = time.monotonic()
            counts.append(asyncio.run(crowd(login, survivor.ports.get(name, survivor.client_port))))
            print(f"{name}: {counts[-1]} of {CLIENTS} clients logged in, {time.monotonic() - began:.1f} s after the death", flush=True)
            victim.start()
    assert min(counts) == CLIENTS, "some clients did not log in"


if __name__ == "__main__":
    main()
