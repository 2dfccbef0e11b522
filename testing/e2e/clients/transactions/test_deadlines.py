"""Applications that hang in a transaction. These tests wait for time-outs, so they run only with `--deadlines`."""

import re
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import althing
import pytest
from althing.django import atomic
from django_site import ALIASES, Mark
from sqlalchemy import URL, Connection, NullPool, create_engine
from support import MARIA, PG, Database, api, cli, until

Add = Callable[..., str]


class Row:
    def __init__(self, db: Database) -> None:
        self.db = db
        self.table = db.table("n int")
        self.update = f"UPDATE {self.table} SET n = n + 1"
        db.query(f"INSERT INTO {self.table} VALUES (0)")

    def is_free(self) -> bool:
        return bool(self.db.query(f"SELECT n FROM {self.table} FOR UPDATE SKIP LOCKED"))


def connect(url: URL) -> Connection:
    return create_engine(url, poolclass=NullPool, isolation_level="AUTOCOMMIT").connect()


def run(connection: Connection, *statements: str) -> None:
    for statement in statements:
        connection.exec_driver_sql(statement)


def begin(resource: str, timeout_ms: int = 2000) -> tuple[str, Any]:
    begun = api("transactions/begin", {"enlist": [resource], "timeout_ms": timeout_ms})
    return f"transactions/{begun['id']}", begun["enlisted"][0]


def await_the_end_of_a_late_branch(db: Database, resource: str, url: URL) -> None:
    """No open transaction knows of this branch, as after a change of leader. The database's own time-out is far away."""
    row, (path, script), connection = Row(db), begin(resource, 300_000), connect(url)
    assert api(f"{path}/abort", {})["finished"]
    run(connection, *script["begin"], row.update)
    until(row.is_free)
    connection.invalidate()


def pooled(port: int, add_other: Add) -> URL:
    until(lambda: "pooler" in add_other(PG.url.replace(f":{PG.engine.url.port}/", f":{port}/")))
    return PG.engine.url.set(port=port)


def test_rows_are_free_when_a_transaction_has_finished() -> None:
    rows = [Row(PG), Row(MARIA)]
    with pytest.raises(althing.Aborted, match="timed out") as aborted, althing.transaction(timeout=3) as tx:
        for row in rows:
            run(tx.connection(row.db.name, row.db.engine), row.update)
        until(lambda: api(f"transactions/{tx.id}")["finished"])
        assert all(row.is_free() for row in rows)
    assert aborted.value.retryable
    assert [branch["state"] for branch in api(f"transactions/{tx.id}")["branches"]] == ["rolled_back"] * 2


def test_django_is_told_of_the_time_out_and_connects_again() -> None:
    with pytest.raises(althing.Aborted, match="timed out"), atomic(*ALIASES, timeout=3) as tx:
        for alias in ALIASES:
            Mark.objects.using(alias).create(id=tx.id)
        until(lambda: api(f"transactions/{tx.id}")["finished"])
    assert not any(Mark.objects.using(alias).filter(id=tx.id).exists() for alias in ALIASES)


@pytest.mark.parametrize("order", [1, -1])
def test_a_deadlock_across_databases_ends_with_the_first_time_out(order: int) -> None:
    rows, both_hold_one = [Row(PG), Row(MARIA)][::order], threading.Barrier(2, timeout=30)

    def transfer(source: Row, target: Row, timeout: float) -> None:
        with althing.transaction(timeout=timeout) as tx:
            run(tx.connection(source.db.name, source.db.engine), source.update)
            both_hold_one.wait()
            run(tx.connection(target.db.name, target.db.engine), target.update)

    with ThreadPoolExecutor() as threads:
        hasty = threads.submit(transfer, *rows, 3)
        transfer(*reversed(rows), 40)
        assert isinstance(hasty.exception(), althing.Aborted)
    assert [row.db.query(f"SELECT n FROM {row.table}") for row in rows] == [[(1,)]] * 2


def test_connections_that_have_gone_on_to_other_work_are_kept(db: Database) -> None:
    others = []
    for ending in (lambda it: it["rollback"], lambda it: ["ROLLBACK"] if db is PG else it["rollback"][:2], lambda it: it["prepare"]):
        row, (path, script), connection = Row(db), begin(db.name), connect(db.engine.url)
        run(connection, *script["begin"], *ending(script), "BEGIN", row.update)
        others.append((row, connection))
    until(lambda: api(path)["finished"])
    for _ in range(2):
        await_the_end_of_a_late_branch(db, db.name, db.engine.url)
    for row, connection in others:
        assert not row.is_free()
        run(connection, "COMMIT")
        connection.close()


def test_a_session_that_a_pooler_has_handed_on_is_kept(pgbouncer: int, add_other: Add) -> None:
    url = pooled(pgbouncer, add_other)
    row, (path, script) = Row(PG), begin("other")
    with connect(url) as first, connect(url) as second:
        run(first, *script["begin"], *script["prepare"])
        run(second, "BEGIN", row.update)
        run(first, "BEGIN")
        until(lambda: api(path)["finished"])
        run(first, "COMMIT")
        await_the_end_of_a_late_branch(PG, "other", url)
        run(second, "COMMIT")


