"""Asks a database whether a connection has written. A statement's text can prove a write, but never a read: it may call a function."""

import re
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any

# Runs a query on the connection, and returns its rows.
Ask = Callable[[str], Sequence[Sequence[Any]]]

_WRITE = re.compile(r"(?:INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE)\b", re.IGNORECASE)

# The server counts these inside procedures, functions and triggers too. Unlike Handler_write, they leave out its temporary tables.
_MYSQL_COMMANDS = (
    "insert insert_select update update_multi delete delete_multi replace replace_select load truncate create_table alter_table drop_table"
)
_MYSQL_COUNTS = "SHOW SESSION STATUS WHERE Variable_name IN ({})".format(", ".join(f"'Com_{it}'" for it in _MYSQL_COMMANDS.split()))
_POSTGRES_COUNT = """SELECT sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_catalog.pg_stat_xact_all_tables
    WHERE current_setting('track_counts')::bool"""
_POSTGRES_XID = "SELECT pg_catalog.txid_current_if_assigned()"
# A row lock or a sequence may assign a transaction id too. Neither takes a stronger lock on a table.
_POSTGRES_HAS_WRITE_LOCK = """SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks LEFT JOIN pg_catalog.pg_class ON pg_class.oid = relation
    WHERE pid = pg_backend_pid() AND locktype IN ('relation', 'object')
    AND mode NOT IN ('AccessShareLock', 'RowShareLock') AND relkind IS DISTINCT FROM 'S')"""


def is_certain_write(statement: str) -> bool:
    return _WRITE.match(statement) is not None


def count_writes(ask: Ask, is_postgres: bool) -> int | None:
    """A number that rises with each write of the open transaction. None if the server does not count."""
    if not is_postgres:
        return sum(int(count) for _, count in ask(_MYSQL_COUNTS))
    count = ask(_POSTGRES_COUNT)[0][0]
    return None if count is None else int(count)


def watch_writes(ask: Ask, is_postgres: bool, is_in_transaction: bool) -> Callable[[], bool]:
    """Returns a function that tells whether the connection may have written since this call. Its transaction must still be open."""
    if is_postgres and (not is_in_transaction or ask(_POSTGRES_XID)[0][0] is None):
        # The usual case. It is cheaper than counting, which visits every table.
        return lambda: ask(_POSTGRES_XID)[0][0] is not None and bool(ask(_POSTGRES_HAS_WRITE_LOCK)[0][0])
    before = count_writes(ask, is_postgres)
    return lambda: before is None or count_writes(ask, is_postgres) != before


def rows_of(connection: Any, query: str) -> Sequence[Sequence[Any]]:
    """On the driver's own connection, where no hook of a framework sees the query."""
    with closing(connection.cursor()) as cursor:
        cursor.execute(query)
        return list(cursor.fetchall()) if cursor.description else []
