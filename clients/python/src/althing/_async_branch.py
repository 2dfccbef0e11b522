"""A branch on one of SQLAlchemy's async engines: the synchronous branch, behind SQLAlchemy's own proxies."""

from functools import cached_property
from typing import Any, Self

from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession
from sqlalchemy.util import greenlet_spawn

from ._branch import Branch
from ._savepoints import Savepoints


class AsyncBranchSession(AsyncSession):
    async def __aexit__(self, type_: object, value: object, traceback: object) -> None:
        await greenlet_spawn(self.sync_session.__exit__, type_, value, traceback)


class AsyncBranch:
    def __init__(self, engine: AsyncEngine, sync: Branch) -> None:
        self.sync = sync
        self.connection = AsyncConnection(engine, sync.connection)

    @classmethod
    async def begin(cls, engine: AsyncEngine, script: dict[str, Any], savepoints: Savepoints) -> Self:
        return cls(engine, await greenlet_spawn(Branch, engine.sync_engine, script, savepoints))

    @cached_property
    def session(self) -> AsyncSession:
        existing: Any = lambda **_: self.sync.session
        return AsyncBranchSession(sync_session_class=existing)
