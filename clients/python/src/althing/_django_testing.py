"""Transactions inside Django's TestCase, which ends by rolling everything back. Nothing is prepared, and the cluster gets no write."""

import json
import uuid
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any, get_args
from weakref import WeakKeyDictionary

from django import db
from django.db import transaction as local

from ._client import Client
from ._errors import Aborted, AlreadyCommitted, Error, GuardFailed, Refused
from ._lock import Lock
from ._savepoints import Operation
from ._transaction import Destination, OwnId, Transaction, last_write

# What the cluster lets one transaction publish.
_MESSAGES_MAX = 256
_MESSAGE_BYTES_MAX = 256 << 10

# By the block of the test or the test class that has committed them.
_COMMITTED: WeakKeyDictionary[object, list[Operation]] = WeakKeyDictionary()
# Likewise: the fingerprint and the result of each own id.
_IDS: WeakKeyDictionary[object, dict[str, tuple[str | None, dict[str, Any] | None]]] = WeakKeyDictionary()


def test_blocks(connection: Any) -> list[object]:
    """The `atomic` blocks that TestCase has opened, outermost first."""
    return [block for block in connection.atomic_blocks if block._from_testcase]


def committed() -> list[Operation]:
    """The writes and messages of the running test and its class."""
    return [operation for block in _own_blocks() for operation in _COMMITTED.get(block, [])]


def _own_blocks() -> list[object]:
    blocks = next(filter(None, map(test_blocks, db.connections.all())), None)
    if not blocks:
        raise Error("no TestCase is running")
    return blocks


def _check(operation: Operation, earlier: list[Operation]) -> None:
    """Refuses what every cluster would."""
    for field in ("get", "put", "delete", "value", "publish"):
        if not isinstance(operation.get(field, ""), str):
            raise Refused(f"{field} must be a string", 400)
    if "publish" not in operation:
        return
    if operation["to"] not in get_args(Destination):
        raise Refused("to must be topic, stream or list", 400)
    messages = [it["message"] for it in (*earlier, operation) if "publish" in it]
    bodies = [it if isinstance(it, str) else json.dumps(it, ensure_ascii=False, separators=(",", ":")) for it in messages]
    if len(bodies) > _MESSAGES_MAX or sum(len(body.encode()) for body in bodies) > _MESSAGE_BYTES_MAX:
        raise Aborted(f"a transaction publishes at most {_MESSAGES_MAX} messages and {_MESSAGE_BYTES_MAX >> 10} KiB")


class TestCaseTransaction(Transaction):
    def __init__(self, client: Client, timeout: float, alias: str, own: OwnId | None) -> None:
        super().__init__(client, timeout, own=own)
        self._alias = alias
        self._attempt = self.id
        self._writes: list[Operation] = []

    def on_commit(self, hook: Callable[[], object]) -> None:
        local.on_commit(hook, using=self._alias)

    def guard(self, lock: Lock) -> None:
        """Nothing commits in the cluster, so it only looks whether the lock is held now."""
        if self._send([{"get": lock.key, "keyspace": lock.keyspace}])[0].get("value") is None:
            raise self._fail(GuardFailed(f"the lock {lock.name} is no longer held"))

    def _begin(self) -> dict[str, Any]:
        for ids in (_IDS.get(block, {}) for block in _own_blocks()):
            if self._own and self._own.id in ids:
                fingerprint, result = ids[self._own.id]
                if fingerprint and self._own.fingerprint not in (None, fingerprint):
                    raise Refused(f"the id {self._own.id} belongs to a different request", 422, {"error": "id_reused"})
                raise AlreadyCommitted(f"{self._own.id} has committed already", self._own.id, result)
        return {"id": f"test-{uuid.uuid4().hex}"}

    def _heartbeat(self) -> AbstractContextManager[None]:
        return nullcontext()

    def _step(self, step: str, body: Mapping[str, Any], answer_within: float) -> dict[str, Any]:
        if step != "operations":
            raise Error("inside a TestCase, only Django's databases can take part; use TransactionTestCase")
        try:
            return {"results": [self._execute(operation) for operation in body["operations"]]}
        except Error as error:
            self._failure = error
            raise

    def _execute(self, operation: Operation) -> dict[str, Any]:
        _check(operation, self._writes)
        if "get" in operation:
            written = last_write([*committed(), *self._writes], operation["keyspace"], operation["get"])
            return written or dict(self._client.post("transactions", {"operations": [operation]}, repeatable=True)["results"][0])
        number = sum("publish" in write for write in self._writes)
        self._writes.append(operation)
        return {"message_id": self._message_id(operation, number)} if "publish" in operation else {}

    def _commit(self) -> None:
        _COMMITTED.setdefault(_own_blocks()[-1], []).extend(self._writes)
        if self._own:
            _IDS.setdefault(_own_blocks()[-1], {})[self._own.id] = (self._own.fingerprint, self._result)
        self.finished = self._has_committed = True

    def _abort(self) -> None:
        """There is nothing to tell the cluster."""
