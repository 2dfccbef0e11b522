"""The coordinator's connections, as production has them."""

import os
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.request import Request, urlopen

import althing
import pytest
from sqlalchemy import create_engine
from support import (
    ENDPOINT,
    MARIA,
    PG,
    SECOND_BRANCH,
    Database,
    api,
    cli,
    commit,
    reason,
    until,
)

Add = Callable[..., str]
ENDINGS = pytest.mark.parametrize(
    "ending", [[], [SECOND_BRANCH], [{"check": "nothing", "value": "fails"}]], ids=["1pc", "2pc", "abort"]
)


def other(db: Database, sql: str, *params: Any) -> Any:
    return db.sql(sql, *params, resource="other")


def session_id(db: Database) -> int:
    return commit(other(db, "SELECT pg_backend_pid()" if db is PG else "SELECT connection_id()"))[0]["rows"][0][0]


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


@ENDINGS
def test_a_session_is_reset_and_used_again(db: Database, add_other: Add, ending: list[Any]) -> None:
    add_other(db.url, "--pool-size=1")
    if db is PG:
        taint = "SELECT set_config('app.tenant', 'a', false), pg_advisory_lock(7)"
        look = (
            "SELECT nullif(current_setting('app.tenant', true), ''), max(pid), 0, 'é🏦' FROM pg_locks WHERE locktype = 'advisory'"
        )
    else:
        taint = "SELECT @tenant := 'a', get_lock('7', 0), last_insert_id(7)"
        look = "SELECT @tenant, is_used_lock('7'), last_insert_id(), 'é🏦'"
    before = session_id(db)
    answer = api("transactions", {"operations": [other(db, taint), *ending]})
    assert "resource" not in answer.get("message", "")
    assert commit(other(db, look))[0]["rows"] == [[None, None, 0, "é🏦"]]
    assert session_id(db) == before


def test_a_connection_is_retired_by_age(db: Database, add_other: Add) -> None:
    add_other(db.url, "--pool-size=1", "--max-age=1s")
    first = session_id(db)
    until(lambda: session_id(db) != first)


def test_a_read_only_server_is_left(add_other: Add) -> None:
    add_other(MARIA.url, "--pool-size=1")
    table, first = MARIA.table("n int"), session_id(MARIA)
    MARIA.query("SET GLOBAL read_only = 1", admin=True)
    try:
        assert reason(other(MARIA, f"INSERT INTO {table} VALUES (1)"))["kind"] == "unavailable"
    finally:
        MARIA.query("SET GLOBAL read_only = 0", admin=True)
    assert session_id(MARIA) != first


def test_idle_transactions_leave_connections_for_others(db: Database, add_other: Add) -> None:
    add_other(db.url, "--pool-size=5")
    paths = [f"transactions/{api('transactions/begin', {'timeout_ms': ms})['id']}" for ms in [60_000] * 4 + [1000]]
    answers = [api(f"{path}/operations", {"operations": [other(db, "SELECT 1")]}) for path in paths]
    assert [answer.get("error") for answer in answers] == [None] * 4 + ["aborted"]
    commit(other(db, "SELECT 1"))
    assert [api(f"{path}/commit", {})["state"] for path in paths[:4]] == ["committed"] * 4


@pytest.mark.parametrize(("level", "seen"), [("READ COMMITTED", 2), ("REPEATABLE READ", 1)])
def test_the_isolation_level_takes_effect(db: Database, level: str, seen: int) -> None:
    table, path = db.table("v decimal(9,2)"), f"transactions/{api('transactions/begin', {})['id']}"
    count = db.sql(f"SELECT count(*) FROM {table}")
    first = [db.sql(f"SET TRANSACTION ISOLATION LEVEL {level}"), db.sql(f"INSERT INTO {table} VALUES (?)", 0.5), count]
    api(f"{path}/operations", {"operations": first})
    db.query(f"INSERT INTO {table} VALUES (1)")
    assert api(f"{path}/operations", {"operations": [count]})["results"][0]["rows"] == [[seen]]
    assert api(f"{path}/commit", {})["state"] == "committed"


def test_a_read_only_branch_commits_and_cannot_write(db: Database) -> None:
    table, read_only = db.table("n int"), db.sql("SET TRANSACTION READ ONLY")
    commit(read_only, db.sql(f"SELECT * FROM {table}"), SECOND_BRANCH)
    refused = reason(read_only, db.sql(f"INSERT INTO {table} VALUES (1)"))
    assert (refused["kind"], refused["sqlstate"]) == ("rejected", "25006")


