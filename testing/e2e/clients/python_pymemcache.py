"""PyPI's pymemcache, unchanged, against one member.

Usage: python_pymemcache.py PHASE PORT [ROUND]. "write" stores a round of items, "check"
wants all rounds up to this one back, and "users" expects authentication to be on. "tls"
shows the certificate in etcdctl's variables, whose user may use the keys under "app:".
"grow" takes the item size in place of a round.
"""

import os
import socket
import ssl
import struct
import sys

from pymemcache import serde  # type: ignore[import-not-found]
from pymemcache.client.base import Client  # type: ignore[import-not-found]
from pymemcache.exceptions import MemcacheError  # type: ignore[import-not-found]

PHASE, ADDRESS = sys.argv[1], ("127.0.0.1", int(sys.argv[2]))
ITEMS = 200


def connect() -> Client:
    return Client(ADDRESS, serde=serde.pickle_serde, default_noreply=False, timeout=60)


def items(number: int) -> dict[str, object]:
    return {f"{number}:{index}": {"index": index} for index in range(ITEMS)}


def converse(*exchanges: tuple[str, str]) -> None:
    """Sends all requests in one write, and compares the answers."""
    with socket.create_connection(ADDRESS, timeout=60) as connection:
        requests = "".join(f"{request}\r\n" for request, _ in exchanges)
        connection.sendall(f"{requests}quit\r\n".encode())
        found = connection.makefile("rb").read().decode()
    expected = "".join(f"{answer}\r\n" for _, answer in exchanges if answer)
    assert found == expected, (found, expected)


def write(number: int) -> None:
    client = connect()
    assert client.set_many(items(number), expire=3600) == []
    client.add("rounds", 0)
    assert client.incr("rounds", 1) == number
    assert client.touch("rounds", 0) is True
    assert client.touch("missing", 0) is False
    assert client.set("cas", number)
    _, token = client.gets("cas")
    assert client.cas("cas", "first", token) is True
    assert client.cas("cas", "second", token) is False
    assert client.set("token", client.gets("cas")[1])
    converse(
        ("md page q", "" if number > 1 else "NF"),
        ("mg page v N30 Oa", "VA 0 Oa W\r\n"),
        ("mg page s k", "HD s0 kpage Z"),
        ("ms page 2 F7 q\r\nhi", ""),
        ("md page I", "HD"),
        ("mg page f t v", "VA 2 f7 t-1 X W\r\nhi"),
        ("ma page", "CLIENT_ERROR cannot increment or decrement non-numeric value"),
        ("mg missing v q", ""),
        ("mn", "MN"),
    )


def check(rounds: int) -> None:
    client = connect()
    for number in range(1, rounds + 1):
        assert client.get_many(items(number)) == items(number)
    assert client.get("rounds") == rounds
    assert client.gets("cas") == ("first", client.get("token"))
    converse(("mg page v", "VA 2 Z X\r\nhi"))


def binary_status(connection: socket.socket, opcode: int, key: bytes, value: bytes) -> int:
    header = struct.pack("!BBH4xI12x", 0x80, opcode, len(key), len(key) + len(value))
    connection.sendall(header + key + value)
    answer = connection.makefile("rb")
    status, length = struct.unpack("!6xHI12x", answer.read(24))
    answer.read(length)
    return int(status)


def users() -> None:
    converse(
        ("get cas", "CLIENT_ERROR unauthenticated"),
        ("lru_crawler metadump all", "CLIENT_ERROR unauthenticated"),
        ("set login 0 0 10\r\nann annpwd", "STORED"),
        ("lru_crawler metadump all", "END"),
        ("set ann/k 0 0 1\r\nv", "STORED"),
        ("get ann/k", "VALUE ann/k 0 1\r\nv\r\nEND"),
        ("mg cas v", "CLIENT_ERROR permission denied"),
        ("flush_all", "CLIENT_ERROR permission denied"),
    )
    with socket.create_connection(ADDRESS, timeout=60) as connection:
        assert binary_status(connection, 0x21, b"PLAIN", b"\0root\0rootpwd") == 0
        assert binary_status(connection, 0x00, b"cas", b"") == 0
    converse(
        ("set login 0 0 9\r\nann wrong", "CLIENT_ERROR authentication failure"),
        ("get ann/k", "CLIENT_ERROR unauthenticated"),
    )


def tls() -> None:
    context = ssl.create_default_context(cafile=os.environ["ETCDCTL_CACERT"])
    context.load_cert_chain(os.environ["ETCDCTL_CERT"], os.environ["ETCDCTL_KEY"])
    client = Client(ADDRESS, tls_context=context, default_noreply=False, timeout=60)
    assert client.set("app:1", "mine")
    assert client.get("app:1") == b"mine"
    assert "permission denied" in failure(client, "other")
    assert failure(connect(), "app:1"), "plain text was served"


def grow(limit: int) -> None:
    client, body = connect(), b"x" * (limit - 2)
    assert client.set("large", body)
    assert client.append("large", b">")
    assert client.prepend("large", b"<")
    assert not client.append("large", b"!")
    assert client.get("large") == b"<" + body + b">"


def failure(client: Client, key: str) -> str:
    try:
        client.get(key)
    except (MemcacheError, OSError) as error:
        return repr(error)
    return ""


if PHASE == "users":
    users()
elif PHASE == "tls":
    tls()
else:
    {"write": write, "check": check, "grow": grow}[PHASE](int(sys.argv[3]))
