"""Measures a new member beside Valkey 9. Arguments: its port, then `cpu` or a kind of data."""

import sys
import time
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path

from peers import Connection, Refusal, server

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
FILL = "set k{0} v; hset h f{0} v; sadd s m{0}; zadd z {0} m{0}; rpush l v{0}; xadd x 1-{0} f v; append b 12345678"
# Each leaves the data as it was.
WORK = """get k1; set k1 v; expire k2 9999; scan 0; keys none*; randomkey; bitcount b; setbit b 9 1; bitop or c b b; pfadd p a
hget h f1; hset h f1 v; hexpire h 9999 fields 1 f2; hgetall h; hscan h 0; hrandfield h 5; sismember s m1; sadd s m1; srandmember s 5
smembers s; sinter s few; sunionstore d s few; sdiffstore d s few few few; zscore z m1; zincrby z 1 m1; zrank z m500
zrange z 500 510; zcount z 5 900; zunionstore d 2 z few; zdiffstore d 2 z few; sort z by nosort limit 0 10; sort l alpha limit 0 10
lmove l l left right; lindex l 500; lrange l 0 10; lpos l none; xrange x 1-500 + count 10; xrevrange x + - count 1
xadd y maxlen 100 * f v; geoadd g 1 1 a; publish c m; eval return(redis.call(ARGV[1],KEYS[1])) 1 k1 get"""


def send(connection: Connection, lines: Iterable[str]) -> None:
    lines = iter(lines)
    while batch := list(islice(lines, 1000)):
        assert not any(isinstance(reply, Refusal) for reply in connection.pipeline(batch)), batch[0]


def process_of(connection: Connection) -> Path:
    return Path("/proc", connection.info("process_id"))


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
    def resident() -> int:
        return int((process_of(connection) / "status").read_text().split("RssAnon:")[1].split()[0]) * 1024

    before = resident()
    send(connection, commands(kind))
    time.sleep(5)  # for a checkpoint to end
    return resident() - before


def microseconds(connection: Connection, line: str) -> float:
    """CPU time for one command of a pipeline."""
    process = process_of(connection)

    def ticks() -> int:
        return sum(map(int, (process / "stat").read_text().rsplit(")")[-1].split()[11:13]))

    before, count = ticks(), 0
    while (used := ticks() - before) < 20:
        batch = min(count + 1, 1000)
        send(connection, [line] * batch)
        count += batch
    return used * 10_000 / count


def compare_cpu(ours: Connection, theirs: Connection) -> None:
    costs: dict[str, list[float]] = {line: [] for line in WORK.replace("\n", "; ").split("; ")}
    for connection in (ours, theirs):
        for size in (2_000, 20_000):
            send(connection, ["flushall", "sadd few m1 m2"])
            send(connection, (line for number in range(size) for line in FILL.format(number).split("; ")))
            for line, measured in costs.items():
                measured.append(microseconds(connection, line))
    print(f"{'microseconds':36}{'1x':>10}{'10x':>10}{'Valkey 1x':>10}{'10x':>10}")
    for line, measured in costs.items():
        small, large, their_small, their_large = measured
        remarks = " grows faster" * (large / small > 2 * their_large / their_small) + " over 3 times" * (large > 3 * their_large)
        print(f"{line:36.35}{''.join(f'{it:10.1f}' for it in measured)}{remarks}")


def compare_memory(ours: Connection, theirs: Connection, kind: str) -> None:
    our, their, estimate = growth(ours, kind), growth(theirs, kind), int(ours.info("used_memory"))
    print(f"{kind}: {our >> 20} MiB (estimated {estimate >> 20}), Valkey {their >> 20} MiB, ratio {our / their:.2f}")
    sys.exit(our > MEMORY_RATIO_MAX * their)


if __name__ == "__main__":
    with server("valkey") as valkey:
        if sys.argv[2] == "cpu":
            compare_cpu(Connection(int(sys.argv[1])), valkey)
        else:
            compare_memory(Connection(int(sys.argv[1])), valkey, sys.argv[2])
