"""Refuses a transaction that a FastAPI dependency would hold open until after the response.

That must be known when the block begins: at its end, the client has its answer already.
"""

import ast
import functools
import inspect
import sys
from types import CodeType, FrameType

from ._errors import Error

_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
# ExitStack's methods. A block that they enter may stay open anywhere.
_ENTERS_LATER_EXIT = ("enter_context", "enter_async_context")


def refuse_block_around_response() -> None:
    frame: FrameType | None = sys._getframe()
    generators: list[tuple[FrameType, FrameType]] = []
    callee = sys._getframe()
    while frame is not None:
        if _module(frame).partition(".")[0] not in ("althing", "contextlib"):
            if not frame.f_code.co_flags & _GENERATOR:
                break
            generators.append((frame, callee))
        callee, frame = frame, frame.f_back
    if frame is None or not generators or not _runs_dependency_past_response(frame):
        return
    if all(_yields_in_block(generator, callee) for generator, callee in generators):
        raise Error("a transaction around a FastAPI dependency's yield would commit after the response; use althing.fastapi.idempotent")


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def _runs_dependency_past_response(frame: FrameType) -> bool:
    if _module(frame) == "fastapi.dependencies.utils":
        # With this scope, a dependency ends before the response.
        return getattr(frame.f_locals.get("dependant"), "scope", None) != "function"
    # A synchronous dependency runs on a worker thread.
    return _module(frame).startswith("anyio.")


def _yields_in_block(generator: FrameType, callee: FrameType) -> bool:
    if callee.f_code.co_name in _ENTERS_LATER_EXIT:
        return True
    if callee.f_code.co_name not in ("__enter__", "__aenter__"):
        # A call such as `transact` has ended by the time that it returns.
        return False
    lines = _blocks_without_yield(generator.f_code, generator.f_code.co_filename)
    return generator.f_lineno not in lines


@functools.cache
def _blocks_without_yield(code: CodeType, _file: str) -> frozenset[int]:
    """The lines that open a `with` block which has no `yield`. Without the source, no line is known to. Equal code may be in two files."""
    try:
        source, _ = inspect.findsource(code)
    except OSError:
        return frozenset()
    lines: set[int] = set()
    for node in ast.walk(ast.parse("".join(source))):
        if isinstance(node, ast.With | ast.AsyncWith) and not any(isinstance(it, ast.Yield | ast.YieldFrom) for it in ast.walk(node)):
            lines.update(range(node.lineno, max(node.body[0].lineno, node.lineno + 1)))
    return frozenset(lines)
