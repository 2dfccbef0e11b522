"""The scenarios that the Rust, Python and Go libraries must all pass, and a planted bug in each that one of them must catch."""

import json
import math
import os
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from libraries import LIBRARIES, Bug
from lossy_proxy import DISTANT_SECONDS, Fault
from programs import (
    AWAIT_LOSS,
    FAIL,
    GUARD,
    PAUSE,
    SHARE,
    catch,
    join,
    lock,
    once,
    retry,
    savepoint,
    step,
    take_part,
    transaction,
)
from scenario import Scenario, administer, final_state, issue, leads
from starter import Member, wait_until
from support import ENDPOINT, MARIA, PG, Database, api, commit, until


@pytest.fixture(params=LIBRARIES)
def s(request: pytest.FixtureRequest) -> Iterator[Scenario]:
    with Scenario(request.param) as scenario:
        yield scenario


# Locks


@pytest.mark.parametrize(
    "kinds", ["consensus consensus", "ticket ticket", "write read", "read read write", "semaphore semaphore semaphore"]
)
def test_the_last_request_waits_and_gets_a_higher_fence(s: Scenario, kinds: str) -> None:
    *first, last = kinds.split()
    holders = [s.driver().pause_in(lock(s.name, PAUSE, kind=kind)) for kind in first]
    waiter = s.driver().start(lock(s.name, kind=last))
    s.await_queue(len(first) + 1)
    assert [(it["kind"], it["state"]) for it in s.queue()] == [*((kind, "held") for kind in first), (last, "waiting")]
    assert {holder.finish() for holder in holders} == {"ok"}
    assert waiter.expect("end") == "ok"
    assert int(waiter.seen["fence"]) > int(holders[-1].seen["fence"])
    assert not s.queue()


def test_a_taken_token_is_refused(s: Scenario) -> None:
    driver = s.driver()
    assert driver.run(lock(s.name, lock(s.name, kind="token"), kind="token")) == "not_granted"
    assert driver.seen["reason"].lower() == "busy"
    s.await_queue(0)


def test_other_permits_are_a_conflict(s: Scenario) -> None:
    api("locks/acquire", {"name": s.name, "kind": "semaphore", "permits": 3, "ttl_seconds": 60})
    driver = s.driver()
    assert (driver.run(lock(s.name, kind="semaphore")), driver.seen["reason"].lower()) == ("not_granted", "conflict")


def test_a_lock_is_renewed_although_every_answer_takes_a_quarter_of_its_ttl(s: Scenario) -> None:
    ttl = round(4 * DISTANT_SECONDS)
    s.proxy.inject("distant link", "renew")
    holders = [s.driver(*[s.proxy.endpoint] * count).pause_in(lock(s.name, PAUSE, kind="read", ttl=ttl)) for count in (1, 3)]
    time.sleep(1.5 * ttl)
    assert [it.finish() for it in holders] == ["ok", "ok"]


@pytest.mark.parametrize("route", ["acquire", "release"])
def test_a_lock_survives_a_lost_answer(s: Scenario, route: str) -> None:
    s.proxy.inject("lose answer", route, times=1)
    assert s.driver(s.proxy.endpoint).run(lock(s.name)) == "ok"
    assert s.proxy.struck.is_set() and not s.queue()


def test_a_grant_that_is_never_answered_is_released(s: Scenario) -> None:
    s.proxy.inject("lose answer", "acquire")
    assert s.driver(s.proxy.endpoint, RETRY_SECONDS="1").run(lock(s.name)) == "unavailable"
    s.await_queue(0)


@pytest.mark.parametrize("route", ["acquire", "wait"])
def test_only_an_explicit_retry_for_ends_a_wait_in_an_outage(s: Scenario, route: str) -> None:
    limited, patient = s.driver(s.proxy.endpoint, RETRY_SECONDS="1"), s.driver(s.proxy.endpoint)
    assert [it.run(lock(s.name)) for it in (limited, patient)] == ["ok", "ok"]
    holder = s.driver().pause_in(lock(s.name, PAUSE))
    if route == "acquire":
        s.proxy.inject("lose request")
    for waiter in (limited, patient):
        waiter.start(lock(s.name, ttl=6))
    if route == "wait":
        s.await_queue(3)
        # A healthy wait is not limited.
        time.sleep(3)
        assert len(s.queue()) == 3
        s.proxy.inject("lose request")
    assert limited.expect("end") == "unavailable"
    s.proxy.heal()
    assert (holder.finish(), patient.expect("end")) == ("ok", "ok")


