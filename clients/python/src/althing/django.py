"""One transaction across Django's databases."""

import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, _GeneratorContextManager, closing, suppress
from contextvars import ContextVar
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar, cast, overload

from asgiref.sync import async_to_sync, iscoroutinefunction, sync_to_async
from django import db
from django.db import transaction as local
from django.http import HttpResponse

from ._blocks import Block, block, refuse_generator
from ._client import Client, default_client
from ._django_calls import Call, call_of
from ._django_testing import TestCaseTransaction, committed, test_blocks
from ._errors import Aborted, Error
from ._guard import ENLISTED
from ._idempotency import KEY_HEADER, ErrorResponse, Reply, own_id, reply_to
from ._join import Part
from ._nesting import Nested, refuse_inside_block, refuse_inside_django_atomic, to_join
from ._retry import repeat
from ._savepoints import Savepoints
from ._script import Parameters, begin_statements, prepare_statements, with_prepare
from ._signatures import resolved_signature
from ._transaction import Destination, OwnId, Transaction, running
from ._writes import count_writes, rows_of

__all__ = ["Published", "atomic", "current", "execute_last", "idempotent", "join", "published"]

F = TypeVar("F", bound=Callable[..., Any])

_CURRENT: ContextVar[Transaction] = ContextVar("althing.django")
_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")


class Published(NamedTuple):
    name: str
    message: Any
    to: Destination = "topic"


@overload
def atomic(function: F, /) -> F: ...


@overload
def atomic(
    *using: str, timeout: float = 30.0, client: Client | None = None, nested: Nested = "join", id: str | None = None
) -> _GeneratorContextManager[Transaction]: ...


def atomic(
    *using: Any, timeout: float = 30.0, client: Client | None = None, nested: Nested = "join", id: str | None = None
) -> Any:
    """Like Django's `atomic(durable=True)`, for all databases in `using` at once; by default, for `default`. Also a decorator.

    The cluster must know each database by its alias, or by the name under ALTHING_RESOURCE in its entry of DATABASES. Inside the
    block, Django's `atomic` makes a savepoint, and its `on_commit` hooks wait until the whole transaction has committed. `nested`
    and `id` are as in `althing.transaction`. As a decorator, it also takes an async function.

    Inside a TestCase it is only a savepoint itself, and its keys and messages stay in this process.
    """
    if len(using) == 1 and callable(using[0]):
        return atomic(timeout=timeout, client=client, nested=nested, id=id)(using[0])
    return _Atomic(cast(Any, _atomic), (_aliases(using), timeout, client, nested, id), {})


def idempotent(
    *using: str, owner: Callable[[Any], object] | None, timeout: float = 30.0, client: Client | None = None
) -> Callable[[F], F]:
    """Runs a view in `atomic(*using)`, which commits before the response, and at most once for each Idempotency-Key.

    The view may be async. It runs again after a conflict, so it must have no other effects. An exception or a status from 400 up rolls
    back. A repeated request gets the stored response, so put the decorators that check permissions above this one. In
    Django REST framework and django-ninja, put it directly above the function or method.

    `owner` takes the request, and returns the id of its user, who then has keys of its own. With None, all share their keys.
    """
    aliases = _aliases(using)

    def respond(view: Callable[..., Any], call: Call) -> Any:
        refuse_inside_block("idempotent")
        request, own = call.request, None
        if request.method not in _SAFE_METHODS:
            if not (key := request.headers.get(KEY_HEADER)):
                return _response_of(Reply.problem(HTTPStatus.BAD_REQUEST, f"The header {KEY_HEADER} is required."))
            user = owner(request) if owner else None
            own = own_id(key, user, request.headers, request.method, request.get_full_path(), call.content())
        call.save()

        def work(tx: Transaction) -> Any:
            response = call.run(view)
            if own:
                call.check_authenticated_first()
            return _keep(tx, response)

        try:
            return repeat(lambda: _begin(aliases, timeout, client, own), work, client)
        except ErrorResponse as error:
            return error.response
        except Error as error:
            return _response_of(reply_to(error, own))

    def decorate(view: F) -> F:
        refuse_generator(view)
        run = _on_database_thread(view, lambda inner: lambda call: respond(inner, call))

        def blocking(*arguments: object, **options: object) -> Any:
            return run(call_of(arguments, options))

        async def awaiting(*arguments: object, **options: object) -> Any:
            return await run(call_of(arguments, options))

        wrapper = functools.wraps(view)(awaiting if iscoroutinefunction(view) else blocking)
        vars(wrapper)["__signature__"] = resolved_signature(view)
        for alias in aliases:
            wrapper = local.non_atomic_requests(alias)(wrapper)
        return cast(F, wrapper)

    return decorate


