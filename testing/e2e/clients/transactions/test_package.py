"""Enlisted branches, and the Python package."""

import os
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import althing
import pytest
from sqlalchemy import Engine, NullPool, create_engine, event, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from support import ENDPOINT, MARIA, PG, Database, Subscriber, api, cli, until


class Base(DeclarativeBase):
    pass


class Sale(Base):
    __tablename__ = "sale"
    id: Mapped[int] = mapped_column(primary_key=True)


@pytest.fixture(autouse=True)
def empty_tables() -> Iterator[None]:
    for db in (PG, MARIA):
        Base.metadata.create_all(db.engine)
        db.query("DELETE FROM sale")
    yield
    assert [db.engine.pool.checkedout() for db in (PG, MARIA)] == [0, 0]


def sell(tx: althing.Transaction, number: int = 1, postgres: Engine = PG.engine) -> None:
    for session in (tx.session("maria", MARIA.engine), tx.session("pg", postgres)):
        session.add(Sale(id=number))
        session.commit()


def sales() -> list[int]:
    first, second = ([number for (number,) in db.query("SELECT id FROM sale ORDER BY id")] for db in (PG, MARIA))
    assert first == second
    return first


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_databases_and_keys_commit_together(driver: str) -> None:
    engine = create_engine(PG.engine.url.set(drivername=f"postgresql+{driver}"), isolation_level="SERIALIZABLE")
    for number in range(1, 9):
        with althing.transaction() as tx:
            sell(tx, number, engine)
            tx.put("sold", str(number))
            assert number not in sales()
        assert tx.finished
    with pytest.raises(KeyError), althing.transaction() as tx:
        sell(tx, 9, engine)
        tx.delete("sold")
        raise KeyError
    with althing.transaction() as tx:
        assert (tx.get("sold"), sales()) == ("8", list(range(1, 9)))


def test_after_commit_fires_only_once_the_transaction_has_committed() -> None:
    seen: list[list[int]] = []

    def look(_: Session) -> None:
        seen.append(sales())

    event.listen(Session, "after_commit", look)
    try:
        with pytest.raises(althing.Aborted), althing.transaction() as tx:
            sell(tx)
            tx.get("contended")
            api("transactions", {"operations": [{"put": "contended", "value": tx.id}]})
        assert (seen, althing.outcome(tx.id)) == ([], althing.Outcome.ABORTED)
        with althing.transaction() as tx:
            sell(tx)
            event.listen(tx.session("pg", PG.engine), "after_commit", lambda session: look(session))
        assert (seen, althing.outcome(tx.id)) == ([[1]] * 3, althing.Outcome.COMMITTED)
    finally:
        event.remove(Session, "after_commit", look)
    assert althing.outcome("never-begun") == althing.Outcome.NOT_FOUND
    # This id would have been assigned in 1970.
    with pytest.raises(althing.OutcomeForgotten):
        althing.outcome("tx.1.1")


def test_a_savepoint_survives_a_failure(db: Database) -> None:
    with althing.transaction() as tx:
        sell(tx)
        session = tx.session(db.name, db.engine)
        with pytest.raises(DBAPIError), session.begin_nested():
            session.execute(text("INSERT INTO sale VALUES (2), (1)"))
    assert sales() == [1]


def test_a_savepoint_takes_its_messages_keys_and_hooks_with_it(db: Database, subscriber: Subscriber) -> None:
    key, ids, hooks = subscriber.topic, {}, []
    with althing.transaction() as tx:
        sell(tx, 2)
        session = tx.session(db.name, db.engine)
        ids["before"] = tx.publish(subscriber.topic, "before")
        for number in (1, 2, 3):
            with suppress(DBAPIError), session.begin_nested():
                ids[str(number)] = tx.publish(subscriber.topic, number)
                tx.put(f"{key}/{number}", "placed")
                tx.on_commit(lambda number=number: hooks.append(number))
                assert tx.get(f"{key}/{number}") == "placed"
                session.execute(text(f"INSERT INTO sale VALUES ({number})"))
        assert tx.get(f"{key}/2") is None
        ids["after"] = tx.publish(subscriber.topic, "after")
        session.execute(text("SAVEPOINT never_released"))
        tx.delete(f"{key}/1")
        for number in range(300):
            tx.put(f"{key}/large/{number}", "v" * 2000)
    assert subscriber.received() == [(ids[body], body) for body in ("before", "1", "3", "after")]
    with althing.transaction() as tx:
        assert ([tx.get(f"{key}/{number}") for number in (1, 2, 3)], hooks) == ([None, None, "placed"], [1, 3])
        assert tx.get(f"{key}/large/299")