# A lost lock


def test_a_holder_learns_that_its_lock_was_broken(s: Scenario) -> None:
    holder = s.driver().pause_in(lock(s.name, PAUSE, AWAIT_LOSS, ttl=3))
    api("locks/break", {"name": s.name})
    assert holder.finish() == "lock_lost"


def test_a_release_reports_a_loss_that_no_renewal_has_seen(s: Scenario) -> None:
    holder = s.driver().pause_in(lock(s.name, PAUSE))
    api("locks/break", {"name": s.name})
    assert holder.finish() == "lock_lost"


def test_a_holder_that_is_cut_off_gives_its_lock_up(s: Scenario) -> None:
    s.proxy.inject("hold request", "renew")
    assert s.driver(s.proxy.endpoint).run(lock(s.name, AWAIT_LOSS, ttl=3)) == "lock_lost"


def test_a_guard_refuses_a_lost_lock_even_if_its_error_is_ignored(s: Scenario) -> None:
    holder = s.driver().pause_in(lock(s.name, PAUSE, transaction(*s.order(1), catch(GUARD))))
    api("locks/break", {"name": s.name})
    assert holder.finish() in ("lock_lost", "aborted")
    s.assert_orders()


def test_a_frozen_holder_cannot_commit_after_its_successor(s: Scenario) -> None:
    holder = s.driver().pause_in(lock(s.name, transaction(GUARD, *s.order(1, ()), PAUSE), ttl=3))
    holder.process.send_signal(signal.SIGSTOP)
    assert s.driver().run(lock(s.name, transaction(GUARD, *s.order(2, ())))) == "ok"
    holder.process.send_signal(signal.SIGCONT)
    result = holder.finish()
    s.assert_orders(2)
    assert result == "retryable"


# A frozen member


def test_a_holder_and_a_waiter_outlast_a_frozen_member(s: Scenario) -> None:
    ttl = 10
    members = s.enter_context(Member.cluster(os.environ["ALTHING"], 3))
    wait_until(lambda: any(map(leads, members)), despite=(OSError,))
    administer(members[0], "keyspace", "create", "system")
    members.sort(key=leads, reverse=True)
    urls = [it.url for it in members]
    holder = s.driver(*urls).pause_in(lock(s.name, PAUSE, transaction(GUARD, step("put", "key", "written")), ttl=ttl))
    waiter = s.driver(*urls).start(lock(s.name, transaction(GUARD, step("get", "key")), ttl=ttl))
    s.await_queue(2, urls[0])
    members[0].process.send_signal(signal.SIGSTOP)
    newcomer = s.driver(*urls).start(lock("other"))
    time.sleep(1.5 * ttl)
    assert (holder.finish(), waiter.expect("end"), newcomer.expect("end")) == ("ok", "ok", "ok")
    assert waiter.seen["value"] == "written"


def test_a_commit_passes_a_silent_member(s: Scenario) -> None:
    s.proxy.inject("hold request", "commit")
    assert s.driver(s.proxy.endpoint, ENDPOINT).run(transaction(*s.order(1, ()))) == "ok"
    assert s.proxy.struck.is_set()
    s.assert_orders(1)


def test_an_abort_passes_a_silent_member(s: Scenario) -> None:
    s.proxy.inject("hold request", "abort")
    driver = s.driver(s.proxy.endpoint, ENDPOINT)
    assert driver.run(transaction(step("get", s.key(1)), FAIL)) == "failed"
    assert final_state(driver) == "aborted"


# Commits and lost answers


