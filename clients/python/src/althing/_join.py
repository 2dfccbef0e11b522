"""One service's part of a transaction that another service has begun."""

import re
import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from ._client import Client, default_client
from ._errors import Aborted, Error, OutcomeUnknown, Refused, Unavailable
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
        """Gives this part's vote. Once that may have arrived, the service that began the transaction can commit."""
        try:
            self._client.post(f"transactions/{self.id}/finish{self._part}", {}, repeatable=True)
        except (Refused, Unavailable) as error:
            ending = self._ending(error) if isinstance(error, Refused) else None
            raise ending or self._withdraw(error) from error
        except BaseException:
            self._abort()
            raise

    def _withdraw(self, cause: Error) -> Error:
        """Returns an abort only if the cluster confirms it."""
        try:
            self._post_abort()
        except (Refused, Unavailable) as error:
            ending = self._ending(error) if isinstance(error, Refused) else None
            return ending or OutcomeUnknown(f"this part of transaction {self.id} may or may not commit: {cause}", self.id)
        return Aborted(f"transaction {self.id} aborted: the cluster did not confirm one of its steps", "unavailable")

    def _run_branch_hooks(self) -> None:
        """The transaction may still abort."""


def join(token: str, *, client: Client | None = None) -> AbstractContextManager[Transaction]:
    """Takes part in a transaction that another service has shared, with this client's own rights.

    The end of the block prepares its work, which takes effect when that service commits. An exception aborts the whole transaction.
    After OutcomeUnknown the work may still take effect, so the calling service must not do it in another way and commit.
    No commit hook runs, not even SQLAlchemy's or Django's. For Django's databases, use `althing.django.join`.
    """
    return running(Part(client or default_client(), token))
