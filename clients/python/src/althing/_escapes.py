"""Refuses work that looks like a part of a transaction, and would commit without it. It gives each framework's connections a guard."""

import functools
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from ._dependencies import refuse_block_around_response
from ._errors import Error
from ._guard import ENLISTED, Guard, Kind
from ._nesting import enclosing_block
from ._writes import rows_of

_KINDS: dict[str, Kind] = {"postgresql": "postgresql", "mysql": "mysql", "mariadb": "mysql"}
# The attribute of a connection that holds its guard, and the execution option that marks the guard's own queries.
_GUARD = "_althing_guard"


def watch() -> None:
    """Call it when a transaction's block begins. It imports no framework that the application has not imported."""
    if "django.db" in sys.modules:
        _watch_django()
    if "sqlalchemy" in sys.modules:
        _watch_sqlalchemy()
    if "fastapi" in sys.modules:
        refuse_block_around_response()


def _is_autocommit(driver_connection: Any, adapter: Any) -> bool:
    """Most of MySQL's drivers have a method. The others have an attribute, which for asyncpg is on SQLAlchemy's adapter."""
    if hasattr(driver_connection, "get_autocommit"):
        return bool(driver_connection.get_autocommit())
    return getattr(adapter, "autocommit", False) is True


class _DjangoGuard(Guard):
    """Django has a hook for `execute` only, so this also replaces some methods of the connection."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection, _KINDS.get(connection.vendor, "other"))
        # Django removes a temporary wrapper from the end.
        connection.execute_wrappers.insert(0, self._execute)
        connection._commit = functools.partial(self._commit, connection._commit)
        connection._rollback = functools.partial(self._rollback, connection._rollback)
        connection._close = functools.partial(self._rollback, connection._close)
        connection._prepare_cursor = functools.partial(self._prepare_cursor, connection._prepare_cursor)

    def ask(self, query: str) -> Sequence[Sequence[Any]]:
        with self._connection().wrap_database_errors:
            return rows_of(self.driver_connection(), query)

    def driver_connection(self) -> Any:
        return self._connection().connection

    def is_autocommit(self) -> bool:
        return _is_autocommit(self.driver_connection(), self.driver_connection())

    def describe(self) -> str:
        what = f"a write to the database {self._connection().alias} would commit without the transaction"
        return f"{what}; name it in althing.django's atomic, join or idempotent"

    @contextmanager
    def _statement(self, text: object) -> Iterator[None]:
        self.before_statement(text)
        try:
            yield
        except BaseException as error:
            if refusal := self.after_error(error):
                raise refusal from error
            raise
        self.after_statement()

    def _execute(self, execute: Callable[..., object], statement: object, *arguments: object) -> object:
        with self._statement(statement):
            return execute(statement, *arguments)

    def _commit(self, commit: Callable[[], object]) -> object:
        try:
            self.before_commit()
        except Error:
            # Django rolls back only after its own errors. It then turns autocommit on, which commits in MySQL.
            self._connection().rollback()
            raise
        return commit()

    def _rollback(self, rollback: Callable[[], object]) -> object:
        self.before_rollback()
        return rollback()

    def _prepare_cursor(self, prepare: Callable[[object], Any], driver_cursor: object) -> object:
        cursor = prepare(driver_cursor)
        if self.is_watching or (enclosing_block() and self._connection() not in ENLISTED):
            return _GuardedCursor(cursor, self._statement)
        return cursor


class _GuardedCursor:
    """Django's cursor, with a guard around the methods that bypass its hook."""

    def __init__(self, cursor: Any, statement: Callable[[object], Any]) -> None:
        vars(self).update(_cursor=cursor, _statement=statement)

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._cursor, name)
        if name in ("callproc", "copy_expert", "copy_from"):
            return self._statement(None)(attribute)
        return self._copy if name == "copy" else attribute

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._cursor, name, value)

    def __iter__(self) -> Iterator[object]:
        yield from self._cursor

    def __enter__(self) -> Any:
        self._cursor.__enter__()
        return self

    def __exit__(self, *exception: object) -> Any:
        return self._cursor.__exit__(*exception)

    @contextmanager
    def _copy(self, *arguments: object, **options: object) -> Iterator[object]:
        with self._statement(None), self._cursor.copy(*arguments, **options) as copy:
            yield copy


