"""Refuses a transaction that a FastAPI dependency would hold open until after the response.

That must be known when the block begins: at its end, the client has its answer already.
"""

import sys
from types import FrameType

from ._errors import Error
from ._generators import GENERATOR, module_of, package_of, yields_in_block


def refuse_block_around_response() -> None:
    frame: FrameType | None = sys._getframe()
    generators: list[tuple[FrameType, FrameType]] = []
    callee = sys._getframe()
    while frame is not None:
        if package_of(frame) not in ("althing", "contextlib"):
            if not frame.f_code.co_flags & GENERATOR:
                break
            generators.append((frame, callee))
        callee, frame = frame, frame.f_back
    if frame is None or not generators or not _runs_dependency_past_response(frame):
        return
    if all(yields_in_block(generator, callee) for generator, callee in generators):
        raise Error("a transaction around a FastAPI dependency's yield would commit after the response; use althing.fastapi.idempotent")


def _runs_dependency_past_response(frame: FrameType) -> bool:
    if module_of(frame) == "fastapi.dependencies.utils":
        # With this scope, a dependency ends before the response.
        return getattr(frame.f_locals.get("dependant"), "scope", None) != "function"
    # A synchronous dependency runs on a worker thread.
    return module_of(frame).startswith("anyio.")
