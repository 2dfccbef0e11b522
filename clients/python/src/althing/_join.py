"""One service's part of a transaction that another service has begun."""

import re
import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from ._client import ANSWER_SECONDS, Client, default_client
from ._errors import Error
from ._transaction import Transaction, running

# Limits the wait for one step. The cluster enforces the transaction's real time-out.
STEP_SECONDS = 30.0


class Part(Transaction):
    def __init__(self, client: Client, token: str) -> None:
        if not re.fullmatch(r"tx\.[0-9A-Za-z.]+:[0-9A-Za-z]+", token):
            raise ValueError("the token does not come from share()")
        self.id, secret = token.split(":")
        super().__init__(client, STEP_SECONDS)
        self._is_shared = True
        self._part = f"?part={secret}&joiner={uuid.uuid4().hex}"

    def on_commit(self, hook: Callable[[], object]) -> None:
        raise Error("a service that has joined a transaction does not learn of its commit; publish a message instead")

    def _begin(self) -> dict[str, Any]:
        return {"id": self.id}

    def _commit(self) -> None:
        """Only the service that began the transaction commits."""
        try:
            self._step("finish", {}, ANSWER_SECONDS)
        except BaseException:
            self._abort()
            raise

    def _run_branch_hooks(self) -> None:
        """The transaction may still abort."""


def join(token: str, *, client: Client | None = None) -> AbstractContextManager[Transaction]:
    """Takes part in a transaction that another service has shared, with this client's own rights.

    The end of the block prepares its work, which takes effect when that service commits. An exception aborts the whole transaction.
    No commit hook runs, not even SQLAlchemy's or Django's.
    """
    return running(Part(client or default_client(), token))