def test_a_conflict_is_retryable(s: Scenario) -> None:
    driver = s.driver().pause_in(transaction(step("get", s.name), *s.order(1), PAUSE))
    commit({"put": s.name, "value": "changed"})
    assert driver.finish() == "retryable"
    assert driver.run(transaction(*s.order(2), step("delete", s.name), step("get", s.name))) == "ok"
    assert driver.seen["value"] == "" and commit({"get": s.name})[0].get("value") is None
    s.assert_orders(2)


def test_a_commit_whose_answer_is_lost_takes_effect_once(s: Scenario) -> None:
    s.proxy.inject("lose answer", "commit", times=1)
    assert s.driver(s.proxy.endpoint).run(transaction(*s.order(1))) == "ok"
    assert s.proxy.struck.is_set()
    s.assert_orders(1)


@pytest.mark.parametrize(("fault", "state"), [("lose answer", "committed"), ("lose request", "aborted")])
def test_an_unanswered_commit_is_unknown_until_it_is_resolved(s: Scenario, fault: Fault, state: str) -> None:
    s.proxy.inject(fault, "commit")
    driver = s.driver(s.proxy.endpoint, RETRY_SECONDS="1")
    assert driver.run(transaction(*s.order(1, ()), timeout=8)) == "unknown", "wrong result"
    assert final_state(driver) == state
    assert driver.start(step("outcome", driver.seen["began"])).expect("outcome") == state
    s.assert_orders(*([1] if state == "committed" else []))


def test_a_message_whose_answer_is_lost_is_not_sent_again(s: Scenario) -> None:
    s.proxy.inject("lose answer", "operations", times=1)
    assert s.driver(s.proxy.endpoint).run(transaction(catch(step("publish", s.subscriber.topic, "1")))) == "retryable"
    s.assert_orders()


@pytest.mark.parametrize("library", ["rust", "python"])
def test_a_raw_request_without_an_answer_is_not_retryable(library: str) -> None:
    with Scenario(library) as s:
        s.proxy.inject("hold answer")
        driver = s.driver(s.proxy.endpoint)
        assert driver.run(step("post", "transactions", one_shot(s, 1), seconds=2)) == "unknown"
        assert driver.seen.get("retryable") != "true"
        s.assert_orders(1)


# Repeating a transaction


def one_shot(s: Scenario, number: int) -> str:
    text = str(number)
    return json.dumps({"operations": [{"put": s.key(number), "value": text}, {"publish": s.subscriber.topic, "message": text}]})


def test_a_transaction_with_its_own_id_takes_effect_once(s: Scenario) -> None:
    s.proxy.inject("lose answer")
    driver = s.driver(s.proxy.endpoint, RETRY_SECONDS="1")
    assert driver.run(step("submit", s.name, one_shot(s, 1))) == "unknown"
    s.proxy.heal()
    assert driver.run(step("submit", s.name, one_shot(s, 1))) == "ok"
    assert driver.run(step("submit", s.name, one_shot(s, 2))) == "refused"
    assert driver.run(step("submit", s.key(3), json.dumps({"operations": [{"check": s.key(1), "value": "3"}]}))) == "aborted"
    s.assert_orders(1)


def test_a_request_whose_commit_only_a_database_remembers_is_not_left_unknown(s: Scenario) -> None:
    s.proxy.inject("forget commit")
    assert s.driver(s.proxy.endpoint).run(step("submit", s.name, one_shot(s, 1))) == "already_committed"


def test_work_is_repeated_after_a_conflict_but_not_after_its_own_error(s: Scenario) -> None:
    driver = s.driver().pause_in(retry(step("get", s.name), *s.order(1, ()), PAUSE))
    commit({"put": s.name, "value": "changed"})
    driver.send("go").expect("paused")
    assert (driver.finish(), driver.seen["value"]) == ("ok", "changed")
    assert driver.pause_in(retry(*s.order(2, ()), PAUSE, FAIL)).finish() == "failed"
    s.assert_orders(1)


def test_work_is_not_repeated_after_an_unknown_outcome(s: Scenario) -> None:
    s.proxy.inject("lose answer", "commit")
    assert s.driver(s.proxy.endpoint, RETRY_SECONDS="1").run(retry(*s.order(1, ()))) == "unknown"
    s.assert_orders(1)


