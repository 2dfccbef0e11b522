# mypy: disallow-untyped-defs
"""What an application's records say about lost and doubled work.

An application prints one line for each event:

| line | meaning |
|---|---|
| `sent N` | The server has acknowledged the job N, or the client has asked for no reply. There is one producer, and its numbers rise |
| `got N [SERVER]` | A worker has received the job N. If jobs take the servers in turn, each server must make progress |
| `counted KEY N` | An increment has returned N. Each counter has one client, which repeats an increment that has failed |
| `unknown KEY` | An increment may have taken effect, and its client was told so. The next `counted` of that key may include it |
| `holds TENURE` | The holder of a lock works. Each acquisition has another name |
| `lost TENURE` | The holder of a lock has been told that it has expired |
| `lost TRACE` | The member that acknowledged this trace does not find it |
| `error TEXT` | The library has reported an error to the application |
"""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import TypedDict

# The time at which a line arrived, in seconds, and its words.
Event = tuple[float, list[str]]


class Cell(TypedDict):
    done: int
    lost: int
    doubled: int
    errors: int
    first_errors: list[str]
    pause_seconds: float
    has_resumed: bool


def progress(events: Sequence[Event]) -> dict[str, list[float]]:
    """When each counter or server advanced, or the one queue or lock."""
    times: dict[str, list[float]] = {}
    for at, (kind, *words) in events:
        names = {"got": words[1:], "counted": words[:1], "holds": []}
        if kind in names:
            times.setdefault("".join(names[kind]), []).append(at)
    return times


def works_since(events: Sequence[Event], since: float) -> bool:
    times = progress(events).values()
    return bool(times) and all(it[-1] > since for it in times)


def audit(events: Sequence[Event], start: float, healed: float, end: float) -> Cell:
    """The faults lasted from `start` to `healed`, and the application ran until `end`."""

    def lines(kind: str) -> list[list[str]]:
        return [words[1:] for _, words in events if words[0] == kind]

    received = Counter(int(job) for job, *_ in lines("got"))
    # The queue keeps its order, so a job is lost once a later one has arrived. The jobs after the faults may still be on their way.
    last = max(received, default=0)
    lost = sum(words[0] == "sent" and at < healed and int(words[1]) < last and int(words[1]) not in received for at, words in events)
    doubled = received.total() - len(received)

    values: dict[str, int] = {}
    unknown: Counter[str] = Counter()
    for _, (kind, *words) in events:
        if kind == "unknown":
            unknown[words[0]] += 1
        elif kind == "counted":
            key, value = words
            step = int(value) - values.get(key, int(value) - 1)
            lost += max(0, 1 - step)
            doubled += max(0, step - 1 - unknown.pop(key, 0))
            values[key] = int(value)

    lost += len(lines("lost"))
    tenures = [tenure for (tenure,) in lines("holds")]
    order = {tenure: number for number, tenure in enumerate(dict.fromkeys(tenures))}
    doubled += len({later for earlier, later in pairwise(tenures) if order[later] < order[earlier]})

    times = [[start, *(at for at in it if at > start), end] for it in progress(events).values()]
    errors = [" ".join(words[1:]) for at, words in events if words[0] == "error" and at > start]
    return Cell(
        done=sum(len(it) - 2 for it in times),
        lost=lost,
        doubled=doubled,
        errors=len(errors),
        first_errors=list(dict.fromkeys(it[:120] for it in errors))[:3],
        pause_seconds=round(max(later - earlier for it in times for earlier, later in pairwise(it)), 2),
        has_resumed=works_since(events, healed),
    )