def test_the_savepoints_of_two_databases_may_overlap(subscriber: Subscriber) -> None:
    with althing.transaction() as tx:
        connections = {db.name: tx.connection(db.name, db.engine) for db in (MARIA, PG)}
        steps = "pg:/* tag */ savepoint a|1|maria:# tag\nSAVEPOINT `B`|2|pg:-- tag\nROLLBACK /* tag */ TO a|3|"
        steps += "maria:rollback work to savepoint b|4|pg:RELEASE a|5"
        for name, _, statement in (step.partition(":") for step in steps.split("|")):
            if statement:
                connections[name].exec_driver_sql(statement)
            else:
                tx.publish(subscriber.topic, name)
    assert [body for _, body in subscriber.received()] == ["4", "5"]


@pytest.mark.parametrize("write", ["INSERT INTO sale VALUES (1)", "/*! */ INSERT INTO sale VALUES (1)", "unflushed"])
def test_a_rollback_that_would_part_a_row_of_another_database_from_its_message_aborts(db: Database, write: str) -> None:
    other = MARIA if db is PG else PG
    with pytest.raises(althing.Aborted, match="set a savepoint in both"), althing.transaction() as tx:
        session = tx.session(db.name, db.engine)
        with suppress(KeyError), session.begin_nested():
            if write == "unflushed":
                tx.session(other.name, other.engine).add(Sale(id=1))
            else:
                tx.connection(other.name, other.engine).exec_driver_sql(write)
            tx.put("parted", "from its row")
            raise KeyError
    assert sales() == []


def test_a_rollback_may_span_reads_of_another_database_and_its_savepoint(db: Database, subscriber: Subscriber) -> None:
    with althing.transaction() as tx:
        first, second = (tx.session(it.name, it.engine) for it in (db, MARIA if db is PG else PG))
        sell(tx, 1)
        with suppress(KeyError), first.begin_nested():
            second.execute(text("SELECT * FROM sale FOR UPDATE"))
            tx.publish(subscriber.topic, "read")
            raise KeyError
        with suppress(KeyError), first.begin_nested(), second.begin_nested():
            for session in (first, second):
                session.execute(text("INSERT INTO sale VALUES (2)"))
                session.add(Sale(id=3))
            tx.publish(subscriber.topic, "both")
            raise KeyError
        sell(tx, 4)
    assert (sales(), subscriber.received()) == ([1, 4], [])


@pytest.mark.parametrize(
    ("db", "before", "after", "is_undone"),
    [
        (PG, "/* /* */ */ SAVEPOINT a", "/* /* */ */ ROLLBACK TO a", True),
        (PG, "SAVEPOINT a; SELECT 1", "SELECT 1 # 2; ROLLBACK TO a", True),
        (PG, 'SAVEPOINT"a;""b"', "-- c\r;ROLLBACK TO\"a;\"\"b\"", True),
        (PG, "SAVEPOINT savepoint", "SELECT '\\'; ROLLBACK TO savepoint", True),
        (MARIA, "/*! SAVEPOINT a */", "/* /* */ /*!50000 ROLLBACK TO `A` */", True),
        (PG, "SAVEPOINT a", "SELECT '; ROLLBACK TO a', $x$; ROLLBACK TO a$x$, E'\\'; ROLLBACK TO a' -- ; ROLLBACK TO a", False),
        (MARIA, "SAVEPOINT a", "SELECT '\\'; ROLLBACK TO a' # ; ROLLBACK TO a", False),
    ],
)
def test_a_savepoint_is_followed_however_it_is_spelled(db: Database, before: str, after: str, is_undone: bool, subscriber: Subscriber) -> None:
    with althing.transaction() as tx:
        connection = tx.connection(db.name, db.engine)
        connection.exec_driver_sql(before)
        connection.exec_driver_sql("INSERT INTO sale VALUES (1)")
        tx.publish(subscriber.topic, "sold")
        connection.exec_driver_sql(after)
    assert [len(db.query("SELECT id FROM sale")), len(subscriber.received())] == [0 if is_undone else 1] * 2


