"""Althing's distributed transactions for SQLAlchemy, its outbox, and its locks.

See also `althing.aio`, `althing.django` and `althing.fastapi`.
"""

from . import _alembic
from ._client import Client
from ._errors import (
    Aborted,
    AlreadyCommitted,
    Error,
    GuardFailed,
    HeuristicDamage,
    HookFailed,
    LockLost,
    LockNotGranted,
    OutcomeForgotten,
    OutcomeUnknown,
    Refused,
    Unavailable,
    Unconfirmed,
)
from ._join import join
from ._lock import Lock, lock
from ._nesting import outside
from ._outcome import Outcome, outcome
from ._retry import once, submit, transact
from ._tls import TlsFiles
from ._transaction import Transaction, transaction

__all__ = [
    "Aborted",
    "AlreadyCommitted",
    "Client",
    "Error",
    "GuardFailed",
    "HeuristicDamage",
    "HookFailed",
    "Lock",
    "LockLost",
    "LockNotGranted",
    "Outcome",
    "OutcomeForgotten",
    "OutcomeUnknown",
    "Refused",
    "TlsFiles",
    "Transaction",
    "Unavailable",
    "Unconfirmed",
    "join",
    "lock",
    "once",
    "outcome",
    "outside",
    "submit",
    "transact",
    "transaction",
]

_alembic.setup_without_plugins()
