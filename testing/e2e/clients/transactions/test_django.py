"""`althing.django`."""

import unittest
import uuid
from contextlib import suppress
from typing import Any

import althing
import pytest
from althing.django import Published, atomic, current, execute_last, published
from django import db
from django.db import transaction
from django.test import TestCase
from django_site import ALIASES, Mark
from support import Subscriber, api


@pytest.fixture
def name() -> str:
    return uuid.uuid4().hex


def mark(name: str) -> None:
    for alias in ALIASES:
        Mark.objects.using(alias).create(id=name)


def marks(name: str) -> list[bool]:
    assert not any(db.connections[alias].in_atomic_block for alias in ALIASES)
    return [Mark.objects.using(alias).filter(id=name).exists() for alias in ALIASES]


def test_hooks_run_after_both_databases_have_committed(name: str) -> None:
    seen: list[Any] = []

    @atomic(*ALIASES)
    def work() -> None:
        mark(name)
        for alias in ALIASES:
            transaction.on_commit(lambda: seen.append(marks(name)), using=alias)
            with pytest.raises(db.IntegrityError), transaction.atomic(alias):
                transaction.on_commit(lambda: seen.append("of a savepoint that was rolled back"), using=alias)
                Mark.objects.using(alias).create(id=name)

    work()
    assert seen == [[True, True]] * 2


@pytest.mark.parametrize("cause", ["exception", "cluster", "swallowed error", "closed connection"])
def test_an_aborted_transaction_leaves_nothing_and_runs_no_hook(name: str, cause: str) -> None:
    with pytest.raises((KeyError, althing.Aborted)), atomic(*ALIASES) as tx:
        mark(name)
        transaction.on_commit(pytest.fail)
        tx.on_commit(pytest.fail)
        match cause:
            case "exception":
                raise KeyError
            case "cluster":
                tx.get(name)
                api("transactions", {"operations": [{"put": name, "value": "changed"}]})
            case "swallowed error":
                with suppress(db.IntegrityError):
                    Mark.objects.using("maria").create(id=name)
            case "closed connection":
                db.connections["default"].close()
    assert (marks(name), althing.outcome(tx.id)) == ([False, False], althing.Outcome.ABORTED)
    with atomic(*ALIASES):
        mark(name)
    assert marks(name) == [True, True]


def test_a_joined_block_adds_its_databases(name: str) -> None:
    for commits in (False, True):
        with suppress(KeyError), atomic():
            atomic(*ALIASES, nested="join")(mark)(name)
            if not commits:
                raise KeyError
        assert marks(name) == [commits] * 2


def test_it_cannot_be_inside_a_local_transaction() -> None:
    with pytest.raises(althing.Error, match="in a transaction already"), transaction.atomic(), atomic():
        pass


def place(topic: str, names: list[str], alias: str = "default") -> None:
    """Skips the names that are taken."""
    for name in names:
        with suppress(db.IntegrityError), transaction.atomic(alias):
            current().publish(topic, name)
            current().put(f"placed/{name}", alias)
            Mark.objects.using(alias).create(id=name)


@pytest.mark.parametrize("alias", ALIASES)
def test_a_savepoint_takes_its_messages_and_keys_with_it(name: str, alias: str, subscriber: Subscriber) -> None:
    names = [f"{name}-{number}" for number in (1, 2, 3)]
    mark(names[1])
    atomic(*ALIASES)(place)(subscriber.topic, names, alias)
    assert [body for _, body in subscriber.received()] == [names[0], names[2]]
    assert atomic(lambda: [current().get(f"placed/{name}") for name in names])() == [alias, None, alias]
    with pytest.raises(althing.Error, match="no block"):
        current()


