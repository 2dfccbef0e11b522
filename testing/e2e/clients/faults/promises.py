# mypy: disallow-untyped-defs
"""What the manual promises an application under each fault."""

from books import Cell

ROLLING_RESTART = "Rolling restart"
# Each of the other faults hits every machine once.
FAULTS = 3
WORKERS = 4
COUNTERS = 3
# By default it avoids a failed server for a minute.
SLOW_TO_RESUME = "pymemcache"


def allowance(job: str, column: str) -> tuple[int, int]:
    """How much may be lost, and how much doubled. A fault can take the reply to one request of each connection."""
    if column == ROLLING_RESTART:
        return 0, 0
    return {"queue": (FAULTS * WORKERS, FAULTS), "counters": (0, FAULTS * COUNTERS)}.get(job, (0, 0))


def broken(client: str, job: str, column: str, cell: Cell) -> list[str]:
    lost, doubled = allowance(job, column)
    complaints = [
        (cell["lost"] > lost, f"{cell['lost']} lost"),
        (cell["doubled"] > doubled, f"{cell['doubled']} doubled"),
        (not cell["done"], "no work was done"),
        (not cell["has_resumed"] and client != SLOW_TO_RESUME, "it has not resumed"),
    ]
    return [f"{column}: {text}" for applies, text in complaints if applies]
