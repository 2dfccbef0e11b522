"""`althing.aio`."""

import asyncio
import uuid
from contextlib import suppress

import althing
import pytest
from althing import aio
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine
from support import MARIA, PG, api


def marks(name: str) -> list[bool]:
    return [bool(db.query("SELECT 1 FROM marks WHERE id = %s", name)) for db in (PG, MARIA)]


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_a_block_commits_and_a_cancelled_one_aborts(driver: str) -> None:
    engines = {
        "maria": create_async_engine(MARIA.engine.url.set(drivername="mysql+aiomysql")),
        "pg": create_async_engine(PG.engine.url.set(drivername=f"postgresql+{driver}")),
    }
    kept, dropped, hooks, ids = uuid.uuid4().hex, uuid.uuid4().hex, [], {}

    async def work(name: str) -> None:
        async def hook() -> None:
            hooks.append(name)

        async with aio.transaction() as tx:
            ids[name], insert = tx.id, text("INSERT INTO marks VALUES (:name)").bindparams(name=name)
            await (await tx.connection("maria", engines["maria"])).execute(insert)
            async with await tx.session("pg", engines["pg"]) as session:
                await session.execute(insert)
                await session.commit()
            await tx.put(name, "1")
            async with session.begin_nested():
                await tx.put(name, "2")
            with suppress(KeyError):
                async with session.begin_nested():
                    await tx.put(name, "undone")
                    raise KeyError
            await tx.execute_last("pg", engines["pg"], "SELECT $1::text" if driver == "asyncpg" else "SELECT %s", (name,))
            tx.on_commit(hook)
            if name == dropped:
                asyncio.current_task().cancel()
                await asyncio.sleep(60)

    async def main() -> None:
        results = await asyncio.gather(work(kept), work(dropped), return_exceptions=True)
        assert results[0] is None and isinstance(results[1], asyncio.CancelledError), results
        assert [await aio.outcome(ids[name]) for name in (kept, dropped)] == [althing.Outcome.COMMITTED, althing.Outcome.ABORTED]
        async with aio.transaction() as tx:
            assert await tx.get(kept) == "2"
        for engine in engines.values():
            assert engine.pool.checkedout() == 0
            await engine.dispose()

    asyncio.run(main())
    assert (marks(kept), marks(dropped), hooks) == ([True, True], [False, False], [kept])


def test_a_lock_excludes_tasks_and_a_cancelled_waiter_leaves_the_queue() -> None:
    fences: list[int] = []

    async def hold() -> None:
        async with aio.lock("async") as lock:
            seen = list(fences)
            await asyncio.sleep(0.01)
            fences[:] = [*seen, lock.fence]

    async def main() -> None:
        await asyncio.gather(*(hold() for _ in range(8)))
        async with aio.lock("async"):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(hold(), 0.3)
            assert api("locks?name=async")["locks"][0]["waiters"] == []

    asyncio.run(main())
    assert fences == sorted(set(fences)) and len(fences) == 8


def test_a_transaction_does_not_commit_half_of_a_task_that_has_joined_it() -> None:
    async def half(has_written: asyncio.Event) -> None:
        async with aio.transaction(nested="join") as tx:
            await tx.put("half", "done")
            has_written.set()
            await asyncio.Event().wait()

    async def main() -> None:
        has_written = asyncio.Event()
        with pytest.raises(althing.Aborted, match="still running"):
            async with aio.transaction() as tx:
                task = asyncio.create_task(half(has_written))
                await has_written.wait()
                assert await tx.get("half") == "done"
        task.cancel()

    asyncio.run(main())