def join(token: str, *using: str, client: Client | None = None) -> _GeneratorContextManager[Transaction]:
    """As `althing.join`, with the databases in `using`; by default, with `default`. Also a decorator, as `atomic` is."""
    return _Atomic(cast(Any, _join), (token, _aliases(using), client), {})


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


class _Atomic(Block[Transaction]):
    def __call__(self, function: F) -> F:
        return _on_database_thread(function, super().__call__)


def _on_database_thread(function: F, wrap: Callable[[Callable[..., Any]], Callable[..., Any]]) -> F:
    """Applies a synchronous decorator. Django's connections belong to a thread, so an async function's queries must run on the same.

    They do: `async_to_sync` lends its thread to the `sync_to_async` calls below it, and to no others.
    """
    if not iscoroutinefunction(function):
        return cast(F, functools.wraps(function)(wrap(function)))

    def blocking(*arguments: object, **options: object) -> object:
        return async_to_sync(function)(*arguments, **options)

    @functools.wraps(function)
    async def wrapper(*arguments: object, **options: object) -> object:
        return await sync_to_async(wrap(blocking))(*arguments, **options)

    return cast(F, wrapper)


def _aliases(using: Sequence[str]) -> list[str]:
    return list(dict.fromkeys(using or [db.DEFAULT_DB_ALIAS]))


def _keep(tx: Transaction, response: Any) -> Any:
    """Renders the response before the commit, so that a template which fails rolls back."""
    if response.status_code >= HTTPStatus.BAD_REQUEST:
        raise ErrorResponse(response)
    if tx._own is None:
        return response
    if response.streaming:
        raise TypeError("a streaming response cannot be stored for a repeated request")
    if callable(getattr(response, "render", None)):
        response = response.render()
    cookies = [("Set-Cookie", cookie.OutputString()) for cookie in response.cookies.values()]
    tx._keep_result(Reply(response.status_code, [*response.items(), *cookies], response.content).stored())
    return response


def _response_of(reply: Reply) -> Any:
    response = HttpResponse(reply.body, status=reply.status)
    del response["Content-Type"]
    for name, value in reply.headers:
        if name == "Set-Cookie":
            response.cookies.load(value)
        else:
            response[name] = value
    return response


def _atomic(
    aliases: Sequence[str], timeout: float, client: Client | None, nested: Nested, id: str | None
) -> Iterator[Transaction]:
    if outer := to_join(nested, Transaction):
        with outer._joined(client, id), ExitStack() as stack:
            for connection in (db.connections[alias] for alias in aliases):
                if (_resource_of(connection), connection.alias) not in outer._branches:
                    _refuse_open_transaction(connection)
                    _add_branch(outer, connection)
            stack.callback(_CURRENT.reset, _CURRENT.set(outer))
            yield outer
        return
    if nested != "separate":
        # For one of its own databases, no option would help, so that error comes first.
        _idle_connections(aliases)
        refuse_inside_django_atomic()
    with _begin(aliases, timeout, client, None if id is None else OwnId(id)) as tx:
        yield tx


def _join(token: str, aliases: Sequence[str], client: Client | None) -> Iterator[Transaction]:
    with _running(Part(client or default_client(), token), _idle_connections(aliases)) as tx:
        yield tx


def _idle_connections(aliases: Sequence[str]) -> list[Any]:
    connections = [db.connections[alias] for alias in aliases]
    for connection in connections:
        _refuse_open_transaction(connection)
    return connections


def _begin(aliases: Sequence[str], timeout: float, client: Client | None, own: OwnId | None) -> Block[Transaction]:
    connections, client = _idle_connections(aliases), client or default_client()
    if any(map(test_blocks, connections)):
        return _running(TestCaseTransaction(client, timeout, aliases[0], own), connections)
    return _running(Transaction(client, timeout, [_resource_of(it) for it in connections], own), connections)


