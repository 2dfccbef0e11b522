"""Finds the transaction whose block a new one is opened in.

A task keeps the context that it was started in, and so does a thread that was given a copy. Such work may outlive the block. It is
then on its own if the transaction has committed. Otherwise it must commit nothing, because a repetition would do that work again.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar, Token
from dataclasses import dataclass
from types import FrameType
from typing import TYPE_CHECKING, Literal, TypeVar, get_args

from ._errors import Error
from ._generators import is_on_stack, yielding_generator

if TYPE_CHECKING:
    from ._transaction import Transaction

Nested = Literal["join", "require", "separate"]

T = TypeVar("T")

SEPARATE_ADVICE = "to commit it alone, run it in a block of althing.outside()"


@dataclass
class _Block:
    # None once it has ended.
    transaction: object | None
    # The same, or the synchronous transaction behind one of `althing.aio`.
    core: Transaction
    process: int
    thread: int
    outer: _Block | None
    # The generator that yields inside this block. Its consumer shares its context.
    generator: FrameType | None
    # It has ended, and could not be removed from the context that opened it. That context cannot be told from its copies.
    is_stale: bool = False


_INNERMOST: ContextVar[_Block | None] = ContextVar("althing", default=None)
_IS_OUTSIDE = ContextVar("althing.outside", default=False)


@contextmanager
def block_of(transaction: object, core: Transaction) -> Iterator[None]:
    block = _Block(transaction, core, os.getpid(), threading.get_ident(), enclosing_block(), yielding_generator())
    token = _INNERMOST.set(block)
    try:
        yield
    finally:
        block.transaction = block.generator = None
        block.is_stale = not _remove(block, token)


def _remove(block: _Block, token: Token[_Block | None]) -> bool:
    # A generator may be closed inside a later block.
    if _INNERMOST.get() is not block:
        return False
    try:
        _INNERMOST.reset(token)
    except ValueError:
        # Some frameworks leave a block in another context than they entered it in.
        return False
    return True


@contextmanager
def outside() -> Iterator[None]:
    """Hides the open transactions, for writes that are meant to commit on their own. A connection that is in a branch stays in it.

    A task that is started here is independent of those transactions for all its life.
    """
    innermost, is_outside = _INNERMOST.set(None), _IS_OUTSIDE.set(True)
    try:
        yield
    finally:
        _INNERMOST.reset(innermost)
        _IS_OUTSIDE.reset(is_outside)


def to_join(nested: Nested, kind: type[T]) -> T | None:
    """The transaction that a new block becomes part of, if any."""
    if nested not in get_args(Nested):
        raise ValueError('nested must be "join", "require" or "separate"')
    if nested == "separate":
        return None
    block = open_block()
    if block is None and nested == "require":
        raise Error('nested="require" needs a transaction around it, and none is open in this thread or task')
    if block is None:
        return None
    if not isinstance(block.transaction, kind):
        raise Error(f"a block of althing.aio and a synchronous one cannot join each other; {SEPARATE_ADVICE}")
    return block.transaction


def refuse_inside_block(what: str) -> None:
    """For work with an id of its own, which cannot be a part of another transaction."""
    if open_block():
        raise Error(f"{what} cannot join the transaction around it; {SEPARATE_ADVICE}")


def refuse_inside_django_atomic() -> None:
    """For a new transaction, which would stay committed if Django rolled back. The blocks of a TestCase do not count."""
    if "django.db" not in sys.modules or _IS_OUTSIDE.get():
        return
    from django import db
    from django.conf import settings

    for connection in db.connections.all(initialized_only=True) if settings.configured else []:
        if not all(block._from_testcase for block in connection.atomic_blocks):
            raise Error(
                f"the database {connection.alias} is in a transaction already, whose rollback would not undo this one; use "
                "althing.django.atomic in place of Django's atomic (with ATOMIC_REQUESTS, mark the view non_atomic_requests), or, "
                f"{SEPARATE_ADVICE}"
            )


def open_block() -> _Block | None:
    """The block that new work is a part of. It raises if the work can neither join that block nor commit alone."""
    # On the block's own thread, waiting would stop the event loop that is to finish the commit.
    while (block := undecided_block()) and block.thread != threading.get_ident():
        block.core._decided.wait()
    block = enclosing_block()
    if block and block.transaction is None:
        raise outlived(block)
    if block and block.generator and not is_on_stack(block.generator):
        raise Error(
            f"the generator {block.generator.f_code.co_qualname} yields inside a transaction, which aborts if its consumer stops "
            f"early, so only that generator can join it; end its block before the yield, or, {SEPARATE_ADVICE}"
        )
    return block


def undecided_block() -> _Block | None:
    """The enclosing block, if it has ended and its transaction is being committed."""
    block = enclosing_block()
    return block if block and block.transaction is None and not block.core._decided.is_set() else None


def enclosing_block() -> _Block | None:
    """The innermost block that is open, or that this work has outlived and that is not known to have committed."""
    block = _INNERMOST.get()
    while block and (block.is_stale or block.core._has_committed or block.process != os.getpid()):
        block = block.outer
    return block


def outlived(block: _Block) -> Error:
    return Error(
        f"this task or thread was started in the block of transaction {block.core.id}, which has ended and is not known to have "
        f"committed; wait for the work inside that block, or, {SEPARATE_ADVICE}"
    )
