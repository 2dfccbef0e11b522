"""Statements on a connection that is not in the transaction: every write is refused, and reads go on."""

import asyncio
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

import althing
import pytest
from althing import aio
from django import db as django
from django.db import transaction as local
from django_site import Mark
from sqlalchemy import NullPool, create_engine, event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import create_async_engine
from support import MARIA, PG, Database

INSERT = "INSERT INTO marks VALUES ('@')"
WRITES = [
    (PG, "SELECT add_mark('@')"),
    (PG, "CALL put_mark('@')"),
    (PG, f"DO $$ BEGIN {INSERT}; END $$"),
    (PG, f"EXPLAIN ANALYZE {INSERT}"),
    (PG, f"SET LOCAL lock_timeout = '1s'; {INSERT}"),
    (PG, f"/* a /* b */ c */ {INSERT}"),
    (PG, f"(WITH it AS ({INSERT} RETURNING 1) SELECT * FROM it)"),
    (PG, f"{INSERT}; COMMIT"),
    (PG, "SELECT add_mark('@'); COMMIT"),
    (MARIA, "SELECT add_mark('@')"),
    (MARIA, "CALL put_mark('@')"),
    (MARIA, f"# a\n{INSERT}"),
    (MARIA, f"/*! {INSERT} */"),
]
KINDS = pytest.mark.parametrize("kind", ["sqlalchemy", "sqlalchemy autocommit", "django", "django autocommit"])
REFUSED = "would commit without"


@pytest.fixture(scope="module", autouse=True)
def routines() -> Iterator[None]:
    PG.query("CREATE FUNCTION add_mark(it text) RETURNS int LANGUAGE sql AS 'INSERT INTO marks VALUES (it) RETURNING 1'")
    PG.query("CREATE PROCEDURE put_mark(it text) LANGUAGE sql AS 'INSERT INTO marks VALUES (it)'")
    MARIA.query("CREATE FUNCTION add_mark(it text) RETURNS int DETERMINISTIC BEGIN INSERT INTO marks VALUES (it); RETURN 1; END", admin=True)
    MARIA.query("CREATE PROCEDURE put_mark(it text) INSERT INTO marks VALUES (it)")
    yield
    for db in (PG, MARIA):
        db.query("DROP FUNCTION add_mark", admin=True)
        db.query("DROP PROCEDURE put_mark")


@pytest.fixture
def name() -> str:
    return uuid.uuid4().hex


def marks(db: Database, name: str) -> list[str]:
    return [it.removeprefix(name) for (it,) in db.query("SELECT id FROM marks WHERE id LIKE %s ORDER BY id", f"{name}%")]


@contextmanager
def plain(db: Database, kind: str, name: str) -> Iterator[Callable[[str], Any]]:
    """Runs statements, with `name` for each @. Without autocommit, they commit at the end."""
    with ExitStack() as stack:
        if kind.startswith("django"):
            alias = "default" if db is PG else "maria"
            if "autocommit" not in kind:
                stack.enter_context(local.atomic(alias))
            yield lambda statement: django.connections[alias].cursor().execute(statement.replace("@", name))
        else:
            engine = db.engine.execution_options(isolation_level="AUTOCOMMIT") if "autocommit" in kind else db.engine
            connection = stack.enter_context(engine.begin())
            yield lambda statement: connection.exec_driver_sql(statement.replace("@", name))


@KINDS
@pytest.mark.parametrize(("db", "statement"), WRITES)
def test_a_write_is_refused_however_it_is_spelled(db: Database, statement: str, kind: str, name: str) -> None:
    with pytest.raises(althing.Error, match=REFUSED), althing.transaction(), suppress(althing.Error), plain(db, kind, name) as run:
        run("SELECT 1")
        run(statement)
    with plain(db, kind, name) as run:
        run(INSERT.replace("@", "@after"))
    assert marks(db, name) == ["after"]


@KINDS
def test_reads_go_on_between_writes_that_are_meant(db: Database, kind: str, name: str) -> None:
    with plain(db, kind, name) as run:
        run("SELECT add_mark('@1')")
        with althing.transaction(nested="separate"):
            run("SELECT count(*) FROM marks GROUP BY length(id)")
            run("WITH it AS (SELECT '() UPDATE ' AS text) SELECT * FROM it")
            with althing.outside():
                run("SELECT add_mark('@2')")
            run("SELECT * FROM marks")
        run("SELECT add_mark('@3')")
    assert marks(db, name) == ["1", "2", "3"]


