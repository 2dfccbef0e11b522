"""Which transaction a block belongs to: in tasks and threads that outlive it, around generators, and inside Django's `atomic`."""

import asyncio
import contextvars
import threading
import unittest
import uuid
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any

import althing
import althing.django
import pytest
from althing import aio
from asgiref.sync import sync_to_async
from django.db import transaction as local
from django.test import TestCase
from django_site import ALIASES
from support import PG, commit


@pytest.fixture
def key() -> str:
    return uuid.uuid4().hex


def value_of(key: str) -> str | None:
    return commit({"get": key})[0].get("value")


def charge(key: str, **options: Any) -> None:
    with althing.transaction(**options) as tx:
        tx.put(key, (tx.get(key) or "") + "$")


async def charge_async(key: str) -> None:
    async with aio.transaction() as tx:
        await tx.put(key, (await tx.get(key) or "") + "$")


# Work that outlives its transaction


def test_a_task_of_an_aborted_attempt_does_not_charge_again(key: str) -> None:
    async def main() -> None:
        tasks, is_repeated = [], asyncio.Event()

        async def late() -> None:
            await is_repeated.wait()
            await charge_async(key)

        async def work(_: aio.Transaction) -> None:
            tasks.append(asyncio.create_task(late()))
            if len(tasks) == 1:
                raise althing.Aborted("it lost", "conflict")
            is_repeated.set()
            await tasks[-1]

        await aio.once(key, work)
        with pytest.raises(althing.Error, match="has ended"):
            await tasks[0]

    asyncio.run(main())
    assert value_of(key) == "$"


def test_a_thread_of_an_aborted_transaction_commits_only_if_it_asks_to(key: str) -> None:
    with suppress(KeyError), althing.transaction():
        inherited = contextvars.copy_context()
        raise KeyError
    with ThreadPoolExecutor(1) as thread:
        for work in (
            lambda: charge(key),
            lambda: althing.transact(pytest.fail),
            lambda: althing.once(key, pytest.fail),
            lambda: althing.submit(key, {"operations": [{"put": key, "value": "alone"}]}),
            lambda: PG.query("INSERT INTO marks VALUES (%s)", key),
        ):
            with pytest.raises(althing.Error, match="has ended"):
                thread.submit(inherited.run, work).result()
        assert thread.submit(inherited.run, PG.query, "SELECT id FROM marks WHERE id = %s", key).result() == []
        thread.submit(inherited.run, charge, key, nested="separate").result()
        thread.submit(inherited.run, althing.outside()(charge), key).result()
    charge(key)
    assert value_of(key) == "$$$"


@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("is_thread", [False, True])
def test_work_that_begins_during_the_commit_waits_for_the_outcome(key: str, commits: bool, is_thread: bool) -> None:
    is_committing = threading.Event()

    class Slow(althing.Client):
        def post(self, path: str, *arguments: Any, **options: Any) -> Any:
            if "/commit" in path:
                is_committing.set()
                threading.Event().wait(0.3)
                if not commits:
                    super().post(path.replace("/commit", "/abort"), {}, **options)
            return super().post(path, *arguments, **options)

    async def late() -> None:
        await asyncio.to_thread(is_committing.wait)
        await (asyncio.to_thread(charge, key) if is_thread else charge_async(key))

    async def main() -> None:
        with suppress(althing.Aborted):
            async with aio.transaction(client=Slow()):
                task = asyncio.create_task(late())
        with suppress(althing.Error):
            await task

    asyncio.run(main())
    assert value_of(key) == ("$" if commits else None)


def test_a_block_that_ends_in_another_context_leaves_nothing_behind(key: str) -> None:
    async def main() -> None:
        block = althing.transaction()
        await sync_to_async(block.__enter__)()
        await sync_to_async(block.__exit__)(KeyError, KeyError(), None)
        await charge_async(key)

    asyncio.run(main())
    assert value_of(key) == "$"


