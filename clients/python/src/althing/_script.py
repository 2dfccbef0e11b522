"""The SQL that the coordinator supplies for a branch."""

from typing import Any


def begin_statements(script: dict[str, Any]) -> list[str]:
    """PostgreSQL's drivers send their own BEGIN."""
    return [statement for statement in script["begin"] if statement != "BEGIN"]


def prepare_statements(script: dict[str, Any], *, joined: bool) -> list[str]:
    """`joined` makes them one round trip, for a driver that can send several statements at once."""
    statements = [*script.get("check", []), *script["prepare"]]
    return ["; ".join(statements)] if joined else statements
