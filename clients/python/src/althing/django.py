"""One transaction across Django's databases."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, _GeneratorContextManager, closing, contextmanager, suppress
from contextvars import ContextVar
from typing import Any, NamedTuple, TypeVar, overload

from django import db
from django.db import transaction as local

from ._client import Client, default_client
from ._django_testing import TestCaseTransaction, committed, test_blocks
from ._errors import Aborted, Error
from ._nesting import Nested, to_join
from ._savepoints import Savepoints
from ._script import Parameters, begin_statements, prepare_statements, with_prepare
from ._transaction import Destination, Transaction, running

__all__ = ["Published", "atomic", "current", "execute_last", "published"]

F = TypeVar("F", bound=Callable[..., Any])

_CURRENT: ContextVar[Transaction] = ContextVar("althing.django")


class Published(NamedTuple):
    name: str
    message: Any
    to: Destination = "topic"


@overload
def atomic(function: F, /) -> F: ...


@overload
def atomic(
    *using: str, timeout: float = 30.0, client: Client | None = None, nested: Nested | None = None
) -> _GeneratorContextManager[Transaction]: ...


def atomic(*using: Any, timeout: float = 30.0, client: Client | None = None, nested: Nested | None = None) -> Any:
    """Like Django's `atomic(durable=True)`, for all databases in `using` at once; by default, for `default`. Also a decorator.

    The cluster must know each database by its alias, or by the name under ALTHING_RESOURCE in its entry of DATABASES. Inside the
    block, Django's `atomic` makes a savepoint, and its `on_commit` hooks wait until the whole transaction has committed. `nested` is
    as in `althing.transaction`.

    Inside a TestCase it is only a savepoint itself, and its keys and messages stay in this process.
    """
    if len(using) == 1 and callable(using[0]):
        return _atomic([db.DEFAULT_DB_ALIAS], timeout, client, nested)(using[0])
    return _atomic(list(dict.fromkeys(using or [db.DEFAULT_DB_ALIAS])), timeout, client, nested)


def current() -> Transaction:
    """The transaction of the innermost `atomic` block or decorated function that is running."""
    try:
        return _CURRENT.get()
    except LookupError:
        raise Error("no block of althing.django.atomic is open") from None


def execute_last(statement: str, parameters: Parameters | None = None, *, using: str = db.DEFAULT_DB_ALIAS) -> None:
    """Runs a database's last statement in the current transaction, and prepares its branch. In PostgreSQL, that is one round trip.

    After an error, or another statement in that database, the transaction aborts.
    """
    tx, resource = current(), _resource_of(db.connections[using])
    if (resource, using) not in tx._branches:
        raise Error(f"the database {using} is not part of the current transaction")
    tx._execute_last(resource, tx._branches[resource, using], statement, parameters)


def published() -> list[Published]:
    """Inside a TestCase: the messages of the transactions that the running test has committed."""
    return [Published(it["publish"], it["message"], it["to"]) for it in committed() if "publish" in it]


@contextmanager
def _atomic(aliases: Sequence[str], timeout: float, client: Client | None, nested: Nested | None) -> Iterator[Transaction]:
    connections = [db.connections[alias] for alias in aliases]
    if outer := to_join(nested, Transaction):
        with outer._joined(client), ExitStack() as block:
            for connection in connections:
                if (_resource_of(connection), connection.alias) not in outer._branches:
                    _refuse_open_transaction(connection)
                    _add_branch(outer, connection)
            block.callback(_CURRENT.reset, _CURRENT.set(outer))
            yield outer
        return
    resources = [_resource_of(it) for it in connections]
    is_test = any(map(test_blocks, connections))
    for connection in connections:
        _refuse_open_transaction(connection)
    client = client or default_client()
    begun = TestCaseTransaction(client, timeout, aliases[0]) if is_test else Transaction(client, timeout, resources)
    with running(begun) as tx:
        for connection in connections:
            _add_branch(tx, connection)
        tx._open.callback(_CURRENT.reset, _CURRENT.set(tx))
        yield tx


def _add_branch(tx: Transaction, connection: Any) -> None:
    resource = _resource_of(connection)
    if isinstance(tx, TestCaseTransaction):
        tx._add(resource, connection.alias, _LocalBranch(connection, resource, tx._savepoints))
    else:
        tx._add(resource, connection.alias, _Branch(connection, tx._enlist(resource), tx._savepoints))


def _resource_of(connection: Any) -> str:
    return str(connection.settings_dict.get("ALTHING_RESOURCE", connection.alias))


def _refuse_open_transaction(connection: Any) -> None:
    if len(connection.atomic_blocks) > len(test_blocks(connection)):
        advice = "with ATOMIC_REQUESTS, mark the view non_atomic_requests"
        raise Error(f"the database {connection.alias} is in a transaction already; {advice}")


class _LocalBranch:
    """An `atomic` block whose savepoints are followed. It is kept if it was asked to prepare."""

    def __init__(self, connection: Any, resource: str, savepoints: Savepoints) -> None:
        self._connection = connection
        self._resource = resource
        self._savepoints = savepoints
        self._is_kept = False
        self._has_had_last = False
        self._block = ExitStack()
        try:
            self._block.enter_context(local.atomic(connection.alias))
        except db.Error:
            connection.close()
            raise
        self._block.enter_context(connection.execute_wrapper(self._execute))

    def execute_last(self, statement: str, parameters: Parameters | None) -> None:
        self.flush()
        self._run_last(statement, parameters)
        self._has_had_last = True

    def flush(self) -> None:
        if self._connection.needs_rollback or self._connection.closed_in_transaction:
            raise Aborted(f"the branch in {self._resource} was rolled back inside the block")

    def prepare(self) -> None:
        self._is_kept = True

    def close(self) -> None:
        """Django discards a connection whose rollback fails, which has the same effect."""
        self._connection.needs_rollback = not self._is_kept
        with suppress(Exception):
            self._block.close()

    def committed(self) -> None:
        """The hooks stay with the test's own block."""

    def may_be_disconnect(self, error: BaseException) -> bool:
        return isinstance(error, db.OperationalError | db.InterfaceError | db.InternalError)

    def _run_last(self, statement: str, parameters: Parameters | None) -> None:
        with self._connection.cursor() as cursor:
            cursor.execute(statement, parameters)

    def _execute(self, execute: Callable[..., object], statement: object, *arguments: object) -> object:
        if self._has_had_last:
            self._savepoints.failure = Aborted(f"the branch in {self._resource} has had its last statement")
            raise self._savepoints.failure
        result = execute(statement, *arguments)
        self._savepoints.observe(self, statement)
        return result