def test_an_async_function_of_django_stops_its_tasks_but_not_its_caller(key: str) -> None:
    inherited = []

    @althing.django.atomic
    async def place() -> None:
        inherited.append(contextvars.copy_context())
        raise KeyError

    async def main() -> None:
        with pytest.raises(KeyError):
            await place()
        with pytest.raises(althing.Error, match="has ended"):
            await asyncio.create_task(charge_async(key), context=inherited[0])
        await charge_async(key)

    asyncio.run(main())
    assert value_of(key) == "$"


# Generators


def jobs(key: str) -> Iterator[None]:
    with althing.transaction():
        charge(f"{key}/own")
        yield
        charge(f"{key}/own")


def jobs_in_a_stack(key: str) -> Iterator[None]:
    with ExitStack() as stack:
        stack.enter_context(althing.transaction())
        yield


def jobs_in_a_helper(key: str) -> Iterator[None]:
    with contextmanager(jobs)(key):
        yield


async def jobs_async(key: str) -> AsyncIterator[None]:
    async with aio.transaction():
        await charge_async(f"{key}/own")
        yield
        await asyncio.sleep(0.1)
        yield


@pytest.mark.parametrize("generator", [jobs, jobs_in_a_stack, jobs_in_a_helper])
def test_a_consumer_cannot_join_the_block_of_its_generator(key: str, generator: Any) -> None:
    for _ in generator(key):
        for nested in ("join", "require"):
            with pytest.raises(althing.Error, match="generator"):
                charge(key, nested=nested)
        charge(key, nested="separate")
        break
    charge(key)
    assert (value_of(key), value_of(f"{key}/own")) == ("$$", None)


def test_a_consumer_and_its_tasks_cannot_join_the_block_of_an_async_generator(key: str) -> None:
    async def main() -> None:
        generator = jobs_async(key)
        await anext(generator)
        # The task runs while the generator does.
        task = asyncio.create_task(charge_async(key))
        await anext(generator)
        for work in (task, charge_async(key)):
            with pytest.raises(althing.Error, match="generator"):
                await work
        # As the event loop does with a generator that was dropped.
        await asyncio.ensure_future(generator.aclose())
        await charge_async(key)

    asyncio.run(main())
    assert value_of(key) == "$"


def test_generators_that_only_resemble_that_are_joined(key: str) -> None:
    @asynccontextmanager
    async def unit_of_work() -> AsyncIterator[None]:
        async with aio.transaction():
            yield

    async def ending_first() -> AsyncIterator[None]:
        async with unit_of_work():
            await asyncio.gather(charge_async(key))
        yield

    async def main() -> None:
        async for _ in ending_first():
            await charge_async(key)

    asyncio.run(main())
    with contextmanager(jobs)(key):
        charge(key)
    list(jobs(key))
    assert (value_of(key), value_of(f"{key}/own")) == ("$$$", "$$$$")


@pytest.fixture
def tx() -> Iterator[althing.Transaction]:
    with althing.transaction() as tx:
        yield tx


def test_the_block_of_a_fixture_is_joined(tx: althing.Transaction) -> None:
    assert althing.transact(lambda inner: inner) is tx


# Django's own atomic


def test_inside_djangos_atomic_a_transaction_commits_alone_only_if_it_asks_to(key: str) -> None:
    with local.atomic():
        for work in (
            lambda: charge(key),
            lambda: althing.transact(pytest.fail),
            lambda: althing.once(key, pytest.fail),
            lambda: althing.submit(key, {"operations": [{"put": key, "value": "alone"}]}),
            althing.django.atomic("maria")(pytest.fail),
        ):
            with pytest.raises(althing.Error, match="in a transaction already"):
                work()
        charge(key, nested="separate")
        with althing.outside():
            charge(key)
        local.on_commit(lambda: charge(key))
    with althing.django.atomic(), local.atomic():
        charge(key)
    assert value_of(key) == "$$$$"


def test_the_atomic_of_a_test_case_does_not_count(key: str) -> None:
    class Charges(TestCase):
        databases = frozenset(ALIASES)

        def test(self) -> None:
            charge(key)

    result = unittest.TextTestRunner().run(Charges("test"))
    assert (result.errors, result.failures, value_of(key)) == ([], [], "$")
