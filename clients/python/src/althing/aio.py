"""Transactions and locks for asyncio. Requests to the cluster run on threads, and SQL runs on SQLAlchemy's async engines."""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from . import _outcome, _retry, _transaction
from ._blocks import completed
from ._client import Answer, Client, default_client
from ._errors import Aborted, AlreadyCommitted
from ._escapes import watch
from ._guard import settle_all
from ._join import Part
from ._lock import Kind, Lock, LockRequest
from ._nesting import Nested, block_of, open_block, refuse_inside_block, to_join, undecided_block
from ._script import Parameters
from ._transaction import OwnId

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession

    from ._async_branch import AsyncBranch

__all__ = ["Transaction", "join", "lock", "once", "outcome", "submit", "transact", "transaction"]

T = TypeVar("T")

# Without a limit: requests that wait for a lock must not take the thread that its holder needs to release it.
_THREADS = ThreadPoolExecutor(sys.maxsize, "althing")


class Transaction:
    """As `althing.Transaction`. Tasks that open the same resource share its connection, which runs one statement at a time."""

    def __init__(self, tx: _transaction.Transaction) -> None:
        self.id = tx.id
        self._tx = tx
        self._branches: dict[tuple[str, AsyncEngine], AsyncBranch] = {}
        self._opening = asyncio.Lock()

    @property
    def finished(self) -> bool:
        return self._tx.finished

    async def session(self, resource: str, engine: AsyncEngine) -> AsyncSession:
        return (await self._branch(resource, engine)).session

    async def connection(self, resource: str, engine: AsyncEngine) -> AsyncConnection:
        return (await self._branch(resource, engine)).connection

    async def execute_last(self, resource: str, engine: AsyncEngine, statement: str, parameters: Parameters | None = None) -> None:
        branch = await self._branch(resource, engine)
        await self._with_branches(lambda: self._tx._execute_last(resource, branch.sync, statement, parameters))

    async def get(self, key: str) -> str | None:
        return await _in_thread(lambda: self._tx.get(key))

    async def put(self, key: str, value: str) -> None:
        await _in_thread(lambda: self._tx.put(key, value))

    async def delete(self, key: str) -> None:
        await _in_thread(lambda: self._tx.delete(key))

    async def share(self) -> str:
        return await _in_thread(self._tx.share)

    async def guard(self, lock: Lock) -> None:
        await _in_thread(lambda: self._tx.guard(lock))

    async def publish(
        self,
        name: str,
        message: object,
        *,
        to: _transaction.Destination = "topic",
        keyspace: str | None = None,
        max_len: int | None = None,
        key: str | None = None,
        content_type: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> str:
        return await _in_thread(
            lambda: self._tx.publish(
                name, message, to=to, keyspace=keyspace, max_len=max_len, key=key, content_type=content_type, headers=headers
            )
        )

    def on_commit(self, hook: Callable[[], object]) -> None:
        """`hook` may be a coroutine function."""
        self._tx._savepoints.hooks.append(hook)

    async def _branch(self, resource: str, engine: AsyncEngine) -> AsyncBranch:
        # SQLAlchemy is optional.
        from ._async_branch import AsyncBranch

        async with self._opening:
            if (resource, engine) not in self._branches:
                script = await _in_thread(lambda: self._tx._enlist(resource))
                with self._tx._running_script():
                    branch = self._branches[resource, engine] = await AsyncBranch.begin(engine, script, self._tx._savepoints)
                self._tx._add(resource, engine, branch.sync)
        return self._branches[resource, engine]

    async def _with_branches(self, step: Callable[[], None]) -> None:
        """Runs synchronous code that may use the async engines."""
        if not self._branches:
            return step()
        from sqlalchemy.util import greenlet_spawn

        await greenlet_spawn(step)

    async def _settle_plain_connections(self) -> None:
        if not any(guard.is_async for guard in list(self._tx._unchecked)):
            return settle_all(self._tx)
        from sqlalchemy.util import greenlet_spawn

        await greenlet_spawn(settle_all, self._tx)

    async def _give_up(self, error: BaseException) -> None:
        self._tx._has_ended = True
        # A task that outlives the block may be opening a branch, which would then stay open.
        async with self._opening:
            await self._with_branches(self._tx._open.close)
        await _in_thread(lambda: self._tx._abort_after(error))


@asynccontextmanager
async def transaction(
    *, timeout: float = 30.0, client: Client | None = None, nested: Nested = "join", id: str | None = None
) -> AsyncIterator[Transaction]:
    """As `althing.transaction`. A task that is cancelled inside the block aborts; during the commit, either outcome is possible."""
    if nested != "separate":
        await _await_outlived_commit()
    if outer := to_join(nested, Transaction):
        with outer._tx._joined(client, id):
            yield outer
        return
    async with _running(Transaction(await _in_thread(_beginner(client, timeout, None if id is None else OwnId(id))))) as tx:
        yield tx


def join(token: str, *, client: Client | None = None) -> AbstractAsyncContextManager[Transaction]:
    """As `althing.join`."""
    return _running(Transaction(Part(client or default_client(), token)))


async def transact(
    work: Callable[[Transaction], Awaitable[T]], *, timeout: float = 30.0, client: Client | None = None, id: str | None = None
) -> T:
    """As `althing.transact`."""
    await _await_outlived_commit()
    if open_block():
        async with transaction(client=client, id=id) as tx:
            return await work(tx)
    return await _repeat(_beginner(client, timeout, None if id is None else OwnId(id)), work, client)


async def once(
    id: str,
    work: Callable[[Transaction], Awaitable[object]],
    *,
    fingerprint: str | bytes | None = None,
    timeout: float = 30.0,
    client: Client | None = None,
) -> Any:
    """As `althing.once`."""
    await _await_outlived_commit()
    refuse_inside_block("once")

    async def keep(tx: Transaction) -> Any:
        return tx._tx._keep_result(completed(await work(tx)))

    try:
        return await _repeat(_beginner(client, timeout, OwnId(id, fingerprint)), keep, client)
    except AlreadyCommitted as error:
        return _retry.stored_result(error, id)


async def submit(id: str, request: Mapping[str, object], *, client: Client | None = None) -> Answer:
    """As `althing.submit`."""
    await _await_outlived_commit()
    refuse_inside_block("submit")
    return await _in_thread(lambda: _retry.submit(id, request, client=client))


async def _await_outlived_commit() -> None:
    """A task that is started at the end of a block first runs during the commit. Whether it may go on depends on the outcome."""
    while block := undecided_block():
        await _in_thread(block.core._decided.wait)


def _beginner(client: Client | None, timeout: float, own: OwnId | None) -> Callable[[], _transaction.Transaction]:
    return lambda: _transaction.Transaction(client or default_client(), timeout, own=own)


async def _repeat(
    begin: Callable[[], _transaction.Transaction], work: Callable[[Transaction], Awaitable[T]], client: Client | None
) -> T:
    retries = _retry.Retries(client)
    while True:
        try:
            async with _running(Transaction(await _in_thread(begin))) as tx:
                return await work(tx)
        except Exception as error:  # noqa: BLE001
            await asyncio.sleep(retries.pause_after(error))


@asynccontextmanager
async def _running(tx: Transaction) -> AsyncIterator[Transaction]:
    try:
        with tx._tx._heartbeat():
            with block_of(tx, tx._tx):
                watch()
                try:
                    yield tx
                finally:
                    await tx._settle_plain_connections()
            if tx._opening.locked():
                raise Aborted(f"a task is still opening a branch of transaction {tx.id}")
            await tx._with_branches(tx._tx._flush)
            if tx._tx._savepoints.operations:
                await _in_thread(tx._tx._send_held)
            await tx._with_branches(tx._tx._prepare)
        await tx._with_branches(tx._tx._open.close)
    except BaseException as error:
        if not tx._tx._leave_to_parent():
            tx._tx._decided.set()
            await asyncio.shield(tx._give_up(error))
        raise
    try:
        await _in_thread(tx._tx._commit)
    finally:
        tx._tx._decided.set()
    with tx._tx._running_hooks():
        await tx._with_branches(tx._tx._run_branch_hooks)
        for hook in tx._tx._savepoints.hooks:
            if inspect.isawaitable(result := hook()):
                await result


@asynccontextmanager
async def lock(
    name: str,
    *,
    ttl: int = 10,
    timeout: float | None = None,
    kind: Kind = "consensus",
    permits: int | None = None,
    resize: bool = False,
    min_hold: float = 0,
    client: Client | None = None,
) -> AsyncIterator[Lock]:
    """As `althing.lock`. A thread renews it, so a busy event loop does not lose it. A cancelled task leaves the queue."""
    request = LockRequest(client or default_client(), name, kind, permits, ttl, min_hold, resize)
    process = os.getpid()
    try:
        held = await _in_thread(lambda: request.acquire(timeout))
        yield held
        held.check()
    finally:
        # A forked child has neither the lock nor the threads.
        if os.getpid() == process:
            await asyncio.shield(_in_thread(request.leave))
    if held.lost.is_set():
        held.check()


async def outcome(id: str, *, client: Client | None = None) -> _outcome.Outcome:
    """As `althing.outcome`."""
    return await _in_thread(lambda: _outcome.outcome(id, client=client))


def _in_thread(call: Callable[[], T]) -> Awaitable[T]:
    return asyncio.wrap_future(_THREADS.submit(call))
