"""Single requests on connections of their own, for crowds of thousands of clients."""

import asyncio
import json
import resource
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

Link = tuple[asyncio.StreamReader, asyncio.StreamWriter]
BROKEN = (OSError, asyncio.IncompleteReadError)
REPLY_BYTES_MAX = 4096


def allow_many_connections() -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))


@asynccontextmanager
async def connection(port: int, source: str | None = None) -> AsyncIterator[Link]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0) if source else None)
    try:
        yield reader, writer
    finally:
        writer.close()


async def answers(link: Link, request: bytes, expected: bytes) -> bool:
    """Whether the reply begins as expected."""
    reader, writer = link
    writer.write(request)
    return (await reader.readline()).startswith(expected)


async def exchange(port: int, request: bytes, patience: float, is_enough: Callable[[bytes], bool] = bool) -> bytes | None:
    """The start of the reply, which is cut short if the connection ends. `None` if the client has given up.

    With asyncio's streams, a crowd's retries would take more CPU time than the members have.
    """
    loop = asyncio.get_running_loop()
    reply = b""
    with socket.socket() as link:
        link.setblocking(False)
        link.connect_ex(("127.0.0.1", port))
        try:
            async with asyncio.timeout(patience):
                await loop.sock_sendall(link, request)
                while not is_enough(reply) and (part := await loop.sock_recv(link, REPLY_BYTES_MAX)):
                    reply += part
        except TimeoutError:
            return None
        except ConnectionError:
            pass
    return reply


def post(path: str, body: object, method: str = "POST") -> bytes:
    text = json.dumps(body)
    return f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode()