@block
def _running(begun: Transaction, connections: Sequence[Any]) -> Iterator[Transaction]:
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
        with tx._running_script():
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
        self.vote: dict[str, str] = {}
        self._connection = connection
        self.resource = resource
        self.is_postgres: bool = connection.vendor == "postgresql"
        self._savepoints = savepoints
        self._is_kept = False
        self._has_had_last = False
        self._block = ExitStack()
        try:
            self._enter_atomic()
        except db.Error:
            connection.close()
            raise
        savepoints.add(self)
        self._block.enter_context(connection.execute_wrapper(self._execute))
        ENLISTED.add(connection)
        self._block.callback(ENLISTED.discard, connection)

    def execute_last(self, statement: str, parameters: Parameters | None) -> None:
        self.flush()
        self._run_last(statement, parameters)
        self._has_had_last = True

    def flush(self) -> None:
        if self._connection.needs_rollback or self._connection.closed_in_transaction:
            raise Aborted(f"the branch in {self.resource} was rolled back inside the block")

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

    def count_writes(self) -> int | None:
        if self._connection.vendor not in ("postgresql", "mysql"):
            # A TestCase may run on SQLite. Only the text of a statement shows a write then.
            return 0
        return count_writes(lambda query: rows_of(self._connection.connection, query), self.is_postgres)

    def unflushed(self) -> list[object]:
        return []

    def _enter_atomic(self) -> None:
        self._block.enter_context(local.atomic(self._connection.alias))

    def _run_last(self, statement: str, parameters: Parameters | None) -> None:
        with self._connection.cursor() as cursor:
            cursor.execute(statement, parameters)

    def _execute(self, execute: Callable[..., object], statement: object, *arguments: object) -> object:
        if self._has_had_last:
            self._savepoints.failure = Aborted(f"the branch in {self.resource} has had its last statement")
            raise self._savepoints.failure
        self._savepoints.announce(self, statement)
        result = execute(statement, *arguments)
        self._savepoints.observe(self, statement)
        return result


class _Branch(_LocalBranch):
    """An `atomic` block that always ends with a rollback. By then the branch is prepared, and no longer the connection's."""

    def __init__(self, connection: Any, script: dict[str, Any], savepoints: Savepoints) -> None:
        self._script = script
        self._hooks: list[object] | None = None
        resource, alias = script["resource"], connection.alias
        if connection.vendor != ("postgresql" if script["kind"] == "postgresql" else "mysql"):
            raise Error(f"resource {resource} is {script['kind']}, but the database {alias} is {connection.vendor}")
        if not connection.get_autocommit():
            raise Error(f"the database {alias} is in a transaction already, because its AUTOCOMMIT is off")
        super().__init__(connection, resource, savepoints)
        try:
            self._run(begin_statements(script, joined=self.is_postgres))
        except BaseException:
            self.close()
            raise
        # Start afresh: what the coordinator's statements have written belongs to no savepoint.
        savepoints.add(self)

    def prepare(self) -> None:
        if self._hooks is None:
            self.vote = {self._script["xid"]: self._run(prepare_statements(self._script, joined=self.is_postgres))}
        self._hooks = self._connection.run_on_commit

    def close(self) -> None:
        is_clean = self._hooks is not None
        # MySQL refuses a plain ROLLBACK in an XA transaction, and Django refuses statements after an error.
        for statement in [] if is_clean else self._script["rollback"]:
            # All but the last may fail.
            is_clean = False
            with suppress(Exception), closing(self._connection.connection.cursor()) as cursor:
                cursor.execute(statement)
                is_clean = True
        super().close()
        if not is_clean:
            with suppress(Exception):
                self._connection.close()

    def committed(self) -> None:
        self._connection.run_on_commit = self._hooks
        self._connection.run_and_clear_commit_hooks()

    def _enter_atomic(self) -> None:
        """In MySQL, XA START suspends autocommit. Django is told that it is off, which saves two SETs and a ROLLBACK."""
        if self.is_postgres:
            return super()._enter_atomic()
        self._block.callback(self._restore_autocommit)
        self._connection.autocommit = False
        self._block.enter_context(local.atomic(self._connection.alias, savepoint=False))

    def _restore_autocommit(self) -> None:
        self._connection.autocommit = True
        self._connection.needs_rollback = False
        self._connection.run_on_commit = []

    def _run_last(self, statement: str, parameters: Parameters | None) -> None:
        if not self.is_postgres:
            super()._run_last(statement, parameters)
            return self.prepare()
        # PostgreSQL binds no parameters in a query of several statements, so the driver quotes them.
        bound = statement if parameters is None else self._connection.ops.compose_sql(statement, parameters)
        self._run([with_prepare(bound, self._script)])
        self.vote = {self._script["xid"]: ""}
        self._hooks = self._connection.run_on_commit

    def _run(self, statements: list[str]) -> str:
        """Returns the last text that the driver shows as a result."""
        text = ""
        with self._connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
                if cursor.description and (row := cursor.fetchone()) and isinstance(row[0], str):
                    text = row[0]
        return text