@pytest.mark.parametrize("ending", ["rollback", "prepare"])
def test_a_pooler_cannot_hand_on_a_session_that_is_being_ended(pgbouncer: int, add_other: Add, ending: str) -> None:
    """The test stands in for a coordinator that has taken the gate, and has not sent its signal yet."""
    url = pooled(pgbouncer, add_other)
    path, script = begin("other", 60_000)
    [gate] = re.findall(r"hashtextextended\(.*?\)", " ".join(script[ending]))
    with connect(url) as application, ThreadPoolExecutor() as threads:
        with connect(PG.engine.url) as coordinator:
            run(application, *script["begin"])
            pid = application.exec_driver_sql("SELECT pg_backend_pid()").scalar()
            run(coordinator, f"SELECT pg_advisory_lock({gate})")
            leaving = threads.submit(run, application, *script[ending])
            until(lambda: PG.query("SELECT pid FROM pg_locks WHERE NOT granted") == [(pid,)])
        leaving.result()
    api(f"{path}/abort", {})
    until(lambda: api(path)["finished"])


def test_long_statements_that_fill_a_pooler_free_their_rows(pgbouncer: int, add_other: Add) -> None:
    url = pooled(pgbouncer, add_other)
    branches = [(Row(PG), *begin("other"), connect(url)) for _ in range(3)]
    with ThreadPoolExecutor() as threads:
        calls = [threads.submit(run, it, *script["begin"], row.update, "SELECT pg_sleep(60)") for row, _, script, it in branches]
        assert all(call.exception() for call in calls)
    for row, _, _, connection in branches:
        until(row.is_free)
        connection.invalidate()
    until(lambda: all(api(path)["finished"] for _, path, _, _ in branches))


def test_a_session_that_is_about_to_prepare_is_kept() -> None:
    (path, script), connection = begin("pg", 300_000), connect(PG.engine.url)
    run(connection, *script["begin"], *script["prepare"][:-1])
    api(f"{path}/abort", {})
    for _ in range(2):
        await_the_end_of_a_late_branch(PG, "pg", PG.engine.url)
    run(connection, script["prepare"][-1])
    connection.close()
    until(lambda: api(path)["finished"])


def test_a_branch_that_renames_its_session_is_not_taken_for_rolled_back() -> None:
    row, (path, script), connection = Row(PG), begin("pg", 5000), connect(PG.engine.url)
    run(connection, *script["begin"], "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET application_name = 'shop'", row.update)
    assert api(f"{path}/abort", {})["branches"][0]["state"] == "unknown"
    until(row.is_free)
    connection.invalidate()


def test_doctor_names_a_renamed_session_that_outlasts_its_transaction() -> None:
    row, (path, script) = Row(PG), begin("pg", 300_000)
    with connect(PG.engine.url) as connection:
        run(connection, *script["begin"], "SET application_name = 'shop'", row.update)
        api(f"{path}/abort", {})
        until(lambda: "resource pg has a renamed session" in cli("doctor"))
    until(lambda: "renamed session" not in cli("doctor"))


def test_a_branch_cannot_prepare_on_another_server(db: Database) -> None:
    """The statements are changed to those that a resource on a copy of this server would have."""
    (path, script), connection = begin(db.name), connect(db.engine.url)
    # The year of PostgreSQL's start, or MySQL's port.
    identity = r"(?<=')\d{4}(?=-\d\d-\d\d )|(?<=@@port <> )\d+"
    statements = [re.sub(identity, "1999", it) for it in script["begin"] + script["prepare"]]
    with pytest.raises(Exception, match="the resource has another server"):
        run(connection, *statements)
    connection.invalidate()
    until(lambda: api(path)["finished"])


def test_postgresql_ends_a_branch_that_the_coordinator_cannot() -> None:
    row, (path, script), connection = Row(PG), begin("pg"), connect(PG.administrator.url)
    run(connection, *script["begin"], row.update)
    until(lambda: api(path)["finished"])
    assert row.is_free()
    connection.invalidate()


def test_doctor_names_a_session_that_cannot_be_ended() -> None:
    row, (path, script) = Row(MARIA), begin("maria")
    with connect(MARIA.administrator.url) as connection:
        run(connection, *script["begin"], row.update)
        until(lambda: "resource maria has sessions" in cli("doctor"))
        assert (api(path)["state"], api(path)["branches"][0]["state"]) == ("aborted", "active")
        run(connection, *script["rollback"])
    until(lambda: api(path)["finished"])


def test_a_resource_can_leave_its_sessions_alone(db: Database, add_other: Add) -> None:
    add_other(db.url, "--leave-sessions")
    row, (path, script) = Row(db), begin("other", 60_000)
    with connect(db.engine.url) as connection:
        run(connection, *script["begin"], row.update)
        assert api(f"{path}/abort", {})["branches"][0]["state"] == ("unknown" if db is PG else "active")
        await_the_end_of_a_late_branch(db, db.name, db.engine.url)
        assert not row.is_free()
        run(connection, *script["rollback"])
    until(lambda: api(path)["finished"])
