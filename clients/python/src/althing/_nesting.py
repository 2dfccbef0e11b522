"""Finds the transaction whose block a new one is opened in."""

import os
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Literal, TypeVar, get_args

from ._errors import Error, NestedTransactionWarning

Nested = Literal["join", "separate"]

T = TypeVar("T")


@dataclass
class _Block:
    # None once it has ended. A task that was started in the block keeps its context for longer.
    transaction: object | None
    process: int
    outer: "_Block | None"


_INNERMOST: ContextVar[_Block | None] = ContextVar("althing", default=None)


@contextmanager
def block_of(transaction: object) -> Iterator[None]:
    """The variable is not reset, because some frameworks leave a block in another context than they entered it in."""
    block = _Block(transaction, os.getpid(), _open_block())
    _INNERMOST.set(block)
    try:
        yield
    finally:
        block.transaction = None


def to_join(nested: Nested | None, kind: type[T]) -> T | None:
    """The transaction that a new block becomes part of, if any."""
    if nested not in (None, *get_args(Nested)):
        raise ValueError('nested must be "join" or "separate"')
    block = _open_block()
    if block is None or nested == "separate":
        return None
    if nested is None:
        message = 'this transaction commits even if the one around it aborts; choose nested="join" or nested="separate"'
        warnings.warn(message, NestedTransactionWarning, stacklevel=_application_level())
        return None
    if not isinstance(block.transaction, kind):
        raise Error("a block of althing.aio and a synchronous one cannot join each other")
    return block.transaction


def _open_block() -> _Block | None:
    block = _INNERMOST.get()
    while block and (block.transaction is None or block.process != os.getpid()):
        block = block.outer
    return block


def _application_level() -> int:
    """Python warns once for each line, so a warning must name the application's."""
    level = 1
    while sys._getframe(level).f_globals.get("__name__", "").partition(".")[0] in ("althing", "contextlib"):
        level += 1
    return level
