"""Finds the transaction whose block a new one is opened in."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeVar, get_args

from ._errors import Error

if TYPE_CHECKING:
    from ._transaction import Transaction

Nested = Literal["join", "require", "separate"]

T = TypeVar("T")

SEPARATE_ADVICE = "to commit it alone, run it in a block of althing.outside()"


@dataclass
class _Block:
    # None once it has ended. A task that was started in the block keeps its context for longer.
    transaction: object | None
    # The same, or the synchronous transaction behind one of `althing.aio`.
    core: Transaction
    process: int
    outer: _Block | None


_INNERMOST: ContextVar[_Block | None] = ContextVar("althing", default=None)


@contextmanager
def block_of(transaction: object, core: Transaction) -> Iterator[None]:
    """The variable is not reset, because some frameworks leave a block in another context than they entered it in."""
    block = _Block(transaction, core, os.getpid(), open_block())
    _INNERMOST.set(block)
    try:
        yield
    finally:
        block.transaction = None


@contextmanager
def outside() -> Iterator[None]:
    """Hides the open transactions, for writes that are meant to commit on their own. A connection that is in a branch stays in it."""
    token = _INNERMOST.set(None)
    try:
        yield
    finally:
        _INNERMOST.reset(token)


def to_join(nested: Nested, kind: type[T]) -> T | None:
    """The transaction that a new block becomes part of, if any."""
    if nested not in get_args(Nested):
        raise ValueError('nested must be "join", "require" or "separate"')
    block = open_block()
    if block is None and nested == "require":
        raise Error('nested="require" needs a transaction around it, and none is open in this thread or task')
    if block is None or nested == "separate":
        return None
    if not isinstance(block.transaction, kind):
        raise Error(f"a block of althing.aio and a synchronous one cannot join each other; {SEPARATE_ADVICE}")
    return block.transaction


def refuse_inside_block(what: str) -> None:
    """For work with an id of its own, which cannot be a part of another transaction."""
    if open_block():
        raise Error(f"{what} cannot join the transaction around it; {SEPARATE_ADVICE}")


def open_block() -> _Block | None:
    block = _INNERMOST.get()
    while block and (block.transaction is None or block.process != os.getpid()):
        block = block.outer
    return block
