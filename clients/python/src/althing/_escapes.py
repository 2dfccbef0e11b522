"""Refuses work that looks like a part of a transaction, and would commit without it."""

import functools
import re
import sys
from collections.abc import Callable
from typing import Any
from weakref import WeakSet

from ._dependencies import refuse_block_around_response
from ._errors import Error
from ._nesting import open_block

# Django's and SQLAlchemy's connections that are in a branch.
ENLISTED: WeakSet[object] = WeakSet()

_WRITE = re.compile(
    r"""(?:\s|/\*.*?\*/|--[^\n]*)*+
    (?:INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE|WITH\b.*[()]\s*(?:INSERT|UPDATE|DELETE|MERGE))\s""",
    re.IGNORECASE | re.VERBOSE | re.DOTALL,
)


def watch() -> None:
    """Call it when a transaction's block begins. It imports no framework that the application has not imported."""
    if "django.db" in sys.modules:
        _watch_django()
    if "sqlalchemy" in sys.modules:
        _watch_sqlalchemy()
    if "fastapi" in sys.modules:
        refuse_block_around_response()


def _watch_django() -> None:
    from django import db
    from django.conf import settings

    if settings.configured:
        _watch_new_django_connections()
        for connection in db.connections.all(initialized_only=True):
            _wrap(connection)


@functools.cache
def _watch_new_django_connections() -> None:
    from django.db.backends.signals import connection_created

    connection_created.connect(_wrap)


def _wrap(connection: Any, **_: object) -> None:
    if _check_django not in connection.execute_wrappers:
        # Django removes a temporary wrapper from the end.
        connection.execute_wrappers.insert(0, _check_django)


def _check_django(execute: Callable[..., object], statement: object, parameters: object, many: bool, context: Any) -> object:
    block = open_block()
    if block and _is_lone_write(context["connection"], statement):
        message = _describe(f"the database {context['connection'].alias}", "name it in althing.django's atomic, join or idempotent")
        raise block.core._fail(Error(message))
    return execute(statement, parameters, many, context)


@functools.cache
def _watch_sqlalchemy() -> None:
    from sqlalchemy import Engine, event

    event.listen(Engine, "before_cursor_execute", _check_sqlalchemy)


def _check_sqlalchemy(connection: Any, _cursor: object, statement: str, *_: object) -> None:
    block = open_block()
    if block and _is_lone_write(connection, statement):
        raise block.core._fail(Error(_describe("this connection", "use the transaction's session or connection")))


def _is_lone_write(connection: object, statement: object) -> bool:
    return connection not in ENLISTED and isinstance(statement, str) and _WRITE.match(statement) is not None


def _describe(what: str, remedy: str) -> str:
    return f"a write to {what} would commit without the transaction; {remedy}, or write in a block of althing.outside()"
