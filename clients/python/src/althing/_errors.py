"""The package's exceptions."""

from typing import Any


class Error(Exception):
    """The base of all of them."""


class Unavailable(Error):
    """No member answered in time."""


class Unconfirmed(Unavailable):
    """A request of `Client.post` may have arrived, and got no answer. Making it again may apply it twice."""


class Refused(Error):
    """The cluster refused a request. `answer` is the JSON of its response."""

    def __init__(self, message: str, status: int = 0, answer: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.answer = answer or {}


class Aborted(Error):
    """Nothing of the transaction takes effect."""

    def __init__(self, message: str, kind: str = "rejected") -> None:
        super().__init__(message)
        self.kind = kind

    @property
    def retryable(self) -> bool:
        """Whether the same work may succeed in a new transaction."""
        return self.kind in ("conflict", "timeout", "unavailable")


class OutcomeUnknown(Error):
    """The cluster has not told whether the work commits. All of it takes effect or none; `althing.outcome(error.id)` tells which."""

    def __init__(self, message: str, id: str = "") -> None:
        super().__init__(message)
        self.id = id


class OutcomeForgotten(OutcomeUnknown):
    """The transaction is so old that the cluster no longer knows how it ended. It may have committed, and asking again does not help."""


class AlreadyCommitted(Error):
    """A transaction with this `id` has committed before. Nothing of the new one takes effect."""

    def __init__(self, message: str = "", id: str = "", result: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.id = id
        # What `Transaction._keep_result` has stored, if the cluster has it.
        self._result = result


class HookFailed(Error):
    """The transaction has committed. A hook then raised this error's cause, which could be taken for the transaction's own failure."""


class HeuristicDamage(Error):
    """A database did not follow the decision. An operator has to repair the data."""


class LockNotGranted(Error):
    """`reason` is "timed_out", "busy" for a token that another holds, "conflict" for other permits or a full queue, or "removed"."""

    def __init__(self, message: str = "", reason: str = "timed_out") -> None:
        super().__init__(message)
        self.reason = reason


class LockLost(Error):
    """The lock was broken or could not be renewed, so another may hold it."""


class GuardFailed(LockLost):
    """A transaction's guard found its lock lost. Nothing of that transaction takes effect."""
