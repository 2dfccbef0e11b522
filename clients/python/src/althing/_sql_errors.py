"""Classifies the errors of database drivers, also inside those of SQLAlchemy, Django or the application."""

from collections.abc import Iterator

from ._errors import Aborted, Error

# PostgreSQL's SQLSTATEs and MySQL's numbers for a deadlock, or a snapshot that is out of date.
_CONFLICTS = {"40001", "40P01", 1020, 1213, 1614}
# A duplicate key, or a wait for a lock that has timed out.
_TAKEN_KEYS = {"23505", "55P03", 1062, 1205}
# A write in a read-only transaction.
_READ_ONLY = {"25006", 1792}
_MYSQL_DRIVERS = ("pymysql", "MySQLdb", "asyncmy", "mysql", "mariadb")


def is_serialization_failure(error: BaseException, handled: BaseException | None) -> bool:
    """`handled` is what the application was handling before the transaction. It is the context of every later error."""
    return not _CONFLICTS.isdisjoint(_codes(error, handled))


def is_key_taken(error: BaseException) -> bool:
    return not _TAKEN_KEYS.isdisjoint(_codes(error, None))


def is_read_only_violation(error: BaseException) -> bool:
    return next(_codes(error, None), None) in _READ_ONLY


def is_in_failed_transaction(error: BaseException) -> bool:
    """After an error, PostgreSQL refuses everything but a rollback."""
    return next(_codes(error, None), None) == "25P02"


def _codes(error: BaseException | None, handled: BaseException | None) -> Iterator[object]:
    """It stops at an error of this package that is no abort, since that says more about the outcome than its cause does."""
    seen = {id(handled)}
    while error is not None and id(error) not in seen and (isinstance(error, Aborted) or not isinstance(error, Error)):
        seen.add(id(error))
        if type(error).__module__.partition(".")[0] in _MYSQL_DRIVERS:
            code = getattr(error, "errno", None) or next(iter(error.args), None)
        else:
            code = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        if isinstance(code, str | int):
            yield code
        # After a deadlock in MySQL, the rollback to a savepoint fails too, and has the deadlock as its context.
        error = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