def test_a_savepoint_undoes_work_and_a_failure(db: Database) -> None:
    table = db.table("n int PRIMARY KEY")
    insert = f"INSERT INTO {table} VALUES (?)"
    undone = [db.sql("SAVEPOINT s"), db.sql(insert, 2), db.sql(insert, 1, allow_failure=True), db.sql("ROLLBACK TO SAVEPOINT s")]
    results = commit(db.sql(insert, 1), *undone, db.sql("RELEASE SAVEPOINT s;"), db.sql(insert, 3), SECOND_BRANCH)
    assert results[3]["error"]["sqlstate"].startswith("23")
    for stacked in ("SAVEPOINT s; COMMIT", f"DELETE FROM {table}; COMMIT"):
        reason(db.sql(insert, 4), db.sql(stacked))
    assert db.query(f"SELECT n FROM {table} ORDER BY n") == [(1,), (3,)]


@pytest.mark.parametrize("ending", [[], [SECOND_BRANCH]])
def test_a_failed_postgres_transaction_does_not_commit(ending: list[Any]) -> None:
    assert reason(PG.sql("SELECT 1 / 0", allow_failure=True), *ending)["sqlstate"] == "25P02"
    table = PG.table("n int UNIQUE DEFERRABLE INITIALLY DEFERRED")
    assert reason(PG.sql(f"INSERT INTO {table} VALUES (1), (1)"), *ending)["sqlstate"] == "23505"


def test_a_schema_change_aborts_nothing(db: Database, add_other: Add) -> None:
    add_other(db.url, "--pool-size=1")
    table = db.table("v decimal(9,1)")
    commit(other(db, f"INSERT INTO {table} VALUES (?)", 0.5), other(db, f"SELECT * FROM {table}"))
    db.query(f"ALTER TABLE {table} {'ALTER v TYPE' if db is PG else 'MODIFY v'} decimal(9,2)")
    results = commit(other(db, f"INSERT INTO {table} VALUES (?)", 0.25), other(db, f"SELECT * FROM {table}"))
    assert results[1]["rows"] == [["0.50"], ["0.25"]]


def test_a_lone_branch_may_do_what_cannot_be_prepared() -> None:
    for _ in range(2):
        commit(PG.sql("CREATE TEMPORARY TABLE scratch (n int)"), PG.sql("NOTIFY news"))
    commit(PG.sql("SELECT 1"), SECOND_BRANCH)


def test_a_branch_under_another_role_commits() -> None:
    table = PG.table("who text")
    PG.query(f"CREATE ROLE {table}; GRANT {table} TO app; GRANT ALL ON {table} TO {table}", admin=True)
    insert = f"INSERT INTO {table} VALUES (current_user)"
    for scope in ("LOCAL", "SESSION"):
        commit(PG.sql(f"SET {scope} ROLE {table}"), PG.sql(insert), SECOND_BRANCH)
    with althing.transaction() as tx:
        tx.connection("pg", PG.engine).exec_driver_sql(f"SET LOCAL ROLE {table}; {insert}")
    commit(PG.sql(insert))
    assert PG.query(f"SELECT who FROM {table}") == [(table,)] * 3 + [("app",)]


def test_pgbouncer_in_transaction_mode(pgbouncer: int, add_other: Add) -> None:
    until(lambda: "pooler" in add_other(PG.url.replace(f":{PG.engine.url.port}/", f":{pgbouncer}/")))
    table = PG.table("n int, tenant text")
    insert = f"INSERT INTO {table} VALUES (?, nullif(current_setting('app.tenant', true), ''))"
    taint = other(PG, "SELECT set_config('app.tenant', 'a', false)")
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda n: commit(other(PG, insert, n), taint, *[SECOND_BRANCH] * (n % 2)), range(60)))
    with althing.transaction() as tx:
        tx.connection("other", create_engine(PG.engine.url.set(port=pgbouncer))).exec_driver_sql(insert.replace("?", "0"))
    assert PG.query(f"SELECT count(*), count(tenant) FROM {table}") == [(61, 0)]


