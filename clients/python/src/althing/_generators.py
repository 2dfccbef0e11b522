"""Finds the generator that yields while a block is open. The code that runs in between is not inside that block."""

import ast
import functools
import inspect
import sys
from types import CodeType, FrameType

GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR

_ENTERS = ("__enter__", "__aenter__")
# ExitStack's methods. A block that they enter may stay open anywhere.
_ENTERS_LATER_EXIT = ("enter_context", "enter_async_context")
# They run a fixture's generator as a context manager around a test.
_TEST_RUNNERS = ("_pytest", "pytest_asyncio")


def yielding_generator() -> FrameType | None:
    """Call it when a block begins. A generator behind a context manager passes the question on to the user of that manager."""
    callee = sys._getframe()
    while frame := callee.f_back:
        if package_of(frame) not in ("althing", "contextlib") and frame.f_code.co_name not in _ENTERS:
            if not frame.f_code.co_flags & GENERATOR or not yields_in_block(frame, callee):
                return None
            driver = frame.f_back
            if driver is None or (driver.f_code.co_name not in _ENTERS and package_of(driver) not in _TEST_RUNNERS):
                return frame
        callee = frame
    return None


def is_on_stack(wanted: FrameType) -> bool:
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame is not wanted:
        frame = frame.f_back
    return frame is wanted


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def package_of(frame: FrameType) -> str:
    return module_of(frame).partition(".")[0]


def yields_in_block(generator: FrameType, callee: FrameType) -> bool:
    if callee.f_code.co_name in _ENTERS_LATER_EXIT:
        return True
    if callee.f_code.co_name not in _ENTERS:
        # A call such as `transact` has ended by the time that it returns.
        return False
    lines = _blocks_without_yield(generator.f_code, generator.f_code.co_filename)
    return generator.f_lineno not in lines


@functools.cache
def _blocks_without_yield(code: CodeType, _file: str) -> frozenset[int]:
    """The lines that open a `with` block which has no `yield`. Without the source, no line is known to. Equal code may be in two files."""
    try:
        tree = ast.parse("".join(inspect.findsource(code)[0]))
    except (OSError, SyntaxError):
        return frozenset()
    lines: set[int] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.With | ast.AsyncWith) and not any(isinstance(it, ast.Yield | ast.YieldFrom) for it in ast.walk(node)):
            lines.update(range(node.lineno, max(node.body[0].lineno, node.lineno + 1)))
    return frozenset(lines)