@pytest.mark.parametrize("alias", ALIASES)
def test_a_savepoint_cannot_part_a_row_of_another_database_from_its_key(name: str, alias: str) -> None:
    rows = Mark.objects.using("maria" if alias == "default" else "default")

    @atomic(*ALIASES)
    def work(use: Any) -> None:
        with suppress(KeyError), transaction.atomic(alias):
            use(id=name)
            current().put(name, "placed")
            raise KeyError

    work(lambda id: rows.filter(id=id).exists())
    with pytest.raises(althing.Aborted, match="set a savepoint in both"):
        work(rows.create)
    assert marks(name) == [False, False]


@pytest.mark.parametrize("alias", ALIASES)
def test_a_database_that_joins_inside_a_savepoint_has_not_written_by_that(name: str, alias: str) -> None:
    with atomic(alias, id=name) as tx, suppress(KeyError), transaction.atomic(alias):
        with atomic(*ALIASES):
            tx.put(name, "placed")
        raise KeyError
    assert althing.outcome(name) == althing.Outcome.COMMITTED


@pytest.mark.parametrize("has_later_statement", [False, True])
def test_the_last_statement_prepares_its_database(name: str, has_later_statement: bool) -> None:
    hooks: list[str] = []
    with suppress(althing.Aborted), atomic(*ALIASES):
        for alias in ALIASES:
            execute_last(f"INSERT INTO {Mark._meta.db_table} VALUES (%s)", (f"{name}%'",), using=alias)
        transaction.on_commit(lambda: hooks.append(name))
        if has_later_statement:
            with suppress(althing.Aborted):
                Mark.objects.create(id=name)
    assert (marks(f"{name}%'"), hooks) == (([False, False], []) if has_later_statement else ([True, True], [name]))


def test_a_rollback_by_a_statement_aborts_everything(name: str) -> None:
    with pytest.raises(db.Error, match="did not begin this transaction"), atomic(*ALIASES):
        mark(name)
        db.connection.cursor().execute("ROLLBACK")
    assert marks(name) == [False, False]


def test_inside_a_test_case_a_guard_looks_at_its_lock(name: str) -> None:
    class Payouts(TestCase):
        databases = frozenset(ALIASES)

        def test(self) -> None:
            with althing.lock(name) as lock, atomic() as tx:
                tx.guard(lock)
            with pytest.raises(althing.GuardFailed), atomic() as tx:
                tx.guard(lock)

    result = unittest.TextTestRunner().run(Payouts("test"))
    assert (result.errors, result.failures) == ([], [])


def test_inside_a_test_case_it_needs_no_cluster_and_leaves_nothing(name: str) -> None:
    nowhere = althing.Client("127.0.0.1:1", retry_for=0)

    class Orders(TestCase):
        databases = frozenset(ALIASES)

        def test_first(self) -> None:
            with self.captureOnCommitCallbacks(using="maria") as hooks, atomic(*ALIASES, client=nowhere) as tx:
                place("orders", [name, name])
                tx.on_commit(pytest.fail)
            with suppress(KeyError), atomic(*ALIASES, client=nowhere) as tx:
                place("orders", [f"{name}-aborted"], "maria")
                raise KeyError
            with atomic(client=nowhere) as tx:
                assert tx.get(f"placed/{name}") == "default"
            assert (published(), hooks) == ([Published("orders", name)], [pytest.fail])
            assert [Mark.objects.using(alias).filter(id__startswith=name).count() for alias in ALIASES] == [0, 1]
            with pytest.raises(althing.Error, match="in a transaction already"), transaction.atomic(), atomic():
                pass

        def test_second(self) -> None:
            for call in (lambda tx: tx.put("k", 5), lambda tx: tx.publish("t", "", to="queue"), lambda tx: tx.publish("t", "x" * 300_000)):
                with pytest.raises((althing.Refused, althing.Aborted)), atomic(client=nowhere) as tx:
                    call(tx)
            assert published() == []

    result = unittest.TextTestRunner().run(unittest.defaultTestLoader.loadTestsFromTestCase(Orders))
    assert (result.testsRun, result.errors, result.failures) == (2, [], [])
    assert marks(name) == [False, False]
