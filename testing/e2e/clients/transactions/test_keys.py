"""The keys of clients' own ids, offers and votes, over plain HTTP and with the coordinator's statements as they are."""

import re
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

import pytest
from support import PG, SECOND_BRANCH, Database, api, cli, until


@pytest.fixture
def own_id() -> str:
    return f"ann@example.org/{uuid.uuid4()}"


@pytest.fixture
def cursor(db: Database) -> Iterator[Any]:
    """On a connection whose driver begins no transaction of its own."""
    with db.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        with closing(connection.connection.cursor()) as cursor:
            yield cursor
        connection.invalidate()


def run(cursor: Any, script: Any, *work: str) -> str:
    """Returns the vote."""
    for statement in [*script["begin"], *work, *script["check"]]:
        cursor.execute(statement)
    vote = ""
    for statement in script["prepare"]:
        cursor.execute(statement)
        vote = vote or (cursor.description and cursor.fetchone()[0]) or ""
    return vote


def roll_back(cursor: Any, script: Any) -> None:
    for statement in script["rollback"]:
        with suppress(Exception):
            cursor.execute(statement)


def lose_record(db: Database, committed: Any) -> None:
    """As a wrong clock or old disks would, without leaving any sign."""
    assert committed.get("state") == "committed", committed
    # A marker that has not been swept would be such a sign.
    table = "althing.branches" if db is PG else "althing_branches"
    until(lambda: not db.query(f"SELECT 1 FROM {table} WHERE xid LIKE %s", f"althing-%:{committed['id']}"))
    name = committed["id"][:28] if committed["id"].startswith("tx.") else committed["id"]
    assert cli("del", f"coordinator/v1/ended/{name}", "--keyspace", "system").startswith("deleted 1 key")


@pytest.mark.parametrize("more", [[], [SECOND_BRANCH]], ids=["1pc", "2pc"])
def test_the_database_refuses_a_one_shot_request_without_its_record(db: Database, own_id: str, more: list[Any]) -> None:
    table = db.table("n int")
    request = {"id": own_id, "operations": [db.sql(f"INSERT INTO {table} VALUES (1)"), *more]}
    lose_record(db, first := api("transactions", request))
    for answer in (api("transactions", request), api("transactions", request), api(f"transactions/{first['id']}")):
        assert (answer["error"], answer["result_lost"]) == ("unknown_outcome", True), answer
    assert db.query(f"SELECT * FROM {table}") == [(1,)]


def test_the_database_refuses_steps_without_their_record(db: Database, own_id: str) -> None:
    table = db.table("n int")

    def pay() -> Any:
        path = f"transactions/{api('transactions/begin', {'id': own_id})['id']}"
        api(f"{path}/operations", {"operations": [db.sql(f"INSERT INTO {table} VALUES (1)")]})
        return api(f"{path}/commit", {})

    lose_record(db, pay())
    answer = pay()
    assert (answer["error"], answer["result_lost"]) == ("already_committed", True)
    assert db.query(f"SELECT * FROM {table}") == [(1,)]


@pytest.mark.parametrize("query", ["", "?votes"])
def test_the_database_refuses_an_enlisted_branch_without_its_record(db: Database, cursor: Any, own_id: str, query: str) -> None:
    table = db.table("n int")
    work = f"INSERT INTO {table} VALUES (1)"
    first = api(f"transactions/begin{query}", {"id": own_id, "enlist": [db.name]})
    run(cursor, first["enlisted"][0], work)
    lose_record(db, api(f"transactions/{first['id']}/commit", {"result": 17}))

    second = api(f"transactions/begin{query}", {"id": own_id, "enlist": [db.name]})
    with pytest.raises(db.engine.dialect.loaded_dbapi.IntegrityError):
        run(cursor, second["enlisted"][0], work)
    roll_back(cursor, second["enlisted"][0])
    answer = api(f"transactions/{second['id']}/abort", {"duplicate": True})
    # The marker names the attempt, by which the rest of its record is found.
    assert (answer["error"], answer["result"]) == ("already_committed", 17)
    assert db.query(f"SELECT * FROM {table}") == [(1,)]


def test_an_applications_own_duplicate_is_no_commit(db: Database, own_id: str) -> None:
    table = db.table("n int primary key")
    insert = db.sql(f"INSERT INTO {table} VALUES (1)")
    assert api("transactions", {"id": f"{own_id}/once", "operations": [insert, insert]})["error"] == "aborted"
    begun = api("transactions/begin", {"id": own_id, "enlist": [db.name]})
    assert api(f"transactions/{begun['id']}/abort", {"duplicate": True})["state"] == "aborted"


def test_branches_in_one_database_do_not_wait_for_each_others_key(db: Database, cursor: Any, own_id: str, add_other: Any) -> None:
    add_other(db.url)
    table = db.table("n int")
    insert = f"INSERT INTO {table} VALUES (1)"
    begun = api("transactions/begin?votes", {"id": own_id, "enlist": [db.name, db.name, "other"], "timeout_ms": 10_000})
    for script in begun["enlisted"]:
        run(cursor, script, insert)
    api(f"transactions/{begun['id']}/operations", {"operations": [db.sql(insert)]})
    assert api(f"transactions/{begun['id']}/commit", {})["finished"]
    assert len(db.query(f"SELECT * FROM {table}")) == 4