def test_urls_of_providers(db: Database, add_other: Add, closed_port: int) -> None:
    url = db.url.replace("@", f"@127.0.0.1:{closed_port},")
    if db is PG:
        url += "?sslmode=require&channel_binding=require&target_session_attrs=read-write&options=-c%20app.x%3Dy"
        check = "SELECT ssl AND current_setting('app.x') = 'y' FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    else:
        url, check = url + "?ssl-mode=REQUIRED", "SHOW STATUS LIKE 'Ssl_cipher'"
    assert "resource other is" in add_other(url)
    for _ in range(2):
        assert commit(other(db, check))[0]["rows"][0][-1]


def test_verify_ca_checks_the_chain_but_not_the_name(db: Database, add_other: Add) -> None:
    # Another spelling of 127.0.0.1, which the certificate does not list.
    url, ca = db.url.replace("127.0.0.1", "[::ffff:127.0.0.1]"), f"--ca-file={os.environ['DATABASE_CA']}"
    assert "certificate" in add_other(f"{url}?sslmode=verify-ca")
    assert "not valid for name" in add_other(f"{url}?sslmode=verify-full", ca)
    assert "resource other is" in add_other(f"{url}?sslmode=verify-ca", ca)


def test_a_statement_that_times_out_is_cancelled(db: Database) -> None:
    table = db.table("n int")
    blocked = f"LOCK TABLE {table}" if db is PG else f"SELECT * FROM {table} FOR UPDATE"
    sessions = "pg_stat_activity WHERE state = 'active' AND query" if db is PG else "information_schema.processlist WHERE info"
    with db.engine.begin() as holder:
        holder.exec_driver_sql(f"INSERT INTO {table} VALUES (1)")
        assert api("transactions", {"operations": [db.sql(blocked)], "timeout_ms": 500})["reason"]["kind"] == "timeout"
        until(lambda: not db.query(f"SELECT 1 FROM {sessions} = '{blocked}'"))


def test_a_reused_session_has_the_settings_of_init_connect(add_other: Add) -> None:
    MARIA.query("SET GLOBAL init_connect = %s", "SET time_zone = '+09:00'", admin=True)
    try:
        add_other(MARIA.url, "--pool-size=1")
        first, second = (commit(other(MARIA, "SELECT @@time_zone, connection_id()"))[0]["rows"][0] for _ in range(2))
    finally:
        MARIA.query("SET GLOBAL init_connect = ''", admin=True)
    assert first == second and first[0] == "+09:00"


def test_a_dropped_marker_table_comes_back(db: Database) -> None:
    table = db.table("n int")
    insert = {"operations": [db.sql(f"INSERT INTO {table} VALUES (1)"), SECOND_BRANCH]}
    api("transactions", insert)
    until(lambda: not api("transactions?open")["transactions"])
    db.query("DROP SCHEMA althing CASCADE" if db is PG else "DROP TABLE althing_branches")
    until(lambda: "error" not in api("transactions", insert))
    until(lambda: not api("transactions?open")["transactions"])


def test_a_known_statement_follows_changes_of_its_table(add_other: Add) -> None:
    add_other(PG.url, "--pool-size=1")
    table = PG.table("id serial, v text")

    def insert(value: Any) -> Any:
        return other(PG, f"INSERT INTO {table} (v) VALUES (?) RETURNING v", value)

    def change(to: str) -> None:
        PG.query(f"ALTER TABLE {table} ALTER v TYPE {to} USING NULL")

    assert [commit(insert(value))[0]["rows"] for value in ("a", "b")] == [[["a"]], [["b"]]]
    change("real")
    assert "cannot hold it exactly" in reason(insert(16777217))["message"]
    change("bigint")
    assert [commit(insert(16777217), SECOND_BRANCH)[0]["rows"] for _ in range(2)] == [[[16777217]]] * 2
    assert reason(insert("x"))["sqlstate"] == "22P02"
    change("jsonb")
    assert commit(insert("x"))[0]["rows"] == [["x"]]
    assert PG.query(f"SELECT count(*) FROM {table}") == [(5,)]


def begin_statements(resource: str) -> str:
    begun = api("transactions/begin", {"enlist": [resource], "timeout_ms": 60_000})
    api(f"transactions/{begun['id']}/abort", {})
    return "; ".join(begun["enlisted"][0]["begin"])


