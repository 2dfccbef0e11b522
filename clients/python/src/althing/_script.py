"""The SQL that the coordinator supplies for a branch."""

from collections.abc import Mapping
from typing import Any

# Those of one statement, in the style of its driver.
Parameters = tuple[Any, ...] | Mapping[str, Any]


def begin_statements(script: dict[str, Any], *, joined: bool) -> list[str]:
    """PostgreSQL's drivers send their own BEGIN."""
    statements = [statement for statement in script["begin"] if statement != "BEGIN"]
    return ["; ".join(statements)] if joined and statements else statements


def prepare_statements(script: dict[str, Any], *, joined: bool) -> list[str]:
    """`joined` makes them one round trip, for a driver that can send several statements at once."""
    statements = [*script.get("check", []), *script["prepare"]]
    return ["; ".join(statements)] if joined else statements


def with_prepare(statement: str, script: dict[str, Any]) -> str:
    """One query that runs a statement and prepares its branch. The line break ends a comment."""
    return f"{statement}\n; {prepare_statements(script, joined=True)[0]}"
