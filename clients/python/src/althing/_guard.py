"""Keeps a connection that is not in a transaction's branch from committing what it writes inside that transaction's block.

    the connection                  the fact                                  when it is had
    in a transaction of its own     the database says whether it has written  before it commits, rolls back or serves other
                                                                              work, and at the end of the block
    PostgreSQL, with autocommit     each statement runs read-only             at the statement
    MySQL, with autocommit          the session is read-only                  at the statement

A statement whose text proves a write is refused before it is sent, since MySQL cannot roll back a TRUNCATE.
Not here: how each framework's connections reach a guard (`_escapes.py`).
"""

from __future__ import annotations

import os
import re
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, NamedTuple
from weakref import WeakSet, ref

from ._errors import Error
from ._nesting import _Block, enclosing_block, outlived
from ._sql_errors import is_in_failed_transaction, is_read_only_violation
from ._statements import statements_of
from ._writes import is_certain_write, watch_writes

if TYPE_CHECKING:
    from ._transaction import Transaction

# Django's and SQLAlchemy's connections that are in a branch.
ENLISTED: WeakSet[object] = WeakSet()

Kind = Literal["postgresql", "mysql", "other"]

_BEGIN = re.compile(r"BEGIN\b|START\s+TRANSACTION\b", re.IGNORECASE)
_COMMIT = re.compile(r"COMMIT\b|END(?:\s+(?:WORK|TRANSACTION|AND)\b|$)|PREPARE\s+TRANSACTION\b", re.IGNORECASE)
_ROLLBACK = re.compile(r"(?:ROLLBACK|ABORT)\b(?!\s+(?:\w+\s+)?TO\b)", re.IGNORECASE)
# Only for a database that cannot be asked.
_WRITE_AFTER_WITH = re.compile(r"WITH\b.*[()]\s*(?:INSERT|UPDATE|DELETE|MERGE)\s", re.IGNORECASE | re.DOTALL)
# MariaDB and MySQL name the variable differently, and each skips the other's comment.
_MYSQL_IS_READ_ONLY = "SELECT /*M! @@tx_read_only, */ /*!50720 @@transaction_read_only, */ 0"


class _Watch(NamedTuple):
    """The statements that a connection has run in one block, and that have not been checked yet."""

    block: _Block
    is_autocommit: bool
    # Restores the connection, and returns whether it has written.
    end: Callable[[], bool]