def test_a_rollback_to_a_savepoint_that_was_not_seen_aborts(db: Database) -> None:
    with pytest.raises(althing.Aborted, match="cannot undo"), althing.transaction() as tx:
        connection = tx.connection(db.name, db.engine)
        connection.connection.cursor().execute("SAVEPOINT a")
        tx.put("unseen", "undone")
        connection.exec_driver_sql("ROLLBACK TO a")


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_the_last_statement_prepares_its_branch(driver: str) -> None:
    engine, queries = create_engine(PG.engine.url.set(drivername=f"postgresql+{driver}")), []
    with althing.transaction() as tx:
        sell(tx, 1, engine)
        event.listen(engine, "before_cursor_execute", lambda *call: queries.append(call[2]))
        for name, its_engine in (("pg", engine), ("maria", MARIA.engine)):
            tx.execute_last(name, its_engine, "INSERT INTO sale VALUES (length(%s)) -- 100%%", ("%s';",))
        tx.put("after", "the last statement")
    assert (sales(), len(queries)) == ([1, 4], 1)


@pytest.mark.parametrize("cause", ["exception", "failed statement", "later statement", "later change"])
def test_a_branch_that_has_had_its_last_statement_can_still_abort(db: Database, cause: str) -> None:
    with pytest.raises((KeyError, althing.Aborted)), althing.transaction() as tx:
        sell(tx)
        with suppress(DBAPIError):
            tx.execute_last(db.name, db.engine, f"INSERT INTO sale VALUES ({1 if cause == 'failed statement' else 2})")
        match cause:
            case "exception":
                raise KeyError
            case "later statement":
                with suppress(althing.Aborted):
                    tx.connection(db.name, db.engine).exec_driver_sql("INSERT INTO sale VALUES (3)")
            case "later change":
                tx.session(db.name, db.engine).add(Sale(id=3))
    assert (sales(), althing.outcome(tx.id)) == ([], althing.Outcome.ABORTED)


@pytest.mark.parametrize("statement", ["ROLLBACK", "ROLLBACK AND CHAIN", "ROLLBACK; BEGIN"])
def test_a_statement_that_ends_a_branch_aborts_everything(db: Database, statement: str) -> None:
    with pytest.raises(DBAPIError, match="did not begin this transaction|XAER_RMFAIL|syntax"), althing.transaction() as tx:
        sell(tx)
        tx.connection(db.name, db.engine).exec_driver_sql(statement)
    assert sales() == []


@pytest.mark.parametrize("is_session_shared", [False, True])
@pytest.mark.parametrize("work", ["INSERT INTO sale VALUES (1)", "SELECT 1", "BEGIN; INSERT INTO sale VALUES (1)"])
def test_a_client_that_skips_the_begin_statements_still_commits(work: str, is_session_shared: bool) -> None:
    """The package of 0.4.0 does so, and a pooler may give it the session of a client that has run them."""
    begun = api("transactions/begin", {"enlist": ["pg"]})
    script, is_one_query = begun["enlisted"][0], work.startswith("BEGIN")
    with create_engine(PG.engine.url, poolclass=NullPool, isolation_level="AUTOCOMMIT").connect() as connection:
        if is_session_shared:
            connection.exec_driver_sql("; ".join([*script["begin"], "COMMIT"]))
        for statement in ["; ".join([work, *script["prepare"]])] if is_one_query else ["BEGIN", work, *script["prepare"]]:
            connection.exec_driver_sql(statement)
    assert api(f"transactions/{begun['id']}/commit", {})["state"] == "committed"
    assert PG.query("SELECT id FROM sale") == [(1,)] * ("INSERT" in work)


def test_a_client_that_skips_the_check_cannot_prepare_after_a_rollback() -> None:
    begun = api("transactions/begin", {"enlist": ["pg"]})
    script = begun["enlisted"][0]
    with create_engine(PG.engine.url, poolclass=NullPool, isolation_level="AUTOCOMMIT").connect() as connection:
        for statement in [*script["begin"], "INSERT INTO sale VALUES (1)", "ROLLBACK"]:
            connection.exec_driver_sql(statement)
        with pytest.raises(DBAPIError, match="did not begin this transaction"):
            connection.exec_driver_sql("; ".join(script["prepare"]))
    assert api(f"transactions/{begun['id']}/commit", {})["error"] == "aborted"


