"""Single requests on connections of their own, for crowds of thousands of clients."""

import asyncio
import json
import resource
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

Link = tuple[asyncio.StreamReader, asyncio.StreamWriter]
BROKEN = (OSError, asyncio.IncompleteReadError)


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


def post(path: str, body: object) -> bytes:
    text = json.dumps(body)
    return f"POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode()
