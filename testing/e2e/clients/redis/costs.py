"""Measures a new member beside Valkey 9. Arguments: its port, then a kind of data, or `cpu` and perhaps a pattern for commands."""

import sys
import time
from collections.abc import Iterable, Iterator
from itertools import islice

from cpu_costs import VALKEY_FLAGS, compare_cpu
from peers import server
from resp import Connection, Refusal
from starter import resident_bytes

MEMORY_RATIO_MAX = 1.5
# A million of each.
DATA = {
    "strings": "set key:{0} value:{0}",
    "hashes": "hset user:{0} name user{0} email user{0}@example.org age 42 city Reykjavik visits {0}",
    "sorted-sets": "zadd board:{0} 10 alice 25 bob {0} carol 7.5 dave 300 erin",
    "stream-entries": "xadd events * sensor sensor-{0} temperature 19.8 state running",
    "sessions": "set session:{0:032} {0:0100} ex 3600",
}
# For the kinds `TYPE-of-LENGTH`: the command, and an element from its text and its number.
TYPES = {
    "lists": ("rpush", "{0}"),
    "sets": ("sadd", "{0}"),
    "hashes": ("hset", "{0} {0}"),
    "sorted-sets": ("zadd", "{1} {0}"),
    "streams": ("xadd", "* field {0}"),
}
# By length: how many keys, and what precedes an element's number. Valkey packs integers best, and only in collections of up to 512.
SHAPES = {5: (500_000, "member:"), 400: (15_000, "100"), 100_000: (30, "member:")}


def send(connection: Connection, lines: Iterable[str]) -> None:
    lines = iter(lines)
    while batch := list(islice(lines, 1000)):
        assert not any(isinstance(reply, Refusal) for reply in connection.pipeline(batch)), batch[0]


def commands(kind: str) -> Iterator[str]:
    if kind in DATA:
        return map(DATA[kind].format, range(1_000_000))
    name, length = kind.split("-of-")
    (command, element), (keys, prefix) = TYPES[name], SHAPES[int(length)]
    elements = [element.format(f"{prefix}{number}", number) for number in range(int(length))]
    width = 1 if command == "xadd" else 1000
    parts = [" ".join(elements[start : start + width]) for start in range(0, len(elements), width)]
    return (f"{command} key:{key} {part}" for key in range(keys // (5 if command == "xadd" else 1)) for part in parts)


def growth(connection: Connection, kind: str) -> int:
    pid = int(connection.info("process_id"))
    before = resident_bytes(pid)
    send(connection, commands(kind))
    time.sleep(5)  # for a checkpoint to end
    return resident_bytes(pid) - before


def compare_memory(ours: Connection, theirs: Connection, kind: str) -> None:
    our, their, estimate = growth(ours, kind), growth(theirs, kind), int(ours.info("used_memory"))
    print(f"{kind}: {our >> 20} MiB (estimated {estimate >> 20}), Valkey {their >> 20} MiB, ratio {our / their:.2f}")
    sys.exit(our > MEMORY_RATIO_MAX * their)


if __name__ == "__main__":
    if sys.argv[2] == "cpu":
        with server("valkey", *VALKEY_FLAGS) as valkey:
            sys.exit(not compare_cpu(Connection(int(sys.argv[1])), valkey, "|".join(sys.argv[3:])))
    with server("valkey") as valkey:
        compare_memory(Connection(int(sys.argv[1])), valkey, sys.argv[2])