def test_a_commit_begins_the_next_transaction_of_a_busy_client(monkeypatch: pytest.MonkeyPatch) -> None:
    paths = []

    class Recording(althing.Client):
        def post(self, path: str, *arguments: Any, **options: Any) -> Any:
            paths.append(path.rpartition("/")[2].partition("&")[0].removesuffix("?votes"))
            return super().post(path, *arguments, **options)

    monkeypatch.setattr("althing._chain.WAIT_SECONDS", 20)
    client = Recording()
    for number in range(1, 5):
        with althing.transaction(client=client) as tx:
            sell(tx, number)
    assert sales() == [1, 2, 3, 4]
    assert [path for path in paths if path != "enlist"] == ["begin", "commit", "begin", *["commit?chain"] * 3]


@pytest.mark.parametrize("call", ["commit", "rollback", "close", "invalidate"])
def test_a_branch_cannot_end_alone(db: Database, call: str) -> None:
    with pytest.raises(althing.Aborted), althing.transaction() as tx:
        sell(tx)
        with suppress(althing.Aborted):
            getattr(tx.connection(db.name, db.engine), call)()
    assert sales() == []


def test_a_closed_session_keeps_its_changes() -> None:
    with althing.transaction() as tx:
        with tx.session("pg", PG.engine) as session:
            session.add(sale := Sale(id=1))
        sale.id = 2
        tx.session("maria", MARIA.engine).add(Sale(id=2))
    assert sales() == [2]


@pytest.mark.parametrize("has_begin", [False, True])
def test_a_session_that_drops_changes_aborts_everything(db: Database, has_begin: bool) -> None:
    with pytest.raises(althing.Aborted), althing.transaction() as tx:
        sell(tx)
        session = tx.session(db.name, db.engine)
        with suppress(KeyError), session.begin() if has_begin else session:
            session.add(Sale(id=2))
            raise KeyError
    assert sales() == []


def test_a_swallowed_failure_rolls_back_the_branch_that_has_prepared() -> None:
    with pytest.raises(DBAPIError), althing.transaction() as tx:
        sell(tx)
        with suppress(DBAPIError):
            tx.connection("pg", PG.engine).execute(text("SELECT 1 / 0"))
    assert sales() == MARIA.prepared() == []


def test_branches_that_prepare_too_late_are_swept_up() -> None:
    with pytest.raises(althing.Aborted), althing.transaction() as tx:
        sell(tx)
        api(f"transactions/{tx.id}/abort", {})
    until(lambda: PG.prepared() == MARIA.prepared() == api("transactions?open")["transactions"] == [])
    assert sales() == []


def test_an_unprepared_branch_aborts_the_commit(db: Database) -> None:
    begun = api("transactions/begin", {"enlist": [db.name]})
    assert "is not prepared" in api(f"transactions/{begun['id']}/commit", {})["reason"]["message"]


def test_a_wrong_engine_is_refused_before_it_prepares() -> None:
    for engine, why in [
        (MARIA.engine, "the engine is for mysql"),
        (PG.engine.execution_options(isolation_level="AUTOCOMMIT"), "AUTOCOMMIT"),
        (create_engine(PG.engine.url.set(database="postgres")), '"althing" does not exist'),
        (PG.administrator, "could not finish"),
    ]:
        with pytest.raises((althing.Error, DBAPIError), match=why), althing.transaction() as tx:
            tx.connection("pg", engine)
        assert PG.prepared() == []
    with pytest.raises(althing.Refused, match="no resource nowhere"), althing.transaction() as tx:
        tx.connection("nowhere", PG.engine)


def test_a_lock_excludes_and_its_fences_rise() -> None:
    fences: list[int] = []

    def hold(_: int) -> None:
        with althing.lock("counter") as lock:
            seen = list(fences)
            time.sleep(0.02)
            fences[:] = [*seen, lock.fence]

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(hold, range(12)))
    assert fences == sorted(set(fences)) and len(fences) == 12


def test_a_lock_outlives_its_ttl_beside_a_dead_endpoint() -> None:
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        client = althing.Client([f"127.0.0.1:{dead.getsockname()[1]}", ENDPOINT])
        with althing.lock("long", ttl=4, client=client), pytest.raises(althing.LockNotGranted), althing.lock("long", timeout=5):
            pass
    with althing.lock("long", timeout=0):
        pass


def test_work_is_repeated_after_an_abort_but_not_after_its_commit() -> None:
    attempts: list[str] = []

    def conflict() -> None:
        raise althing.Aborted("it lost", "conflict")

    def work(tx: althing.Transaction) -> None:
        attempts.append(tx.id)
        with althing.join(tx.share()) as part:
            sell(part, len(attempts))
        tx.on_commit(conflict)
        if len(attempts) == 1:
            conflict()

    with pytest.raises(althing.HookFailed, match="has committed"):
        althing.transact(work)
    assert sales() == [2]


