"""Follows the savepoints of a transaction's branches, so that what is done inside one can be undone with it.

A rollback drops the keys, messages and hooks that came after its savepoint, but only its own database's rows. If another database has
written in that time, its rows may belong to a dropped message. The transaction then aborts, unless that database rolls them back too.
"""

import itertools
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from ._errors import Aborted
from ._statements import statements_of
from ._writes import is_certain_write

Operation = dict[str, Any]
Hook = Callable[[], object]

_STATEMENT = re.compile(
    r"""(?:(?P<set>SAVEPOINT)|(?:(?P<undo>ROLLBACK)(?:\s+(?:WORK|TRANSACTION))?\s+TO|RELEASE)(?:\s+SAVEPOINT\b)?)\b
    \s*(?:(?P<quote>["`])(?P<quoted>.+)(?P=quote)|(?P<name>[\w$]+))""",
    re.IGNORECASE | re.VERBOSE | re.DOTALL,
)


class Followed(Protocol):
    """A branch."""

    resource: str
    is_postgres: bool

    def count_writes(self) -> int | None:
        """As in `_writes`."""

    def unflushed(self) -> list[object]:
        """The objects whose changes its ORM has not sent yet."""


class _Savepoint(NamedTuple):
    name: str
    # Orders savepoints and writes across the branches.
    tick: int
    # How many were held when it was set.
    operations: int
    hooks: int
    # Those of the other branches at that time, by their ids.
    unflushed: dict[int, object]


@dataclass
class _Write:
    """A statement that may have written while another branch had a savepoint."""

    tick: int
    # The branch's count before the statement, until a second count has shown a write. None for a known write.
    count: int | None = None
    # The resource whose rollback has dropped the operations around it.
    parted_by: str | None = None


class Savepoints:
    """Holds hooks, and the operations that have not been sent. A rollback in any branch drops those that came after its savepoint."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.hooks: list[Hook] = []
        self.has_sent_writes = False
        # Why a statement has made the transaction unable to commit, even if the application has caught this.
        self.failure: Aborted | None = None
        self._open: dict[Followed, list[_Savepoint]] = {}
        self._ticks = itertools.count()
        # Oldest first. Only the last of a branch can have a count.
        self._writes: dict[Followed, list[_Write]] = {}

    def add(self, branch: Followed) -> None:
        self._writes[branch] = []
        self._open[branch] = []

    def is_any_open(self) -> bool:
        return any(self._open.values())

    def announce(self, branch: Followed, text: object) -> None:
        """Call it before each statement. It asks the database only about a statement inside another branch's savepoint."""
        count = self._resolve(branch) if self._is_in_question(branch) else None
        if not self._is_in_foreign_savepoint(branch):
            return
        statements = statements_of(text, branch.is_postgres)
        if statements and all(map(_STATEMENT.fullmatch, statements)):
            return
        if any(map(is_certain_write, statements)):
            count = None
        elif count is None:
            count = _count(branch)
        self._writes[branch].append(_Write(next(self._ticks), count))

    def observe(self, branch: Followed, text: object) -> None:
        """Call it after each statement that has succeeded."""
        for statement in statements_of(text, branch.is_postgres):
            if match := _STATEMENT.fullmatch(statement):
                self._apply(branch, match)

    def check_rollbacks(self) -> None:
        """Call it before the branches prepare."""
        for branch, writes in self._writes.items():
            if writes and writes[-1].parted_by and writes[-1].count is not None:
                self._resolve(branch)
            if parted_by := next((write.parted_by for write in writes if write.parted_by), None):
                self.failure = self.failure or Aborted(
                    f"a rollback to a savepoint in {parted_by} has dropped keys, messages or hooks, but not what {branch.resource} "
                    "has written since that savepoint; set a savepoint in both"
                )
        # No rollback can follow, so the statements that prepare need no count.
        for branch in self._open:
            self._open[branch], self._writes[branch] = [], []

    def _is_in_foreign_savepoint(self, branch: Followed) -> bool:
        return any(stack for other, stack in self._open.items() if other is not branch)

    def _is_in_question(self, branch: Followed) -> bool:
        writes = self._writes[branch]
        return bool(writes) and writes[-1].count is not None

    def _resolve(self, branch: Followed) -> int | None:
        """Finds out whether the branch's last statement has written, and returns its count."""
        write, count = self._writes[branch][-1], _count(branch)
        if count == write.count:
            self._writes[branch].pop()
        write.count = None
        return count

    def _apply(self, branch: Followed, match: re.Match[str]) -> None:
        # Only PostgreSQL keeps the case of a quoted name.
        name = match["quoted"] if match["quoted"] and branch.is_postgres else (match["quoted"] or match["name"]).lower()
        stack = self._open[branch]
        if match["set"]:
            unflushed = {id(it): it for other in self._open if other is not branch for it in other.unflushed()}
            stack.append(_Savepoint(name, next(self._ticks), len(self.operations), len(self.hooks), unflushed))
        elif places := [place for place, savepoint in enumerate(stack) if savepoint.name == name]:
            savepoint = stack[places[-1]]
            del stack[places[-1] :]
            if match["undo"]:
                stack.append(savepoint)
                self._undo(branch, savepoint)
        elif match["undo"] and (self.has_sent_writes or self.operations or self.hooks):
            self.failure = Aborted(f"cannot undo keys, messages and hooks: the savepoint {name} was not set through this package")

    def _undo(self, branch: Followed, savepoint: _Savepoint) -> None:
        self._writes[branch] = [write for write in self._writes[branch] if write.tick < savepoint.tick]
        operations, hooks = savepoint.operations, savepoint.hooks
        if len(self.operations) > operations or len(self.hooks) > hooks:
            self._mark_parted(branch, savepoint)
        del self.operations[operations:]
        del self.hooks[hooks:]
        # Another branch may have set a savepoint among them.
        for stack in self._open.values():
            stack[:] = [it._replace(operations=min(it.operations, operations), hooks=min(it.hooks, hooks)) for it in stack]

    def _mark_parted(self, branch: Followed, savepoint: _Savepoint) -> None:
        for other, writes in self._writes.items():
            if other is branch:
                continue
            if any(id(it) not in savepoint.unflushed for it in other.unflushed()):
                writes.append(_Write(next(self._ticks)))
            for write in writes:
                if write.tick > savepoint.tick:
                    write.parted_by = branch.resource


def _count(branch: Followed) -> int | None:
    """A database that does not answer may have written. The application's own statement reports what is wrong with it."""
    with suppress(Exception):
        return branch.count_writes()
    return None
