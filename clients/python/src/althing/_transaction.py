"""Transactions across the application's own database connections and Althing's keys."""

from __future__ import annotations

import base64
import datetime
import hashlib
import inspect
import json
import math
import os
import threading
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar, cast
from urllib.parse import urlencode
from uuid import UUID

from ._blocks import block
from ._client import ANSWER_SECONDS, Client, default_client
from ._errors import (
    Aborted,
    AlreadyCommitted,
    Error,
    GuardFailed,
    HeuristicDamage,
    HookFailed,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from ._escapes import watch
from ._guard import Guard, settle_all
from ._heartbeat import heartbeat
from ._lock import Lock
from ._nesting import SEPARATE_ADVICE, Nested, block_of, refuse_inside_django_atomic, to_join
from ._savepoints import Operation, Savepoints
from ._script import Parameters
from ._sql_errors import is_key_taken, is_serialization_failure

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine
    from sqlalchemy.orm import Session

    from ._branch import Branch

Destination = Literal["topic", "stream", "list"]

# Of one request. The cluster takes 1 MiB.
OPERATIONS_MAX = 256
BYTES_MAX = 1_000_000
# The cluster's limit for a stored result, as JSON.
RESULT_BYTES_MAX = 65_536

# The transactions of a forked child's parent. Collecting them would roll back on the connections that both processes share.
_INHERITED: list[Transaction] = []


class Enlisted(Protocol):
    """A branch on one of the application's connections. The methods are called in this order."""

    # Once it is prepared: its name, with the text that its last check has returned.
    vote: dict[str, str]

    def execute_last(self, statement: str, parameters: Parameters | None) -> None:
        """Optional. It also prepares."""

    def flush(self) -> None: ...

    def prepare(self) -> None: ...

    def close(self) -> None:
        """Rolls back what is not prepared, and never raises."""

    def committed(self) -> None:
        """Runs the framework's hooks."""

    def may_be_disconnect(self, error: BaseException) -> bool:
        """Whether the framework reports a closed connection like this."""


B = TypeVar("B", bound=Enlisted)


class OwnId:
    """An id that the application has chosen, and a digest of the work that it stands for."""

    def __init__(self, id: str, fingerprint: str | bytes | None = None) -> None:
        if not isinstance(id, str):
            raise TypeError("an id must be a string")
        self.id = id
        content = fingerprint.encode() if isinstance(fingerprint, str) else fingerprint
        self.fingerprint = None if content is None else hashlib.sha256(content).hexdigest()


class Transaction:
    """An open transaction, for one thread. After its block, `finished` says whether every database has applied the commit yet."""

    def __init__(self, client: Client, timeout: float, enlist: Sequence[str] = (), own: OwnId | None = None) -> None:
        self.finished = False
        self._client = client
        self._timeout = timeout
        self._own = own
        # The query by which a service that has joined names its part.
        self._part = ""
        self._settings = (math.ceil(timeout * 1000), tuple(enlist))
        # Whether its commit is to begin the next transaction.
        self._chains = False
        begun = self._begin()
        self.id: str = begun["id"]
        # Those of `enlist` that have no branch yet.
        self._scripts: list[dict[str, Any]] = begun.get("enlisted", [])
        # The scripts that the cluster has sent in advance, and that have no branch yet.
        self._offers: list[dict[str, Any]] = begun.get("offered", [])
        self._result: dict[str, Any] | None = None
        # Whether a database may have refused the id's key.
        self._may_be_duplicate = False
        self._savepoints = Savepoints()
        self._messages_sent = 0
        # The part of a branch's name that message ids have too.
        self._attempt = ""
        self._branches: dict[tuple[str, Hashable], Enlisted] = {}
        # The connections outside the transaction whose statements have not been checked yet, by their guards.
        self._unchecked: dict[Guard, object] = {}
        self._opening = threading.Lock()
        self._open = ExitStack()
        self._process = os.getpid()
        self._joined_blocks = 0
        # Whether other services take part.
        self._is_shared = False
        self._has_ended = False
        # Set once `_has_committed` can no longer change. Work that outlives the block waits for it.
        self._decided = threading.Event()
        self._has_committed = False
        # Why it must not commit, even if the application has caught this.
        self._failure: Error | None = None

    def session(self, resource: str, engine: Engine) -> Session:
        """The ORM session on `connection(resource, engine)`. Its `commit` only flushes, and its `rollback` aborts everything."""
        return self._branch(resource, engine).session

    def connection(self, resource: str, engine: Engine) -> Connection:
        """A connection of `engine` inside this transaction. The cluster knows that database as `resource`."""
        return self._branch(resource, engine).connection

    def execute_last(self, resource: str, engine: Engine, statement: str, parameters: Parameters | None = None) -> None:
        """Runs a branch's last statement, as `exec_driver_sql` would, and prepares the branch. With psycopg, that is one round trip.

        After an error, or another statement in that branch, the transaction aborts.
        """
        self._execute_last(resource, self._branch(resource, engine), statement, parameters)

    def get(self, key: str) -> str | None:
        """Reads a key. The transaction aborts if the key changes before the commit."""
        held = last_write(self._savepoints.operations, self._client.keyspace, key)
        value: str | None = (held or self._send([{"get": key, "keyspace": self._client.keyspace}])[0]).get("value")
        return value

    def put(self, key: str, value: str) -> None:
        """Writes a key at the commit."""
        self._write({"put": key, "value": value, "keyspace": self._client.keyspace})

    def delete(self, key: str) -> None:
        """Deletes a key at the commit."""
        self._write({"delete": key, "keyspace": self._client.keyspace})

    def publish(
        self,
        name: str,
        message: object,
        *,
        to: Destination = "topic",
        keyspace: str | None = None,
        max_len: int | None = None,
        key: str | None = None,
        content_type: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> str:
        """Delivers a message if and only if the transaction commits, and returns its id.

        `name` is a topic, or a key in a Redis keyspace (by default `redis`). Strings and bytes go as they are, anything else as JSON.
        A stream then keeps only its last `max_len` entries. A topic's messages with the same `key` stay in order.
        `headers` go to a topic's subscribers, or become fields of a stream's entry.
        """
        operation: dict[str, Any] = {"publish": name, "to": to, "keyspace": keyspace}
        if isinstance(message, bytes | bytearray | memoryview):
            operation["message_base64"] = base64.b64encode(bytes(message)).decode()
        else:
            # A copy, since it may be sent later.
            operation["message"] = json.loads(json.dumps(message, default=_as_text))
        options = {"max_len": max_len, "key": key, "content_type": content_type, "headers": dict(headers) if headers else None}
        result = self._write(operation | {option: value for option, value in options.items() if value is not None})
        if result:
            return str(result["message_id"])
        # A message in a savepoint gets the id that the cluster is going to give it, unless other services add messages too.
        number = self._messages_sent + sum("publish" in held for held in self._savepoints.operations) - 1
        return "" if self._is_shared else self._message_id(operation, number)

    def share(self) -> str:
        """Returns a token with which one call to another service can `althing.join`. The commit aborts unless that has finished.

        From now on, `publish` in a savepoint returns an empty id.
        """
        if self._savepoints.is_any_open():
            raise Error("a savepoint cannot undo the work of another service")
        self._send_held()
        self._is_shared = self._savepoints.has_sent_writes = True
        return f"{self.id}:{self._step('share', {}, ANSWER_SECONDS)['part']}"

    def on_commit(self, hook: Callable[[], object]) -> None:
        """Calls `hook` after the commit. If this process dies first, nothing does: use `publish` for what must happen."""
        if inspect.iscoroutinefunction(hook):
            raise TypeError("nothing would await an async hook; use althing.aio")
        self._savepoints.hooks.append(hook)

    def guard(self, lock: Lock) -> None:
        """Lets the transaction commit only while `lock` is held, however long this process pauses."""
        self._send([{"guard": lock.name, "fence": lock.fence, "keyspace": lock.keyspace}])

    @contextmanager
    def _joined(self, client: Client | None, own_id: str | None = None) -> Iterator[None]:
        """An inner block. Its work cannot be undone alone, so its failure is that of the whole."""
        if client not in (None, self._client):
            raise Error(f"a block cannot join the transaction of another client; {SEPARATE_ADVICE}")
        if own_id is not None:
            raise Error(f"a block that joins another cannot have an id of its own; {SEPARATE_ADVICE}")
        self._joined_blocks += 1
        try:
            yield
        except BaseException as error:
            self._failure = self._failure or Aborted(f"a block that joined transaction {self.id} raised {type(error).__name__}")
            raise
        finally:
            self._joined_blocks -= 1

    def _begin(self) -> dict[str, Any]:
        recent = self._client._recent_commits.take(self._settings) if self._own is None else None
        self._chains = recent is not None
        if recent and recent.next:
            return recent.next
        timeout_ms, enlist = self._settings
        body = {"timeout_ms": timeout_ms, "id": self._own and self._own.id, **({"enlist": enlist} if enlist else {})}
        query = _query("votes", offer=self._wanted_offers(), fingerprint=self._own.fingerprint if self._own else None)
        try:
            return self._client.post(f"transactions/begin{query}", body, repeatable=True)
        except Refused as refusal:
            raise ending_of(refusal, self._own_id) or refusal from None
        except Unavailable as error:
            if self._own is None:
                raise
            raise self._earlier_is_unknown(error) from None

    @property
    def _own_id(self) -> str:
        return self._own.id if self._own else ""

    def _earlier_is_unknown(self, cause: Error) -> OutcomeUnknown:
        return OutcomeUnknown(f"an earlier transaction {self._own_id} may have committed: {cause}", self._own_id)

    def _wanted_offers(self) -> str:
        _, enlist = self._settings
        return "" if enlist else self._client._recent_resources.offers()

    def _heartbeat(self) -> AbstractContextManager[None]:
        return heartbeat(self._client, self.id) if self._own else nullcontext()

    def _keep_result(self, value: object) -> Any:
        """Stores a value with the commit, and returns it as a repetition will get it. The wrapper tells None from no result."""
        text = json.dumps({"value": value}, default=_as_text, allow_nan=False)
        if len(text) > RESULT_BYTES_MAX:
            raise ValueError(f"the result takes {len(text)} bytes as JSON, and the cluster stores at most {RESULT_BYTES_MAX}")
        self._result = json.loads(text)
        return json.loads(text)["value"]

    def _fail(self, error: Error) -> Error:
        """Rules the commit out, even if the application catches the error."""
        self._failure = self._failure or error
        return error

    @contextmanager
    def _running_script(self) -> Iterator[None]:
        """Surrounds the coordinator's SQL, which inserts the key of the transaction's id."""
        try:
            yield
        except Exception as error:
            if (self._own or self._part) and is_key_taken(error):
                self._may_be_duplicate = True
                self._fail(Aborted(f"a branch of transaction {self.id} has failed"))
            raise

    def _branch(self, resource: str, engine: Engine) -> Branch:
        # SQLAlchemy is optional.
        from ._branch import Branch

        with self._opening, self._running_script():
            if (resource, engine) not in self._branches:
                self._add(resource, engine, Branch(engine, self._enlist(resource), self._savepoints))
        return cast(Branch, self._branches[resource, engine])

    def _enlist(self, resource: str) -> dict[str, Any]:
        script = self._ready_script(resource) or self._step("enlist", {"resource": resource}, ANSWER_SECONDS)
        self._attempt = script["xid"].partition(":")[0].removeprefix("althing-").rpartition("-")[0]
        return script

    def _ready_script(self, resource: str) -> dict[str, Any] | None:
        if self._has_ended:
            raise Error(f"the block of transaction {self.id} has ended")
        for scripts in (self._scripts, self._offers):
            for script in scripts:
                if script["resource"] == resource:
                    scripts.remove(script)
                    return script
        return None

    def _add(self, resource: str, source: Hashable, branch: B) -> B:
        self._open.callback(branch.close)
        self._branches[resource, source] = branch
        return branch

    def _execute_last(self, resource: str, branch: Enlisted, statement: str, parameters: Parameters | None) -> None:
        try:
            with self._running_script():
                branch.execute_last(statement, parameters)
        except BaseException:
            self._failure = self._failure or Aborted(f"the last statement of the branch in {resource} has failed")
            raise

    def _write(self, operation: Operation) -> dict[str, Any] | None:
        """Returns its result, unless it is held back because a savepoint is open."""
        if self._savepoints.is_any_open():
            self._savepoints.operations.append(operation)
            return None
        self._send_held()
        return self._send([operation])[0]

    def _send_held(self) -> None:
        held, self._savepoints.operations = self._savepoints.operations, []
        for request in _in_requests(held):
            messages = [operation for operation in request if "publish" in operation]
            promised = [self._message_id(message, number) for number, message in enumerate(messages, self._messages_sent)]
            given = [result["message_id"] for result in self._send(request) if "message_id" in result]
            if given != promised and not self._is_shared:
                self._failure = Error("the cluster gave a message another id than this package did; upgrade the package")
                raise self._failure

    def _send(self, operations: list[Operation]) -> list[dict[str, Any]]:
        answer = self._step("operations", {"operations": operations}, self._timeout + ANSWER_SECONDS)
        self._savepoints.has_sent_writes |= any("get" not in operation and "guard" not in operation for operation in operations)
        self._messages_sent += sum("publish" in operation for operation in operations)
        return list(answer["results"])

    def _message_id(self, operation: Operation, number: int) -> str:
        topic = f"{operation['publish']}." if operation["to"] == "topic" else ""
        return f"{topic}{self._attempt}-{number:x}"

    def _step(self, step: str, body: Mapping[str, object], answer_within: float) -> dict[str, Any]:
        try:
            return self._client.post(f"transactions/{self.id}/{step}{self._part}", body, repeatable=False, answer_within=answer_within)
        except Refused as refusal:
            self._failure = self._ending(refusal) or refusal
        except Unavailable as error:
            # Its text may call the outcome unknown, but a transaction that is never asked to commit aborts.
            self._failure = Aborted(f"transaction {self.id} aborted: the cluster did not confirm one of its steps", "unavailable")
            self._failure.__cause__ = error
        raise self._failure

    def _flush(self) -> None:
        if self._process != os.getpid():
            raise Error("a forked process cannot commit its parent's transaction")
        if self._joined_blocks:
            raise Aborted(f"a block that joined transaction {self.id} is still running")
        self._raise_failure()
        for branch in self._in_order():
            branch.flush()
        self._savepoints.check_rollbacks()
        self._raise_failure()

    def _raise_failure(self) -> None:
        if failure := self._failure or self._savepoints.failure:
            raise failure

    def _prepare(self) -> None:
        self._has_ended = True
        with self._running_script():
            for branch in self._in_order():
                branch.prepare()

    def _in_order(self) -> list[Enlisted]:
        """The same order everywhere, so that flushes cannot deadlock across databases."""
        return [branch for _, branch in sorted(self._branches.items(), key=lambda item: item[0][0])]

    def _commit(self) -> None:
        self._client._recent_resources.add(resource for resource, _ in self._branches)
        query = _query("chain", offer=self._wanted_offers()) if self._chains else ""
        votes = {xid: text for branch in self._branches.values() for xid, text in branch.vote.items()}
        body = _without_empty(result=self._result, votes=votes, unused=self._unused())
        try:
            answer = self._client.post(f"transactions/{self.id}/commit{query}", body, repeatable=True)
        except (Refused, Unavailable) as error:
            # Any other refusal may follow a try that went through.
            ending = self._ending(error) if isinstance(error, Refused) else None
            raise ending or OutcomeUnknown(f"transaction {self.id} may or may not have committed: {error}", self.id) from None
        self.finished, self._has_committed = answer["finished"], True
        self._client._recent_commits.add(self._settings, answer.get("next"))

    def _unused(self) -> list[str]:
        return [script["xid"] for script in self._offers]

    @contextmanager
    def _running_hooks(self) -> Iterator[None]:
        """An error that says "rolled back, run it again" would make the caller repeat committed work."""
        try:
            yield
        except Exception as error:
            if isinstance(error, Error) or is_serialization_failure(error, None):
                raise HookFailed(f"transaction {self.id} has committed, but one of its hooks failed: {error}") from error
            raise

    def _run_branch_hooks(self) -> None:
        for branch in self._branches.values():
            branch.committed()

    def _leave_to_parent(self) -> bool:
        """Returns whether this is a forked child, which must touch neither the transaction nor its connections."""
        if self._process == os.getpid():
            return False
        _INHERITED.append(self)
        return True

    def _post_abort(self) -> dict[str, Any]:
        path = f"transactions/{self.id}/abort{self._part}"
        body = _without_empty(unused=self._unused(), duplicate=self._may_be_duplicate)
        if self._may_be_duplicate:
            # No time-out would answer this question, so it gets all the tries.
            return self._client.post(path, body, repeatable=True)
        return self._client._clean_up(path, body)

    def _abort(self) -> Error | None:
        """Returns why it had aborted before, if that was not the application's doing. If this fails, the transaction times out."""
        try:
            reason = self._post_abort().get("reason", {})
        except (Refused, Unavailable) as error:
            ending = self._ending(error) if isinstance(error, Refused) else None
            if self._own and self._may_be_duplicate and not isinstance(ending, AlreadyCommitted | HeuristicDamage):
                return self._earlier_is_unknown(error)
            return ending
        earlier = Aborted(f"transaction {self.id} aborted: {reason.get('message')}", reason.get("kind", "rejected"))
        return earlier if earlier.retryable else None

    def _abort_after(self, error: BaseException) -> None:
        """Raises the reason if `error` is only a symptom: of an id that has committed, or of a connection that the cluster has closed."""
        self._has_ended = True
        reason = self._abort()
        if isinstance(error, Exception) and isinstance(reason, AlreadyCommitted | OutcomeUnknown):
            raise reason from error
        if reason and any(branch.may_be_disconnect(error) for branch in self._branches.values()):
            raise reason from error

    def _ending(self, refusal: Refused) -> Error | None:
        if refusal.answer.get("error") == "not_found" and self.id in str(refusal):
            return Aborted(f"transaction {self.id} aborted: the leader changed", "unavailable")
        return ending_of(refusal, self._own_id)


def last_write(operations: Sequence[Operation], keyspace: str, key: str) -> Operation | None:
    writes = (it for it in reversed(operations) if it["keyspace"] == keyspace and key in (it.get("put"), it.get("delete")))
    return next(writes, None)


def ending_of(refusal: Refused, own_id: str) -> Error | None:
    """The error for a refusal that tells how a transaction ended."""
    if refusal.answer.get("error") == "heuristic":
        return HeuristicDamage(str(refusal))
    if refusal.answer.get("error") == "already_committed":
        result = refusal.answer.get("result")
        return AlreadyCommitted(str(refusal), own_id, result if isinstance(result, dict) and "value" in result else None)
    if refusal.answer.get("error") != "aborted":
        return None
    reason = refusal.answer.get("reason", {})
    return GuardFailed(str(refusal)) if "lost_lock" in reason else Aborted(str(refusal), reason.get("kind", "rejected"))


def _query(flag: str, **parameters: str | None) -> str:
    return f"?{flag}&{urlencode(_without_empty(**parameters), safe=',')}".removesuffix("&")


def _without_empty(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}


def _as_text(value: object) -> str:
    """What a database returns and JSON lacks. As a string, a decimal keeps all its digits."""
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    raise TypeError(f"a message or a result cannot hold a {type(value).__name__}")


def _in_requests(operations: Sequence[Operation]) -> Iterator[list[Operation]]:
    request: list[Operation] = []
    size = 0
    for operation in operations:
        own_size = len(json.dumps(operation))
        if request and (len(request) == OPERATIONS_MAX or size + own_size > BYTES_MAX):
            yield request
            request, size = [], 0
        request.append(operation)
        size += own_size
    if request:
        yield request


@block
def transaction(
    *, timeout: float = 30.0, client: Client | None = None, nested: Nested = "join", id: str | None = None
) -> Iterator[Transaction]:
    """Commits everywhere at the end of the block, or nowhere. It aborts if that takes over `timeout` seconds.

    After an exception nothing has taken effect, unless it is OutcomeUnknown, HeuristicDamage, an interrupt during the commit, or
    from a hook that runs after the commit.

    Inside another block, this one is part of that transaction. With `nested="separate"` it commits alone. `"require"` joins, and
    fails if there is no transaction to join. Only `"separate"` is allowed inside Django's own `atomic`, while a generator yields
    inside another block, and in a task that has outlived a transaction which did not commit.

    At most one transaction with the same `id` commits, so the block may be run again after OutcomeUnknown. It waits for an attempt
    that still runs, and raises AlreadyCommitted if one has committed.
    """
    if outer := to_join(nested, Transaction):
        with outer._joined(client, id):
            yield outer
        return
    if nested != "separate":
        refuse_inside_django_atomic()
    with running(Transaction(client or default_client(), timeout, own=None if id is None else OwnId(id))) as tx:
        yield tx


@block
def running(tx: Transaction) -> Iterator[Transaction]:
    try:
        with tx._heartbeat():
            with block_of(tx, tx):
                watch()
                try:
                    yield tx
                    tx._flush()
                finally:
                    settle_all(tx)
            tx._raise_failure()
            tx._send_held()
            tx._prepare()
        tx._open.close()
    except BaseException as error:
        if not tx._leave_to_parent():
            tx._decided.set()
            tx._open.close()
            tx._abort_after(error)
        raise
    try:
        tx._commit()
    finally:
        tx._decided.set()
    with tx._running_hooks():
        tx._run_branch_hooks()
        for hook in tx._savepoints.hooks:
            hook()
