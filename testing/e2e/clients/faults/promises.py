# mypy: disallow-untyped-defs
"""What the manual promises an application under each fault, whatever the original does."""

from books import Cell

ROLLING_RESTART, KILL, FREEZE, PARTITION = FAULT_COLUMNS = ("Rolling restart", "Kill", "Freeze", "Partition")
SLOW_SYNCS, SLOW_SYNCS_ONE_DEAD, PAUSE, SLOW_COMMAND, SLOW_SCRIPT, TIMEOUTS = TROUBLE_COLUMNS = (
    "Syncs of 50 ms",
    "Syncs of 1.5 s, one dead",
    "Pause",
    "Slow command",
    "Slow script",
    "Timeouts",
)
# In these columns a machine stops answering for good, or for longer than clients wait. Each hits every machine.
OUTAGES = (KILL, FREEZE, PARTITION, SLOW_SYNCS_ONE_DEAD)
FAULTS = 3
RESTART_ROUNDS = 5
RESTARTS = FAULTS * RESTART_ROUNDS
WORKERS = 4
COUNTERS = 3
TRACES_PER_SECOND = 5
# By default it avoids a failed server for a minute.
SLOW_TO_RESUME = "pymemcache"
# These ask a Sentinel for the master, and a stopping master names its successor before it closes a connection.
UNDISTURBED_BY_RESTARTS = ("redis-py", "ioredis", "ioredis, with settings", "node-redis", "RQ", "redis-py, a renewed lock")


def allowance(job: str, column: str, cell: Cell) -> tuple[int, int]:
    """How much may be lost, and how much doubled. A fault can take the reply to one request of each connection."""
    if (job, column) == ("no reply", ROLLING_RESTART):
        # The kernel resets a connection that arrives as its listener closes, and this client does not wait to learn that.
        return RESTARTS, 0
    if job == "traces":
        # Only a crash loses failed traces: those that wait for the next save, and for its syncs.
        return FAULTS * 2 * TRACES_PER_SECOND if column in (KILL, SLOW_SYNCS_ONE_DEAD) else 0, 0
    if column not in OUTAGES:
        # A client whose own timeout is shorter than the trouble repeats a write that may have run.
        return 0, cell["errors"] if job == "counters" and column != ROLLING_RESTART else 0
    if column == SLOW_SYNCS_ONE_DEAD and job in ("queue", "counters"):
        # A write waits for up to two syncs, which outlasts some clients' timeouts. Each write that they give up on may still run.
        lost, doubled = allowance(job, KILL, cell)
        return (max(lost, cell["errors"]), doubled) if job == "queue" else (lost, max(doubled, cell["errors"]))
    return {
        "queue": (FAULTS * WORKERS, FAULTS),
        "counters": (0, FAULTS * COUNTERS),
        "lease": (FAULTS, 0),
        # Nothing was acknowledged, so only the comparison with the original limits the loss.
        "no reply": (cell["lost"], 0),
    }.get(job, (0, 0))


def broken(client: str, job: str, column: str, cell: Cell) -> list[str]:
    lost, doubled = allowance(job, column, cell)
    complaints = [
        (cell["lost"] > lost, f"{cell['lost']} lost"),
        (cell["doubled"] > doubled, f"{cell['doubled']} doubled"),
        (cell["errors"] > 0 and column == ROLLING_RESTART and client in UNDISTURBED_BY_RESTARTS, f"{cell['errors']} errors"),
        (not cell["done"], "no work was done"),
        (not cell["has_resumed"] and client != SLOW_TO_RESUME, "it has not resumed"),
    ]
    return [f"{column}: {text}" for applies, text in complaints if applies]
