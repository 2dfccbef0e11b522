# mypy: disallow-untyped-defs
"""Whether an application fared worse on Althing than on the original, and which guarantee may force that."""

from dataclasses import dataclass
from typing import Literal, TypedDict

import promises
from books import Cell
from promises import (
    COUNTERS,
    FAULTS,
    FREEZE,
    OUTAGES,
    PARTITION,
    RESTARTS,
    ROLLING_RESTART,
    SLOW_SYNCS_ONE_DEAD,
    WORKERS,
)

OWN_SERVER = "Althing"
Harm = Literal["errors", "lost", "doubled", "pause_seconds"]
COUNTS: tuple[Harm, ...] = ("errors", "lost", "doubled")


class Result(TypedDict):
    """One application on one system."""

    client: str
    job: str
    server: str
    cells: dict[str, Cell]
    broken_promises: list[str]


@dataclass(frozen=True)
class Exemption:
    """An exception to the comparison. The limits of `promises` still apply."""

    letter: str
    # The most of each harm that it covers.
    limits: dict[Harm, float]
    guarantee: str
    columns: tuple[str, ...]
    # If these are empty, it covers all.
    originals: tuple[str, ...] = ()
    jobs: tuple[str, ...] = ()
    clients: tuple[str, ...] = ()

    def covers(self, result: Result, original: str, column: str, harm: Harm) -> bool:
        if (self.originals and original not in self.originals) or (self.jobs and result["job"] not in self.jobs):
            return False
        if self.clients and result["client"] not in self.clients:
            return False
        if column not in self.columns or harm not in self.limits:
            return False
        return result["cells"][column][harm] <= self.limits[harm]

    def allows(self) -> str:
        return ", ".join(f"a pause of {limit} s" if harm == "pause_seconds" else f"{limit} {harm}" for harm, limit in self.limits.items())


# These answer from one machine's memory.
UNREPLICATED = ("Valkey", "memcached")
HASH_CLIENTS = ("pymemcache", "pymemcache, with settings")
# Two for each connection of a queue and each fault: the request under way, and the one that repeats it.
ERRORS_OF_OUTAGES = 2 * (WORKERS + 1) * FAULTS
EXCEPTIONS = (
    Exemption(
        "A",
        {"errors": ERRORS_OF_OUTAGES, "pause_seconds": 20},
        "A write is answered only once a majority has synced it. These originals answer from memory",
        (SLOW_SYNCS_ONE_DEAD,),
        UNREPLICATED,
    ),
    Exemption(
        "B",
        {"errors": ERRORS_OF_OUTAGES, "pause_seconds": 15},
        "A member that is cut off from the majority runs no write. These originals go on answering there",
        (PARTITION,),
        UNREPLICATED,
    ),
    Exemption(
        "C",
        # A member gets up to 270 of these writes in 40 s. It takes up to five partitions to hit every leader.
        {"lost": 5 * 270, "pause_seconds": 45},
        "As for B, and the client has asked not to be told, so it goes on writing there for as long as the partition lasts",
        (PARTITION,),
        ("memcached",),
        jobs=("no reply",),
    ),
    Exemption(
        "D",
        {"lost": FAULTS, "doubled": FAULTS * COUNTERS},
        "A write is replicated before it is answered, so a member that fails can take the writes under way, or their replies, with it",
        OUTAGES,
        jobs=("queue", "counters", "no reply"),
    ),
    Exemption(
        "E",
        {"errors": 5 * RESTARTS, "pause_seconds": 5},
        "Items survive a restart, so a member stores and loads them while its port is closed. memcached starts empty, and this client tries no other server",
        (ROLLING_RESTART,),
        ("memcached",),
        jobs=("no reply",),
    ),
    Exemption(
        "F",
        # The freeze lasts 20 s.
        {"pause_seconds": 22},
        "None. This client listens to one Sentinel, and waits out a freeze of the machine that has both it and the master. "
        "It does so on Valkey too, and chance decides where the master is",
        (FREEZE,),
        clients=("node-redis",),
    ),
    Exemption(
        "G",
        # Each of six counters gives up on at most 15 writes in a fault's 30 s.
        {"doubled": 6 * 15 * FAULTS, "errors": 2400, "pause_seconds": 40},
        "As for A. Nearly every write then outlasts this client's timeout of 2 s, runs all the same, and is repeated",
        (SLOW_SYNCS_ONE_DEAD,),
        clients=("pymemcache, with settings",),
    ),
    Exemption(
        "H",
        {"errors": 900},
        "As for B. After a socket error this client fails every call for that server for 2 s, before it turns to the next",
        (PARTITION,),
        clients=HASH_CLIENTS,
    ),
    Exemption(
        "I",
        {"pause_seconds": 60},
        "As for B. This client stays with a server that answers with errors, and avoids one for 60 s that has reset its connections. "
        "So three partitions in a row leave it without a server, whatever a member does",
        (PARTITION,),
        clients=("pymemcache",),
    ),
    Exemption(
        "J",
        # Two counters use each member, and each fails ten times a second. So this allows two seconds for each restart.
        {"errors": 40 * RESTARTS},
        "As for E. One refused connection makes this client fail every call for that server for a second. memcached is mostly back before the client connects again",
        (ROLLING_RESTART,),
        clients=HASH_CLIENTS,
    ),
)


@dataclass(frozen=True)
class Finding:
    column: str
    text: str
    exception: Exemption | None = None


def worse(cell: Cell, original: Cell) -> dict[Harm, str]:
    """The harms that only Althing's client has seen, or of which it has seen much more than the original's."""

    def is_much_more(harm: Harm) -> bool:
        # The two that are added keep chance from deciding between small figures.
        return cell[harm] > 2 * original[harm] + 2

    harms: dict[Harm, str] = {it: f"{cell[it]} {it}" for it in COUNTS if is_much_more(it) or (cell[it] and not original[it])}
    if is_much_more("pause_seconds"):
        harms["pause_seconds"] = f"a pause of {cell['pause_seconds']} s"
    return harms


def judge(result: Result, results: list[Result]) -> list[Finding]:
    """The findings of a row. `results` has its original's row, if it has an original. An original is not judged."""
    if result["server"] != OWN_SERVER:
        return []
    client = result["client"]
    theirs = next((it for it in results if it["client"] == client and it["server"] != OWN_SERVER), None)
    findings = []
    for column, cell in result["cells"].items():
        findings += [Finding(column, it) for it in promises.broken(client, result["job"], column, cell)]
        if theirs is None:
            # Nothing can be compared, but a client that waits must be served while all machines are up.
            if cell["errors"] and column in promises.TROUBLE_COLUMNS and column not in OUTAGES:
                findings.append(Finding(column, f"{column}: {cell['errors']} errors"))
            continue
        name, original = theirs["server"], theirs["cells"][column]
        for harm, text in worse(cell, original).items():
            exception = next((it for it in EXCEPTIONS if it.covers(result, name, column, harm)), None)
            findings.append(Finding(column, f"{column}: {text}, and {original[harm]} on {name}", exception))
    return findings
