"""Althing's distributed transactions for SQLAlchemy, its outbox, and its locks. See also `althing.aio` and `althing.django`."""

from ._client import Client
from ._errors import (
    Aborted,
    AlreadyCommitted,
    Error,
    GuardFailed,
    HeuristicDamage,
    LockLost,
    LockNotGranted,
    NestedTransactionWarning,
    OutcomeUnknown,
    Refused,
    Unavailable,
    Unconfirmed,
)
from ._join import join
from ._lock import Lock, lock
from ._outcome import Outcome, outcome
from ._retry import submit, transact
from ._tls import TlsFiles
from ._transaction import Transaction, transaction

__all__ = [
    "Aborted",
    "AlreadyCommitted",
    "Client",
    "Error",
    "GuardFailed",
    "HeuristicDamage",
    "Lock",
    "LockLost",
    "LockNotGranted",
    "NestedTransactionWarning",
    "Outcome",
    "OutcomeUnknown",
    "Refused",
    "TlsFiles",
    "Transaction",
    "Unavailable",
    "Unconfirmed",
    "join",
    "lock",
    "outcome",
    "submit",
    "transact",
    "transaction",
]
