"""What one transfer between PostgreSQL and MariaDB costs with the Python package. `pytest -s` prints the manual's figures."""

import json
import socket
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import althing
import pytest
from sqlalchemy import create_engine
from support import MARIA, PG, api, cli, until

SECONDS = 10
STATEMENTS_MAX = 14
# Scans, claims, sweeps and checks of the server. They do not grow with the number of transfers.
STATEMENTS_PER_SECOND_MAX = 90
ENTRIES_MAX = 1.2


class CountingRelay:
    """Counts the statements that PostgreSQL completes, since the server has no such counter."""

    def __init__(self) -> None:
        self.completed: list[None] = []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while client := self.listener.accept()[0]:
                server = socket.create_connection(("127.0.0.1", PG.engine.url.port))
                for source, sink in ((client, server), (server, client)):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.copy, args=(source, sink, source is server), daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket, counts: bool) -> None:
        unread = b""
        with suppress(OSError), sink:
            while data := source.recv(1 << 16):
                unread += data if counts else b""
                while len(unread) >= 5 and len(unread) > (length := int.from_bytes(unread[1:5])):
                    self.completed += [None] * (unread[:1] == b"C")
                    unread = unread[1 + length :]
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)


class CountingClient(althing.Client):
    requests = 0

    def post(self, *arguments: Any, **options: Any) -> Any:
        self.requests += 1
        return super().post(*arguments, **options)


@pytest.fixture
def relay() -> Iterator[CountingRelay]:
    relay = CountingRelay()
    with relay.listener:
        cli("resource", "add", "pg", PG.url.replace(f":{PG.engine.url.port}/", f":{relay.port}/"), "--replace")
        yield relay
        cli("resource", "add", "pg", PG.url, "--replace")


def log_entries() -> int:
    """Each of the coordinator's entries raises the revision of `system` by one."""
    return int(json.loads(cli("get", "coordinator/v1/epoch", "--keyspace", "system", "--json"))["revision"])


@pytest.mark.parametrize(("has_id", "requests_max"), [(False, 1.1), (True, 2)], ids=["without an id", "with an id"])
def test_a_transfer_stays_within_its_budget(relay: CountingRelay, has_id: bool, requests_max: float) -> None:
    postgres = create_engine(PG.engine.url.set(port=relay.port, query={"sslmode": "disable", "gssencmode": "disable"}))
    accounts = [("maria", MARIA.engine, MARIA.table("balance int"), 1), ("pg", postgres, PG.table("balance int"), -1)]
    for db, (_, _, table, _) in zip((MARIA, PG), accounts, strict=True):
        db.query(f"INSERT INTO {table} VALUES (0)")
    client = CountingClient()

    def transfer() -> None:
        with althing.transaction(client=client, id=uuid.uuid4().hex if has_id else None) as tx:
            for name, engine, table, amount in accounts:
                tx.connection(name, engine).exec_driver_sql(f"UPDATE {table} SET balance = balance + {amount}")

    def counts() -> list[float]:
        questions = int(MARIA.query("SHOW GLOBAL STATUS LIKE 'Questions'")[0][1])
        return [len(relay.completed) + questions, client.requests, time.monotonic()]

    until(lambda: not api("transactions?open")["transactions"])
    first_entry = log_entries()
    # They open the connections, and tell the package which databases it uses.
    for _ in range(warm_up := 3):
        transfer()
    before, transfers, heartbeats_max = counts(), 0, 0
    while (began := time.monotonic()) < before[2] + SECONDS:
        transfer()
        transfers += 1
        # A transaction with an id sends a heartbeat for each whole second that it takes, as on a busy machine.
        heartbeats_max += int(time.monotonic() - began) if has_id else 0
    statements, requests, seconds = (after - first for after, first in zip(counts(), before, strict=True))
    entries = (log_entries() - first_entry) / (transfers + warm_up)
    postgres.dispose()

    print(f"\n{transfers / seconds:.0f} transfers a second; each: {statements / transfers:.2f} statements,", end=" ")
    print(f"{requests / transfers:.2f} requests, {entries:.2f} log entries")
    assert statements <= STATEMENTS_MAX * transfers + STATEMENTS_PER_SECOND_MAX * seconds
    assert requests <= requests_max * transfers + heartbeats_max
    assert entries <= ENTRIES_MAX