def test_work_is_repeated_after_a_deadlock_in_its_own_sql(s: Scenario, db: Database) -> None:
    table = db.table("id int PRIMARY KEY, n int")
    db.query(f"INSERT INTO {table} VALUES (1, 0), (2, 0)")
    one, two = (step("contended_sql", db.name, f"UPDATE {table} SET n = n + 1 WHERE id = {row}") for row in (1, 2))
    drivers = [s.driver().pause_in(retry(one, PAUSE, two)), s.driver().pause_in(retry(two, PAUSE, one))]
    for driver in drivers:
        driver.send("go")
    # The second line lets the victim pass its pause again.
    until(lambda: any(it.has_said("ok") for it in drivers))
    assert [it.send("go").expect("end") for it in drivers] == ["ok", "ok"]
    assert db.query(f"SELECT n FROM {table}") == [(2,), (2,)]


def test_a_second_try_waits_for_the_first_and_gets_its_result(s: Scenario) -> None:
    id = f"{s.name} ada@example.com:/?=é"
    assert s.driver().start(step("outcome", id)).expect("outcome") == "aborted"
    first = s.driver().pause_in(once(id, *s.order(1), PAUSE))
    second = s.driver(ENDPOINT, ENDPOINT).start(once(id, *s.order(2)))
    # Longer than the cluster waits in one request, and than the silence after which it would take over.
    time.sleep(7)
    assert (first.finish(), second.expect("end")) == ("ok", "ok")
    assert first.seen["result"] == second.seen["result"]
    assert second.run(once(id, *s.order(3), fingerprint="other work")) == "refused"
    assert second.start(step("outcome", id)).expect("outcome") == "committed"
    s.assert_orders(1)


def test_a_second_try_takes_over_from_a_frozen_one(s: Scenario) -> None:
    first, second = s.driver().pause_in(once(s.name, *s.order(1), PAUSE)), s.driver()
    first.process.send_signal(signal.SIGSTOP)
    assert second.run(once(s.name, *s.order(2))) == "ok"
    first.process.send_signal(signal.SIGCONT)
    assert (first.finish(), first.seen["result"]) == ("ok", second.seen["result"])
    s.assert_orders(2)


def test_an_id_without_a_stored_result_is_not_given_one(s: Scenario) -> None:
    driver = s.driver()
    assert [driver.run(retry(*s.order(1), id=s.name)), driver.run(once(s.name, *s.order(2)))] == ["ok", "already_committed"]
    s.assert_orders(1)


def test_a_key_that_a_database_refuses_is_reported_as_a_commit(s: Scenario, db: Database) -> None:
    """The rows of an earlier attempt are inserted by hand, as if the cluster had lost the record of its commit."""
    earlier = api("transactions/begin", {"id": s.name, "enlist": [db.name]})
    api(f"transactions/{earlier['id']}/abort", {})
    rows = re.findall(r"'((?:once|ran)-[^']+)'", json.dumps(earlier["enlisted"]))
    driver = s.driver().pause_in(once(s.name, PAUSE, catch(*s.order(1, (db,)))))
    for row in set(rows):
        db.query(f"INSERT INTO {'althing.branches' if db is PG else 'althing_branches'} VALUES (%s)", row, admin=True)
    assert driver.finish() == "already_committed"
    assert driver.run(transaction(*s.order(2, (db,)))) == "ok"
    s.assert_orders(2)


def test_a_client_that_has_used_its_databases_before_needs_two_requests(s: Scenario) -> None:
    driver = s.driver(s.proxy.endpoint)
    assert driver.run(transaction(s.insert(PG, 1), s.insert(MARIA, 1))) == "ok"
    s.proxy.routes.clear()
    assert driver.run(transaction(s.insert(PG, 2), s.insert(MARIA, 2))) == "ok"
    assert s.proxy.routes == ["begin", "commit"]
    # An offer that is not taken holds up neither a commit nor an abort.
    assert (driver.run(transaction(s.insert(PG, 3))), final_state(driver)) == ("ok", "committed")
    assert (driver.run(transaction(s.insert(MARIA, 4), FAIL)), final_state(driver)) == ("failed", "aborted")


# Across services


