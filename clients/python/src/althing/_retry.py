"""The two safe ways to repeat a transaction: after it has aborted, or under the same id."""

import random
import time
from collections.abc import Callable, Mapping
from typing import TypeVar

from ._client import Answer, Client, default_client
from ._errors import Aborted, OutcomeUnknown, Refused, Unavailable
from ._transaction import Transaction, ending_of, transaction

BACKOFF_SECONDS_MIN = 0.01
BACKOFF_SECONDS_MAX = 1.0
# The statuses of a request that can never run. Any other refusal may follow a try that went through.
INADMISSIBLE = (400, 403, 404, 413, 422)

T = TypeVar("T")


class Retries:
    def __init__(self, client: Client | None) -> None:
        # The latest attempt.
        self.tx: Transaction | None = None
        self._give_up = time.monotonic() + (client or default_client()).retry_for
        self._backoff = BACKOFF_SECONDS_MIN

    def pause_after(self, error: Aborted) -> float:
        """Returns the seconds until the next attempt, or raises the error. After the commit, it comes from a hook."""
        if not error.retryable or (self.tx and self.tx._has_committed) or time.monotonic() >= self._give_up:
            raise error
        pause = random.uniform(0, self._backoff)
        self._backoff = min(2 * self._backoff, BACKOFF_SECONDS_MAX)
        return pause


def transact(work: Callable[[Transaction], T], *, timeout: float = 30.0, client: Client | None = None, id: str | None = None) -> T:
    """Runs `work` in a separate transaction, and again after each retryable abort, for the client's `retry_for`.

    So `work` must have no other effects. It is never repeated after OutcomeUnknown; with an `id`, the caller may do that.
    """
    retries = Retries(client)
    while True:
        try:
            with transaction(timeout=timeout, client=client, nested="separate", id=id) as tx:
                retries.tx = tx
                return work(tx)
        except Aborted as error:
            time.sleep(retries.pause_after(error))


def submit(id: str, request: Mapping[str, object], *, client: Client | None = None) -> Answer:
    """Runs a one-shot transaction at most once under the caller's own id. The JSON is that of POST /althing/v1/transactions.

    After OutcomeUnknown, submit it again with the same id, which returns the first outcome. After Aborted, use a new id.
    """
    try:
        return (client or default_client()).post("transactions", {**request, "id": id}, repeatable=True)
    except (Refused, Unavailable) as error:
        if isinstance(error, Refused):
            if error.status in INADMISSIBLE:
                raise
            if ending := ending_of(error):
                raise ending from None
        raise OutcomeUnknown(f"transaction {id} may or may not have committed: {error}", id) from None