class _Branch(_LocalBranch):
    """An `atomic` block that always ends with a rollback. By then the branch is prepared, and no longer the connection's."""

    def __init__(self, connection: Any, script: dict[str, Any], savepoints: Savepoints) -> None:
        self._script = script
        self._is_postgres = script["kind"] == "postgresql"
        self._hooks: list[object] | None = None
        resource, alias = script["resource"], connection.alias
        if connection.vendor != ("postgresql" if self._is_postgres else "mysql"):
            raise Error(f"resource {resource} is {script['kind']}, but the database {alias} is {connection.vendor}")
        if not connection.get_autocommit():
            raise Error(f"the database {alias} is in a transaction already, because its AUTOCOMMIT is off")
        super().__init__(connection, resource, savepoints)
        try:
            self._run(begin_statements(script, joined=self._is_postgres))
        except BaseException:
            self.close()
            raise

    def prepare(self) -> None:
        if self._hooks is None:
            self._run(prepare_statements(self._script, joined=self._is_postgres))
        self._hooks = self._connection.run_on_commit

    def close(self) -> None:
        if self._hooks is None:
            # MySQL refuses a plain ROLLBACK in an XA transaction, and Django refuses statements after an error.
            for statement in self._script["rollback"]:
                with suppress(Exception), closing(self._connection.connection.cursor()) as cursor:
                    cursor.execute(statement)
        super().close()

    def committed(self) -> None:
        self._connection.run_on_commit = self._hooks
        self._connection.run_and_clear_commit_hooks()

    def _run_last(self, statement: str, parameters: Parameters | None) -> None:
        if not self._is_postgres:
            super()._run_last(statement, parameters)
            return self.prepare()
        # PostgreSQL binds no parameters in a query of several statements, so the driver quotes them.
        bound = statement if parameters is None else self._connection.ops.compose_sql(statement, parameters)
        self._run([with_prepare(bound, self._script)])
        self._hooks = self._connection.run_on_commit

    def _run(self, statements: list[str]) -> None:
        with self._connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