@pytest.mark.parametrize(("library", "other"), [("rust", "python"), ("python", "go"), ("go", "rust")])
def test_two_services_commit_together_or_not_at_all(library: str, other: str) -> None:
    with Scenario(library) as s, Scenario(other) as second:
        owner, helper = s.driver(), second.driver()
        endings = [([], [], ("ok", "ok")), ([FAIL], [], ("failed", "aborted")), ([], [FAIL], ("ok", "failed"))]
        for n, (of_helper, of_owner, results) in zip([1, 3, 5], endings, strict=True):
            owner.pause_in(transaction(*s.order(n), SHARE, PAUSE, *of_owner))
            part = [step("get", s.key(n)), s.insert(MARIA, n + 1), savepoint("pg", *s.order(n + 1, (PG,))), *of_helper]
            assert (helper.run(take_part(owner.seen["shared"], *part)), owner.finish()) == results
            assert helper.seen["value"] == str(n)
            too_late = "refused" if final_state(owner) == "committed" else "aborted"
            assert helper.run(take_part(owner.seen["shared"], *s.order(9, ()))) == too_late
        assert helper.run(take_part("../begin")) == "failed"
        assert owner.run(transaction(savepoint("pg", SHARE))) == "failed"
        s.assert_orders(1, 2)


@pytest.mark.parametrize(("times", "result"), [(1, "ok"), (math.inf, "retryable")])
def test_a_part_repeats_its_vote_and_then_withdraws_it(s: Scenario, times: float, result: str) -> None:
    owner = s.driver().pause_in(transaction(SHARE, PAUSE))
    s.proxy.inject("lose answer", "finish", times=times)
    assert s.driver(s.proxy.endpoint, RETRY_SECONDS="1").run(take_part(owner.seen["shared"], *s.order(1))) == result
    assert owner.finish() == {"ok": "ok", "retryable": "aborted"}[result]
    s.assert_orders(*([1] if result == "ok" else []))


def test_a_part_that_is_cut_off_after_its_vote_is_not_called_aborted(s: Scenario) -> None:
    owner = s.driver().pause_in(transaction(SHARE, PAUSE))
    s.proxy.inject("lose answer", "finish")
    helper = s.driver(s.proxy.endpoint, RETRY_SECONDS="2").start(take_part(owner.seen["shared"], *s.order(1)))
    until(s.proxy.struck.is_set)
    s.proxy.inject("lose request")
    assert (helper.expect("end"), owner.finish()) == ("unknown", "ok")
    s.assert_orders(1)


def test_a_commit_is_refused_while_a_joined_service_works(s: Scenario) -> None:
    owner = s.driver().pause_in(transaction(*s.order(1, ()), SHARE, PAUSE))
    helper = s.driver().pause_in(take_part(owner.seen["shared"], step("get", s.key(1)), PAUSE, *s.order(2, ())))
    assert s.driver().run(take_part(owner.seen["shared"], *s.order(3, ()))) == "refused"
    assert (owner.finish(), helper.finish()) == ("aborted", "aborted")
    s.assert_orders()


@pytest.mark.parametrize(("fault", "result"), [("lose answer", "already_committed"), ("lose request", "ok")])
def test_work_with_an_own_id_commits_once_after_an_unknown_outcome(s: Scenario, fault: Fault, result: str) -> None:
    s.proxy.inject(fault, "commit")
    work = retry(*s.order(1), id=s.name)
    assert s.driver(s.proxy.endpoint, RETRY_SECONDS="1").run(work) == "unknown"
    assert s.driver().run(work) == result
    assert s.driver().start(step("outcome", s.name)).expect("outcome") == "committed"
    s.assert_orders(1)


# Cancellation


def test_a_cancelled_waiter_leaves_the_queue_past_a_silent_member(s: Scenario) -> None:
    s.driver().pause_in(lock(s.name, PAUSE))
    s.proxy.inject("hold request", "release")
    waiter = s.driver(s.proxy.endpoint, ENDPOINT).start(lock(s.name))
    s.await_queue(2)
    assert waiter.cancel() == "cancelled"
    s.await_queue(1)