def test_branches_go_on_after_information_schema_is_closed(add_other: Add) -> None:
    add_other(PG.url)
    table = PG.table("n numeric(5, 1)")
    assert "information_schema" in begin_statements("other")
    PG.query("REVOKE USAGE ON SCHEMA information_schema FROM PUBLIC", admin=True)
    try:
        until(lambda: "information_schema" not in begin_statements("other"))
        with althing.transaction() as tx:
            tx.connection("other", PG.engine).exec_driver_sql(f"INSERT INTO {table} VALUES (1)")
        commit(PG.sql(f"INSERT INTO {table} VALUES (?)", 0.5, resource="other"))
        assert "round" in str(reason(PG.sql(f"INSERT INTO {table} VALUES (?)", 0.55, resource="other")))
    finally:
        PG.query("GRANT USAGE ON SCHEMA information_schema TO PUBLIC", admin=True)
        # The usual resource may have noticed too, and would remember it.
        cli("resource", "add", "pg", PG.url, "--replace")


@pytest.mark.parametrize("seconds", [20, 2000])
def test_a_branch_only_lowers_the_idle_time_out_of_the_server(db: Database, add_other: Add, seconds: int) -> None:
    if db is PG:
        setting = "idle_in_transaction_session_timeout"
        change, value = f"ALTER DATABASE {PG.engine.url.database} SET {setting}", seconds * 1000
        read = f"SELECT 1 FROM pg_settings WHERE name = '{setting}' AND setting::int / 1000"
    else:
        setting = "idle_transaction_timeout" if "MariaDB" in db.query("SELECT version()")[0][0] else "wait_timeout"
        change, value, read = f"SET GLOBAL {setting}", seconds, f"SELECT 1 FROM DUAL WHERE @@{setting}"
    db.query(f"{change} = {value}", admin=True)
    try:
        add_other(db.url)
        is_right = db.sql(f"{read} {'= 20' if seconds == 20 else 'BETWEEN 21 AND 66'}", resource="other")
        assert api("transactions", {"operations": [is_right], "timeout_ms": 60_000})["results"][0]["rows"]
        assert (setting in begin_statements("other")) == (db is PG and seconds > 20)
    finally:
        db.query(f"{change} = DEFAULT", admin=True)


def test_a_user_who_cannot_end_the_sessions_of_others_is_warned(add_other: Add) -> None:
    warning = "other users' sessions"
    assert f"cannot end {warning}" in add_other(MARIA.url)
    as_root = MARIA.url.replace(f"{MARIA.engine.url.username}:{MARIA.engine.url.password}@", "root@")
    for arguments in [[as_root], [MARIA.url, "--leave-sessions"]]:
        said = add_other(*arguments)
        assert "resource other is" in said and warning not in said


def test_a_name_that_moves_to_another_database_reports_no_lost_commit(add_other: Add) -> None:
    """The end of a transaction is written a moment after its answer. Plain requests are quick enough to fit into that moment."""
    add_other(PG.url)
    ids = []
    for db in [MARIA, PG] * 3:
        ids.append(api("transactions", {"operations": [db.sql("SELECT 1", resource="other")]})["id"])
        urlopen(Request(f"http://{ENDPOINT}/althing/v1/resources/other?force", method="DELETE")).close()
        assert "error" not in api("resources", {"name": "other", "url": db.url})
        # A sweep begins with the audit.
        last = api("transactions", {"operations": [db.sql("SELECT 1", resource="other")]})["id"]
        table = "althing.branches" if db is PG else "althing_branches"
        until(lambda: not db.query(f"SELECT 1 FROM {table} WHERE xid LIKE %s", f"althing-%:{last}"))  # noqa: B023
    assert [it for it in ids if api(f"transactions/{it}")["heuristic"]] == []


def test_a_transaction_that_outlasts_its_resource_is_not_missed_in_the_next_database(add_other: Add) -> None:
    add_other(PG.url)
    table, path = PG.table("v int"), f"transactions/{api('transactions/begin', {'timeout_ms': 120_000})['id']}"
    api(f"{path}/operations", {"operations": [other(PG, f"INSERT INTO {table} VALUES (1)"), SECOND_BRANCH]})
    cli("resource", "remove", "other", "--force")
    add_other(MARIA.url)
    assert api(f"{path}/commit", {})["state"] == "committed"
    # New connections are audited again, before the sweep that removes the next marker.
    add_other(MARIA.url)
    last = api("transactions", {"operations": [other(MARIA, "SELECT 1")]})["id"]
    until(lambda: not MARIA.query("SELECT 1 FROM althing_branches WHERE xid LIKE %s", f"althing-%:{last}"))
    assert not api(path)["heuristic"]
