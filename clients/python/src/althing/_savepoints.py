"""Follows the savepoints of a transaction's branches, so that what is done inside one can be undone with it."""

import re
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from ._errors import Aborted

Operation = dict[str, Any]
Hook = Callable[[], object]

# White space or a comment.
_GAP = r"(?:\s|/\*.*?\*/|(?:--|\#)[^\n]*)"
_STATEMENT = re.compile(
    rf"""{_GAP}*+(?:(?P<set>SAVEPOINT)|(?:(?P<undo>ROLLBACK)(?:{_GAP}++(?:WORK|TRANSACTION))?{_GAP}++TO|RELEASE)
    (?:{_GAP}++SAVEPOINT)?){_GAP}++["`]?(?P<name>(?<=["`])[^"`]+|[\w$]+)""",
    re.IGNORECASE | re.VERBOSE | re.DOTALL,
)


class _Savepoint(NamedTuple):
    name: str
    # How many were held when it was set.
    operations: int
    hooks: int


class Savepoints:
    """Holds hooks, and the operations that have not been sent. A rollback in any branch drops those that came after its savepoint."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.hooks: list[Hook] = []
        self.has_sent_writes = False
        # Why a statement has made the transaction unable to commit, even if the application has caught this.
        self.failure: Aborted | None = None
        self._open: dict[Hashable, list[_Savepoint]] = {}

    def is_any_open(self) -> bool:
        return any(self._open.values())

    def observe(self, branch: Hashable, statement: object) -> None:
        """Call it after each statement that has succeeded."""
        match = _STATEMENT.match(statement) if isinstance(statement, str) else None
        if not match:
            return
        name, stack = match["name"].lower(), self._open.setdefault(branch, [])
        if match["set"]:
            stack.append(_Savepoint(name, len(self.operations), len(self.hooks)))
        elif places := [place for place, savepoint in enumerate(stack) if savepoint.name == name]:
            savepoint = stack[places[-1]]
            del stack[places[-1] :]
            if match["undo"]:
                stack.append(savepoint)
                self._undo(savepoint.operations, savepoint.hooks)
        elif match["undo"] and (self.has_sent_writes or self.operations or self.hooks):
            self.failure = Aborted(f"cannot undo keys, messages and hooks: the savepoint {name} was not set through this package")

    def _undo(self, operations: int, hooks: int) -> None:
        del self.operations[operations:]
        del self.hooks[hooks:]
        # Another branch may have set a savepoint among them.
        for stack in self._open.values():
            stack[:] = [_Savepoint(it.name, min(it.operations, operations), min(it.hooks, hooks)) for it in stack]
