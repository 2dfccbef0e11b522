"""The safe ways to repeat a transaction: after it has aborted, or under the same id."""

import random
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any, TypeVar

from ._blocks import completed, refuse_deferred
from ._client import Answer, Client, ResultLost, default_client
from ._errors import Aborted, AlreadyCommitted, OutcomeUnknown, Refused, Unavailable
from ._nesting import open_block, refuse_inside_block, refuse_inside_django_atomic
from ._sql_errors import is_serialization_failure
from ._transaction import OwnId, Transaction, ending_of, running, transaction

BACKOFF_SECONDS_MIN = 0.01
BACKOFF_SECONDS_MAX = 1.0
# The statuses of a request that can never run. Any other refusal may follow a try that went through.
INADMISSIBLE = (400, 403, 404, 413, 422)

T = TypeVar("T")


class Retries:
    def __init__(self, client: Client | None) -> None:
        self._give_up = time.monotonic() + (client or default_client()).retry_for
        self._backoff = BACKOFF_SECONDS_MIN
        self._handled = sys.exception()

    def pause_after(self, error: Exception) -> float:
        """Returns the seconds until the next attempt, or raises the error."""
        is_retryable = (isinstance(error, Aborted) and error.retryable) or is_serialization_failure(error, self._handled)
        if not is_retryable or time.monotonic() >= self._give_up:
            raise error
        pause = random.uniform(0, self._backoff)
        self._backoff = min(2 * self._backoff, BACKOFF_SECONDS_MAX)
        return pause


def transact(work: Callable[[Transaction], T], *, timeout: float = 30.0, client: Client | None = None, id: str | None = None) -> T:
    """Runs `work` in a transaction, and again after each retryable abort or serialization failure, for `retry_for`.

    So `work` must have no other effects. It is never repeated after OutcomeUnknown; with an `id`, the caller may do that.
    Inside another block, it is part of that transaction, and runs once: only the whole can be repeated.
    """
    refuse_deferred(work)
    if open_block():
        with transaction(client=client, id=id) as tx:
            return completed(work(tx))
    return repeat(lambda: transaction(timeout=timeout, client=client, id=id), work, client)


def once(
    id: str,
    work: Callable[[Transaction], object],
    *,
    fingerprint: str | bytes | None = None,
    timeout: float = 30.0,
    client: Client | None = None,
) -> Any:
    """As `transact` with an `id`. It also stores what `work` returns, as JSON, and returns that to this call and to each repetition.

    `fingerprint` describes the work. A call that has the same id and another fingerprint is Refused.
    Raises AlreadyCommitted if the id has committed, but the cluster does not have its result.
    """
    refuse_deferred(work)
    refuse_inside_block("once")
    refuse_inside_django_atomic()
    own, cluster = OwnId(id, fingerprint), client or default_client()
    try:
        return repeat(lambda: running(Transaction(cluster, timeout, own=own)), lambda tx: tx._keep_result(completed(work(tx))), cluster)
    except AlreadyCommitted as error:
        return stored_result(error, id)


def repeat(begin: Callable[[], AbstractContextManager[Transaction]], work: Callable[[Transaction], T], client: Client | None) -> T:
    retries = Retries(client)
    while True:
        try:
            with begin() as tx:
                return completed(work(tx))
        except Exception as error:  # noqa: BLE001
            time.sleep(retries.pause_after(error))


def stored_result(error: AlreadyCommitted, id: str) -> Any:
    """An error for another id comes from a separate transaction inside the work."""
    if error.id != id or error._result is None:
        raise error
    return error._result["value"]


def submit(id: str, request: Mapping[str, object], *, client: Client | None = None) -> Answer:
    """Runs a one-shot transaction at most once under the caller's own id. The JSON is that of POST /althing/v1/transactions.

    After OutcomeUnknown, submit it again with the same id, which returns the first outcome. After Aborted, use a new id.
    Raises AlreadyCommitted if the id has committed, but the cluster has lost that outcome's results.
    """
    refuse_inside_block("submit")
    refuse_inside_django_atomic()
    try:
        return (client or default_client()).post("transactions", {**request, "id": id}, repeatable=True)
    except ResultLost:
        raise AlreadyCommitted(f"transaction {id} has committed, but its results are lost", id) from None
    except (Refused, Unavailable) as error:
        if isinstance(error, Refused):
            if error.status in INADMISSIBLE:
                raise
            if ending := ending_of(error, id):
                raise ending from None
        raise OutcomeUnknown(f"transaction {id} may or may not have committed: {error}", id) from None