class Guard(ABC):
    """That of one connection. `is_async` says whether `ask` needs SQLAlchemy's greenlet."""

    def __init__(self, connection: object, kind: Kind, is_async: bool = False) -> None:
        self.is_async = is_async
        # The connection owns its guard. A cycle would delay its return to the pool.
        self._connection: Callable[[], Any] = ref(connection)
        self._kind = kind
        self._watch: _Watch | None = None
        # The thread and task that have used the connection last, unless a result is still being read from it.
        self._user: object = None
        # The block of the running statement, if the guard has begun a read-only transaction around it.
        self._wrapped_in: _Block | None = None
        # Why the connection's open transaction must not commit.
        self._refusal: Error | None = None

    @abstractmethod
    def ask(self, query: str) -> Sequence[Sequence[Any]]:
        """Runs a query that does not pass through this guard."""

    @abstractmethod
    def driver_connection(self) -> Any: ...

    @abstractmethod
    def is_autocommit(self) -> bool: ...

    @abstractmethod
    def describe(self) -> str:
        """The start of a refusal: the write, and how to make it a part of the transaction."""

    @property
    def is_watching(self) -> bool:
        return self._watch is not None

    def before_statement(self, text: object, is_streamed: bool = False) -> None:
        block = enclosing_block()
        if block and self._connection() in ENLISTED:
            block = None
        if not (block or self._watch or self._refusal):
            return
        statements = statements_of(text, self._kind != "mysql")
        if block and self._must_refuse_unsent(statements):
            raise self._refuse(block)
        if any(map(_COMMIT.match, statements)):
            self.before_commit()
        elif any(map(_ROLLBACK.match, statements)):
            self.before_rollback()
        elif self._kind != "other":
            self._user = None if is_streamed else _current_user()
            self._follow(block, statements)

    def after_statement(self) -> None:
        if self._wrapped_in:
            self._wrapped_in = None
            self.ask("COMMIT")

    def after_error(self, error: BaseException) -> Error | None:
        """Returns the error to raise in its place, if the guard has caused this one."""
        block, self._wrapped_in = self._wrapped_in, None
        if block:
            # It fails only if the connection is lost, which `error` reports.
            with suppress(Exception):
                self.ask("ROLLBACK")
        elif self._watch and self._watch.is_autocommit:
            block = self._watch.block
        return self._refuse(block) if block and is_read_only_violation(error) else None

    def before_commit(self) -> None:
        """After an exception, the caller must not let the connection commit."""
        self.settle()
        if self._refusal:
            raise self._refusal
        self.forget()

    def before_rollback(self) -> None:
        """It still asks: a procedure of MySQL may have committed, and a write that is lost must not pass in silence either."""
        with suppress(Exception):
            self.settle()
        self.forget()

    def forget(self) -> None:
        """The connection's transaction has ended."""
        self._drop_watch()
        self._wrapped_in = self._refusal = None

    def settle(self) -> None:
        """After a write, neither the block's transaction nor the connection's can commit."""
        if not (watch := self._watch):
            return
        try:
            has_written = watch.end()
        except Exception as error:
            # Nothing can commit before a rollback to a savepoint, and the watch stays for that case.
            if is_in_failed_transaction(error):
                return
            raise
        self._drop_watch()
        if has_written:
            self._refusal = self._refuse(watch.block)

    def _must_refuse_unsent(self, statements: list[str]) -> bool:
        if any(map(is_certain_write, statements)):
            return True
        if self._kind == "other":
            return any(map(_WRITE_AFTER_WITH.match, statements))
        # There would be no chance to ask between the others and the end of the transaction.
        return len(statements) > 1 and any(_COMMIT.match(it) or _ROLLBACK.match(it) for it in statements)

    def _follow(self, block: _Block | None, statements: list[str]) -> None:
        is_autocommit = self.is_autocommit()
        is_in_transaction = self._kind == "postgresql" and _is_in_transaction(self.driver_connection(), not is_autocommit)
        is_autocommit = is_autocommit and not is_in_transaction
        if self._watch and (self._watch.block is not block or self._watch.is_autocommit != is_autocommit):
            self.settle()
        if block is None or self._watch:
            return
        if not is_autocommit or (self._kind == "postgresql" and any(map(_BEGIN.match, statements))):
            try:
                end = watch_writes(self.ask, self._kind == "postgresql", is_in_transaction)
            except Exception as error:
                # The statement fails too, unless it is a rollback to a savepoint.
                if is_in_failed_transaction(error):
                    return
                raise
            self._start_watch(_Watch(block, False, end))
        elif self._kind == "postgresql":
            # A setting of the session would save round trips, but a pooler would pass it on to other clients.
            self.ask("BEGIN READ ONLY")
            self._wrapped_in = block
        else:
            self._start_watch(_Watch(block, True, self._make_session_read_only()))

    def _make_session_read_only(self) -> Callable[[], bool]:
        """A read-only transaction would not do in MySQL, where a procedure may commit it and go on."""
        was_read_only = bool(self.ask(_MYSQL_IS_READ_ONLY)[0][0])
        self.ask("SET SESSION TRANSACTION READ ONLY")

        def restore() -> bool:
            if not was_read_only:
                self.ask("SET SESSION TRANSACTION READ WRITE")
            return False

        return restore

    def _start_watch(self, watch: _Watch) -> None:
        self._watch = watch
        watch.block.core._unchecked[self] = self._connection()

    def _drop_watch(self) -> None:
        if self._watch:
            self._watch.block.core._unchecked.pop(self, None)
            self._watch = None

    def _refuse(self, block: _Block) -> Error:
        if block.transaction is None and not block.core._has_committed:
            return outlived(block)
        return block.core._fail(Error(f"{self.describe()}, or write in a block of althing.outside()"))


def settle_all(tx: Transaction) -> None:
    """Call it at the end of a block. A connection that another task may be using, or that fails here, is asked before it commits."""
    if not tx._unchecked or tx._process != os.getpid():
        return
    for guard in list(tx._unchecked):
        if guard._user == _current_user():
            with suppress(Exception):
                guard.settle()


def _current_user() -> object:
    task = None
    if asyncio := sys.modules.get("asyncio"):
        with suppress(RuntimeError):
            task = asyncio.current_task()
    return threading.get_ident(), id(task)


def _is_in_transaction(connection: Any, default: bool) -> bool:
    """What PostgreSQL has last told asyncpg, psycopg or psycopg2."""
    if hasattr(connection, "is_in_transaction"):
        return bool(connection.is_in_transaction())
    return bool(connection.info.transaction_status) if hasattr(connection, "info") else default