def test_an_offer_is_a_branch_unless_it_is_named_as_unused(db: Database, cursor: Any) -> None:
    table = db.table("n int")
    for names_it, state in [(False, "aborted"), (True, "committed")]:
        begun = api("transactions/begin?votes&offer=pg,maria,nowhere", {})
        own, spare = sorted(begun["offered"], key=lambda script: script["resource"] != db.name)
        vote = run(cursor, own, f"INSERT INTO {table} VALUES (1)")
        path = f"transactions/{begun['id']}/commit"
        assert api(path, {"unused": ["another"]})["error"] == "invalid"
        answer = api(path, {"votes": {own["xid"]: vote}, "unused": [spare["xid"]] * names_it})
        assert (answer["state"], len(answer["branches"])) == (state, 2 - names_it), answer
    assert db.query(f"SELECT * FROM {table}") == [(1,)]


def test_a_vote_for_a_branch_that_is_gone_is_reported(db: Database, cursor: Any) -> None:
    begun = api("transactions/begin?votes", {"enlist": [db.name]})
    (script,) = begun["enlisted"]
    vote = run(cursor, script, "SELECT 1")
    cursor.execute(f"ROLLBACK PREPARED '{script['xid']}'" if db is PG else script["rollback"][1])
    assert api(f"transactions/{begun['id']}/commit", {"votes": {script["xid"]: vote}})["error"] == "heuristic"
    cli("tx", "resolve", begun["id"], "--forget")


@pytest.mark.parametrize("db", [PG], ids=repr)
@pytest.mark.parametrize(
    ("work", "commits"),
    [
        (["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE READ ONLY"], True),
        (["SET LOCAL application_name = 'renamed'"], True),
        (["ROLLBACK", "BEGIN"], False),
        (["COMMIT"], False),
    ],
    ids=["read-only", "renamed", "begun again", "committed"],
)
def test_one_call_seals_only_the_transaction_that_was_begun(db: Database, cursor: Any, work: list[str], commits: bool) -> None:
    begun = api("transactions/begin?votes", {"enlist": ["pg"]})
    (script,) = begun["enlisted"]
    assert len(script["check"] + script["prepare"]) == 2
    votes = {}
    try:
        votes[script["xid"]] = run(cursor, script, *work)
    except db.engine.dialect.loaded_dbapi.Error as error:
        assert "Althing did not begin this transaction" in str(error)
        roll_back(cursor, script)
    answer = api(f"transactions/{begun['id']}/commit", {"votes": votes})
    assert (answer["state"], answer["heuristic"]) == ("committed" if commits else "aborted", False)


@pytest.mark.parametrize("db", [PG], ids=repr)
@pytest.mark.parametrize("has_id", [False, True])
@pytest.mark.parametrize(("right", "wrong"), [(r"(?<=')\d{4}(?=-\d\d-)", "1999"), ("'bank'", "'shop'")], ids=["server", "database"])
def test_one_call_refuses_another_place(db: Database, cursor: Any, own_id: str, has_id: bool, right: str, wrong: str) -> None:
    begun = api("transactions/begin?votes", {"enlist": ["pg"], **({"id": own_id} if has_id else {})})
    (script,) = begun["enlisted"]
    script["prepare"] = [re.sub(right, wrong, it) for it in script["prepare"]]
    with pytest.raises(Exception, match="the resource has another server or database"):
        run(cursor, script)
    roll_back(cursor, script)
    assert api(f"transactions/{begun['id']}/abort", {})["state"] == "aborted"


@pytest.mark.parametrize("has_id", [False, True])
def test_a_voting_branch_waits_at_the_gate(db: Database, cursor: Any, own_id: str, has_id: bool) -> None:
    """The test stands in for a coordinator that has taken the gate, and then leaves the session alone."""
    begun = api("transactions/begin?votes", {"enlist": [db.name], **({"id": own_id} if has_id else {})})
    (script,) = begun["enlisted"]
    name = script["xid"].split(":")[0]
    if db is PG:
        take, waiting = f"SELECT pg_advisory_lock(hashtextextended('{name}', 0))", "SELECT 1 FROM pg_locks WHERE NOT granted"
    else:
        take, waiting = f"DO GET_LOCK('{name}.g', 0)", "SELECT 1 FROM information_schema.processlist WHERE state = 'User lock'"
    with ThreadPoolExecutor() as threads, db.engine.connect() as coordinator:
        coordinator.exec_driver_sql(take)
        vote = threads.submit(run, cursor, script)
        try:
            until(lambda: db.query(waiting))
        finally:
            coordinator.invalidate()
    answer = api(f"transactions/{begun['id']}/commit", {"votes": {script["xid"]: vote.result()}})
    assert (answer["state"], answer["finished"], answer["heuristic"]) == ("committed", True, False)


@pytest.mark.parametrize("db", [PG], ids=repr)
def test_the_schema_of_an_earlier_release_gets_the_functions(db: Database, cursor: Any, add_other: Any) -> None:
    db.query("DROP FUNCTION althing.vote, althing.add_rows")
    add_other(db.url)
    begun = api("transactions/begin?votes", {"enlist": ["other"]})
    assert run(cursor, begun["enlisted"][0], "SELECT 1")
    assert api(f"transactions/{begun['id']}/commit", {})["finished"]