def test_a_grant_that_is_on_its_way_is_released_after_a_cancellation(s: Scenario) -> None:
    s.proxy.inject("hold answer", "acquire", times=1)
    driver = s.driver(s.proxy.endpoint).start(lock(s.name, PAUSE))
    until(s.proxy.struck.is_set)
    assert driver.cancel() == "cancelled"
    s.await_queue(0)


def test_cancelled_work_frees_its_lock_rows_and_connections(s: Scenario) -> None:
    driver = s.driver().pause_in(lock(s.name, transaction(GUARD, *s.order(1), *s.order(2), PAUSE)))
    assert driver.cancel() == "cancelled"
    assert final_state(driver) == "aborted"
    s.await_queue(0)
    assert driver.run(transaction(*s.order(1))) == "ok"
    s.assert_orders(1)


def test_a_cancelled_statement_leaves_no_open_branch_in_the_pool(s: Scenario, db: Database) -> None:
    sleep = f"SELECT {'pg_sleep' if db is PG else 'sleep'}(100), '{s.name}'"
    running = "pg_stat_activity WHERE query" if db is PG else "information_schema.processlist WHERE info"
    driver = s.driver().start(transaction(*s.order(1, (db,)), *s.order(2, (db,)), step("sql", db.name, sleep)))
    until(lambda: db.query(f"SELECT 1 FROM {running} = %s", sleep))
    # lib/pq reports the cancellation as an error of the database.
    assert driver.cancel() in ("cancelled", "failed")
    assert final_state(driver) == "aborted"
    assert driver.run(transaction(*s.order(1, (db,)))) == "ok"
    s.assert_orders(1)


def test_a_cancellation_after_the_decision_is_not_called_an_abort(s: Scenario) -> None:
    s.proxy.inject("hold answer", "commit")
    driver = s.driver(s.proxy.endpoint).start(transaction(*s.order(1)))
    until(s.proxy.struck.is_set)
    assert driver.cancel() in ("cancelled", "unknown")
    assert driver.start(step("outcome", driver.seen["began"])).expect("outcome") == "committed"
    s.assert_orders(1)


# Nesting and savepoints


def test_joined_work_ends_with_the_outer_transaction_and_separate_work_alone(s: Scenario) -> None:
    one, two, three, four = (s.order(number, ()) for number in range(1, 5))
    driver = s.driver()
    assert driver.run(transaction(join(*one), transaction(*two), FAIL)) == "failed"
    assert driver.run(transaction(join(*three), catch(transaction(*four, FAIL)))) == "ok"
    s.assert_orders(2, 3)


def test_joined_work_that_fails_never_commits(s: Scenario) -> None:
    """Rust undoes the inner work alone. The others cannot, and abort the whole."""
    result = s.driver().run(transaction(*s.order(1), catch(join(*s.order(2), FAIL))))
    s.assert_orders(*{"ok": [1], "aborted": []}[result])


def test_a_savepoint_undoes_rows_keys_and_messages(s: Scenario, db: Database) -> None:
    one, two, three, four, five, six = (s.order(number, (db,)) for number in range(1, 7))
    undone = catch(savepoint(db.name, *one, savepoint(db.name, *two), FAIL))
    duplicate = catch(savepoint(db.name, *five, s.insert(db, 3)))
    kept = savepoint(db.name, *four, duplicate, step("get", s.key(4)))
    driver = s.driver()
    assert driver.run(transaction(undone, *three, kept, *six)) == "ok"
    assert driver.seen["value"] == "4"
    s.assert_orders(3, 4, 6)


def test_a_raw_savepoint_never_leaves_a_message_without_its_row(s: Scenario, db: Database) -> None:
    """Rust does not see the statements, and aborts. The others undo the key and the message."""
    raw = [step("sql", db.name, "SAVEPOINT raw"), *s.order(2, (db,)), step("sql", db.name, "ROLLBACK TO SAVEPOINT raw")]
    result = s.driver().run(transaction(*raw, *s.order(3, (db,))))
    s.assert_orders(*{"ok": [3], "aborted": []}[result])