@KINDS
def test_a_read_that_fails_leaves_the_transaction_and_the_connection_alone(db: Database, kind: str, name: str) -> None:
    with althing.transaction(), pytest.raises((DBAPIError, django.Error), match="missing"), plain(db, kind, name) as run:
        run("SELECT * FROM missing")
    with plain(db, kind, name) as run:
        run(INSERT)
    assert marks(db, name) == [""]


@pytest.mark.parametrize("kind", ["sqlalchemy", "django"])
@pytest.mark.parametrize("fails", [False, True])
def test_a_write_cannot_commit_after_the_block(db: Database, kind: str, name: str, fails: bool) -> None:
    with pytest.raises(althing.Error, match=REFUSED), plain(db, kind, name) as run:
        run(INSERT)
        with suppress(KeyError, althing.Error), althing.transaction(nested="separate") as tx:
            run("SELECT add_mark('@inside')")
            if fails:
                raise KeyError
    assert (marks(db, name), althing.outcome(tx.id)) == ([], althing.Outcome.ABORTED)


def test_a_sequence_and_a_row_lock_are_no_writes(name: str) -> None:
    table = PG.table("id serial")
    PG.query(f"INSERT INTO {table} VALUES (0)")
    with althing.transaction():
        PG.query(f"SELECT nextval('{table}_id_seq') FROM {table} FOR UPDATE")


@pytest.mark.parametrize("kind", ["sqlalchemy autocommit", "django autocommit"])
def test_a_transaction_that_is_begun_by_a_statement_is_followed(db: Database, kind: str, name: str) -> None:
    with plain(db, kind, name) as run:
        run("BEGIN")
        run(INSERT)
        with althing.transaction():
            run("SELECT 1")
        run("ROLLBACK")
        with pytest.raises(althing.Error, match=REFUSED), althing.transaction():
            for statement in ("BEGIN", "SELECT add_mark('@')", "COMMIT"):
                run(statement)
        run("ROLLBACK")
    assert marks(db, name) == []


@pytest.mark.parametrize("call", ["copy", "callproc"])
@pytest.mark.parametrize("kind", ["django", "django autocommit"])
def test_djangos_other_ways_to_write_are_refused(name: str, kind: str, call: str) -> None:
    with pytest.raises(althing.Error, match=REFUSED), althing.transaction(), plain(PG, kind, name), django.connection.cursor() as cursor:
        assert list(Mark.objects.filter(id=name).iterator()) == []
        if call == "callproc":
            cursor.callproc("add_mark", [name])
        else:
            with cursor.copy("COPY marks FROM STDIN") as copy:
                copy.write_row([name])
    assert marks(PG, name) == []


@pytest.mark.parametrize("level", ["READ COMMITTED", "AUTOCOMMIT"])
@pytest.mark.parametrize(("db", "driver"), [(PG, "postgresql+psycopg"), (PG, "postgresql+asyncpg"), (MARIA, "mysql+aiomysql")])
def test_an_async_connection_is_guarded_too(db: Database, driver: str, level: str, name: str) -> None:
    engine = create_async_engine(db.engine.url.set(drivername=driver), poolclass=NullPool, isolation_level=level)

    async def main() -> None:
        async with engine.connect() as connection:
            async with aio.transaction():
                assert (await connection.exec_driver_sql("SELECT 7")).scalar() == 7
            await connection.exec_driver_sql(f"SELECT add_mark('{name}after')")
            await connection.commit()
            with pytest.raises(althing.Error, match=REFUSED):
                async with aio.transaction():
                    await connection.exec_driver_sql(f"SELECT add_mark('{name}')")

    asyncio.run(main())
    assert marks(db, name) == ["after"]


def test_a_database_that_cannot_be_asked_is_judged_by_the_text() -> None:
    with create_engine("sqlite://").begin() as connection:
        connection.exec_driver_sql("CREATE TABLE marks (id text)")
        for statement in (INSERT, f"WITH it AS (SELECT 1) {INSERT}"):
            with pytest.raises(althing.Error, match=REFUSED), althing.transaction():
                connection.exec_driver_sql("SELECT * FROM marks")
                connection.exec_driver_sql(statement)


def test_reads_cost_at_most_two_statements_for_their_whole_transaction(db: Database) -> None:
    engine, sent = create_engine(db.engine.url, poolclass=NullPool), []
    engine.connect().close()
    event.listen(engine, "before_cursor_execute", lambda *call: sent.append(call[2]))
    with althing.transaction(), engine.begin() as connection:
        for _ in range(10):
            connection.exec_driver_sql("SELECT count(*) FROM marks")
    assert len(sent) <= 10 + (1 if db is PG else 2)