def test_a_guard_stops_the_commit_of_a_holder_that_lost_its_lock() -> None:
    with pytest.raises(althing.LockLost) as lost, althing.lock("guarded") as lock:
        with althing.transaction() as tx:
            tx.guard(lock)
            sell(tx, 1)
        with pytest.raises(althing.Aborted), althing.transaction() as tx:
            tx.guard(lock)
            sell(tx, 2)
            api("locks/break", {"name": "guarded"})
        with pytest.raises(althing.GuardFailed), althing.transaction() as tx:
            sell(tx, 3)
            with suppress(althing.LockLost):
                tx.guard(lock)
    assert (sales(), lost.type) == ([1], althing.LockLost)


def test_a_least_holding_time_keeps_others_out_and_guards_nothing() -> None:
    with althing.lock("nightly", kind="token", min_hold=60) as lock:
        command = ["tx", "run", f"--guard=nightly:{lock.fence}", "--put=night=done"]
        assert "committed" in cli(*command)
    assert "does not hold the lock" in cli(*command)
    with pytest.raises(althing.LockNotGranted), althing.lock("nightly", kind="token"):
        pass


def test_a_branch_is_not_called_rolled_back_while_it_is_open() -> None:
    with pytest.raises(KeyError), althing.transaction() as tx:
        sell(tx)
        aborted = api(f"transactions/{tx.id}/abort", {})
        raise KeyError
    assert (aborted["finished"], [branch["state"] for branch in aborted["branches"]]) == (False, ["active"] * 2)
    until(lambda: [branch["state"] for branch in api(f"transactions/{tx.id}")["branches"]] == ["rolled_back"] * 2)


def test_a_nested_block_joins_unless_it_asks_to_commit_alone() -> None:
    with pytest.raises(KeyError), althing.transaction():
        with althing.outside():
            althing.transact(lambda tx: sell(tx, 1))
        with althing.transaction(nested="separate") as tx:
            sell(tx, 2)
        with althing.transaction() as tx:
            sell(tx, 3)
        althing.transact(lambda tx: sell(tx, 5))
        raise KeyError
    with pytest.raises(althing.Aborted), althing.transaction(), suppress(KeyError), althing.transaction(nested="join") as tx:
        sell(tx, 3)
        raise KeyError
    with althing.transaction(nested="join"), althing.transaction(nested="join") as tx:
        sell(tx, 4)
    assert sales() == [1, 2, 4]


@pytest.mark.parametrize("exits", [False, True])
def test_a_forked_child_leaves_the_lock_and_the_transaction_to_its_parent(exits: bool) -> None:
    parent = os.getpid()
    try:
        with althing.lock("forked") as lock, althing.transaction() as tx:
            sell(tx)
            if child := os.fork():
                os.waitpid(child, 0)
                tx.guard(lock)
            elif exits:
                raise SystemExit
    finally:
        if os.getpid() != parent:
            os._exit(0)
    assert sales() == [1]


def test_a_message_takes_a_key_and_decimals(subscriber: Subscriber) -> None:
    with althing.transaction() as tx:
        sent = tx.publish(subscriber.topic, [Decimal("0.10")], key="customer-17", content_type="application/json")
    assert subscriber.received() == [(sent, '["0.10"]')]


def test_requests_follow_the_leader_until_it_fails() -> None:
    asked: list[str] = []

    class Member(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append("leader" if self.server is leader else "follower")
            self.send_response(503 if asked == ["follower", "leader", "leader"] else 200)
            self.send_header("Althing-Leader", f"http://unlisted.invalid:2379,http://127.0.0.1:{leader.server_port}")
            self.end_headers()
            self.wfile.write(b"{}")

    with HTTPServer(("127.0.0.1", 0), Member) as follower, HTTPServer(("127.0.0.1", 0), Member) as leader:
        for server in (follower, leader):
            threading.Thread(target=server.serve_forever, daemon=True).start()
        client = althing.Client([f"127.0.0.1:{server.server_port}" for server in (follower, leader)])
        for _ in range(4):
            client.get("transactions")
        for server in (follower, leader):
            server.shutdown()
    assert asked == ["follower", "leader", "leader", "follower", "follower"]