@pytest.mark.parametrize("is_raw", [False, True])
def test_a_savepoint_never_leaves_a_row_of_another_database_without_its_message(s: Scenario, db: Database, is_raw: bool) -> None:
    """Rust's own savepoint undoes the row too. Every other savepoint aborts the transaction."""
    other = MARIA if db is PG else PG
    undone = [catch(savepoint(db.name, *s.order(1, (other,)), FAIL))]
    if is_raw:
        undone = [step("sql", db.name, "SAVEPOINT raw"), *s.order(1, (other,)), step("sql", db.name, "ROLLBACK TO SAVEPOINT raw")]
    result = s.driver().run(transaction(*undone, *s.order(2, (other,))))
    s.assert_orders(*{"ok": [2], "aborted": []}[result])


def test_an_ignored_error_of_postgresql_aborts_everything(s: Scenario) -> None:
    assert s.driver().run(transaction(*s.order(1), catch(s.insert(PG, 1)))) in ("aborted", "failed")
    s.assert_orders()


# TLS and logins


def test_tls_is_verified_and_reloaded_and_each_login_works(s: Scenario, tmp_path: Path) -> None:
    ca, ca_key = issue(tmp_path, "ca", "-addext", "keyUsage=keyCertSign")
    leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    cert, key = issue(tmp_path, "root", "-CA", ca, "-CAkey", ca_key, *leaf)
    member, secure = s.secure_member(tmp_path, cert, key, f"--trusted-ca-file={ca}", "--client-cert-auth")
    token = administer(member, "token", "create", "root", "test", "--user=root:secret").strip()

    def result(endpoint: str, **variables: str) -> str:
        return s.driver(endpoint, **{f"ALTHING_{name}": value for name, value in variables.items()}).run(lock(s.name))

    assert result(member.url, USER="root:secret") == "ok"
    assert result(member.url, TOKEN=token) == "ok"
    assert result(member.url, USER="root", PASSWORD="wrong") == "refused"
    assert result(secure, CACERT=ca, CERT=cert, KEY=key) == "ok"
    # Repeating cannot cure this, so the result must come long before the retries would end.
    stranger = s.driver(secure, ALTHING_CACERT=issue(tmp_path, "other")[0], ALTHING_CERT=cert, ALTHING_KEY=key, RETRY_SECONDS="600")
    assert stranger.run(lock(s.name)) == "unavailable"

    # The same client works once its files are replaced, and ignores a file that is only half written.
    old_cert, old_key = issue(tmp_path, "old")
    old_ca = str(shutil.copy(old_cert, tmp_path / "trusted.pem"))
    rotated = s.driver(secure, ALTHING_CACERT=old_ca, ALTHING_CERT=old_cert, ALTHING_KEY=old_key)
    assert rotated.run(lock(s.name)) == "unavailable"
    for new, old in [(ca, old_ca), (cert, old_cert), (key, old_key)]:
        shutil.copy(new, old)
    until(lambda: rotated.run(lock(s.name)) == "ok")
    Path(old_key).write_text("-----BEGIN")
    member.stop()
    time.sleep(1)
    member.start()
    assert rotated.run(lock(s.name)) == "ok"


# Planted bugs

PLANTED: dict[str, tuple[Bug, Callable[[Scenario], None], str]] = {
    "rust": (
        Bug("src/transaction/savepoint.rs", "self.tx.writes.truncate(self.earlier_writes);", ""),
        lambda s: test_a_savepoint_undoes_rows_keys_and_messages(s, PG),
        "wrong messages",
    ),
    "python": (
        Bug("src/althing/_transaction.py", "raise ending or OutcomeUnknown(", "raise ending or Aborted("),
        lambda s: test_an_unanswered_commit_is_unknown_until_it_is_resolved(s, "lose answer", "committed"),
        "wrong result",
    ),
    "go": (
        Bug("operations.go", "Guard: &lock.entry.Name, Fence: lock.entry.Fence", "Get: &lock.key"),
        test_a_guard_refuses_a_lost_lock_even_if_its_error_is_ignored,
        "wrong messages",
    ),
}


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_planted_bug_is_caught(library: str) -> None:
    bug, run, symptom = PLANTED[library]
    with Scenario(library, bug) as s, pytest.raises(AssertionError, match=symptom):
        run(s)