def _watch_django() -> None:
    from django import db
    from django.conf import settings

    if settings.configured:
        _watch_new_django_connections()
        for connection in db.connections.all(initialized_only=True):
            _add_django_guard(connection)


@functools.cache
def _watch_new_django_connections() -> None:
    from django.db.backends.signals import connection_created

    connection_created.connect(_add_django_guard)


def _add_django_guard(connection: Any, **_: object) -> None:
    if _GUARD not in vars(connection):
        vars(connection)[_GUARD] = _DjangoGuard(connection)


class _SqlAlchemyGuard(Guard):
    def __init__(self, connection: Any) -> None:
        super().__init__(connection, _KINDS.get(connection.dialect.name, "other"), connection.dialect.is_async)

    def ask(self, query: str) -> Sequence[Sequence[Any]]:
        options = {_GUARD: True, "no_parameters": True, "stream_results": False, "yield_per": None}
        with self._connection().exec_driver_sql(query, execution_options=options) as result:
            return list(result) if result.returns_rows else []

    def driver_connection(self) -> Any:
        return self._connection().connection.driver_connection

    def is_autocommit(self) -> bool:
        return _is_autocommit(self.driver_connection(), self._connection().connection.dbapi_connection)

    def describe(self) -> str:
        return "a write to this connection would commit without the transaction; use the transaction's session or connection"


@functools.cache
def _watch_sqlalchemy() -> None:
    from sqlalchemy import Engine, event

    event.listen(Engine, "before_cursor_execute", _before_execute)
    event.listen(Engine, "after_cursor_execute", _after_execute)
    event.listen(Engine, "handle_error", _after_error)
    for name in ("commit", "prepare_twophase", "commit_twophase"):
        event.listen(Engine, name, _before_commit)
    for name in ("rollback", "rollback_twophase"):
        event.listen(Engine, name, _before_rollback)


def _sqlalchemy_guard(connection: Any, context: Any = None) -> Guard | None:
    return None if _option(context, _GUARD) else getattr(connection, _GUARD, None)


def _option(context: Any, name: str) -> bool:
    return context is not None and bool(context.execution_options.get(name))


def _before_execute(connection: Any, _cursor: object, statement: str, _parameters: object, context: Any, _many: bool) -> None:
    if enclosing_block() and connection not in ENLISTED and not hasattr(connection, _GUARD):
        setattr(connection, _GUARD, _SqlAlchemyGuard(connection))
    if guard := _sqlalchemy_guard(connection, context):
        guard.before_statement(statement, _option(context, "stream_results"))


def _after_execute(connection: Any, _cursor: object, _statement: str, _parameters: object, context: Any, _many: bool) -> None:
    if guard := _sqlalchemy_guard(connection, context):
        guard.after_statement()


def _after_error(failure: Any) -> None:
    if not (guard := _sqlalchemy_guard(failure.connection, failure.execution_context)):
        return
    if failure.is_disconnect:
        guard.forget()
    elif refusal := guard.after_error(failure.original_exception):
        raise refusal


def _before_commit(connection: Any, *_: object) -> None:
    if guard := _sqlalchemy_guard(connection):
        try:
            guard.before_commit()
        except BaseException:
            # SQLAlchemy takes the transaction for ended, and would return the connection to its pool without a rollback.
            connection.invalidate()
            guard.forget()
            raise


def _before_rollback(connection: Any, *_: object) -> None:
    if guard := _sqlalchemy_guard(connection):
        guard.before_rollback()
