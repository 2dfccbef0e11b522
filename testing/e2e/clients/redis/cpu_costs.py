"""The CPU time of each command in cpu_costs.txt, in a member and in Valkey.

Both servers sync each write before they answer, and nothing is subtracted for that. Commands are pipelined, so they share the syncs.
A figure is the time of the whole process in the best of a few rounds, divided by the number of commands.
"""

import hashlib
import json
import math
import re
import resource
import select
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path

from resp import Connection, bulks, request
from starter import cpu_seconds

SIZES = (1_000, 100_000)
RATIO_MAX = 5
RATIO_AIM = 2
# A case is repeated so often, or until its rounds have taken so many seconds.
ROUNDS_MAX = 5
ROUNDS_SECONDS = 0.2
# A pipeline grows until Valkey takes this many seconds for it.
ROUND = 0.002
DEPTHS = (1, 8, 64, 500)
# A client waits for the reply to each of these, and a member ends a batch with it. So they are sent one at a time, with a sync for each.
UNPIPELINED = {"blpop", "brpop", "blmpop", "brpoplpush", "blmove", "bzpopmin", "bzpopmax", "bzmpop", "xreadgroup", "watch", "select"}
UNPIPELINED_DEPTHS = (1, 8)
VALKEY_FLAGS = ("--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")
# These delete the data, need another eviction policy, or manage code.
UNMEASURED = {"flushall", "object|freq", "function|delete", "function|flush", "function|load", "function|restore"}
# These do more than in Valkey: WATCH is a durable write, and the others write a line to the audit log. They count, but cannot fail the check.
EXCUSED = {"watch", "swapdb", "flushdb"}
# These are measured beside so many idle connections, which must not add to their cost.
CROWDED = {"info"}
IDLE_CLIENTS = 3_000
SCRIPT = "return redis.call('get', KEYS[1])"
LIBRARY = """#!lua name=costs
redis.register_function{function_name='read', flags={'no-writes'}, callback=function(keys) return redis.call('get', keys[1]) end}"""
LARGE_LIBRARY = "#!lua name=large\n" + "".join(f"redis.register_function('f{it}', function() return {it} end)\n" for it in range(1000))
# Scripts that spend their time in Lua's libraries. ARGV[1] is the number of turns, or the text to work on.
LIBRARY_SCRIPTS = {
    "find": "for _ = 1, ARGV[1] do KEYS[1]:find(':', 1, true) KEYS[1]:match('^(%a+):') end",
    "gmatch": "for _ in ARGV[1]:gmatch('[^,]+') do end",
    "gsub": "return #ARGV[1]:gsub('%d+', function(digits) return #digits end)",
    "bit": "local n = 0 for i = 1, ARGV[1] do n = bit.bxor(bit.band(n * 31, 65535), i) end return n",
    "struct": "for i = 1, ARGV[1] do struct.unpack('>I4s', struct.pack('>I4s', i, KEYS[1])) end",
    "tables": "local t = {} for i = 1, ARGV[1] do t[i] = i end for _, it in pairs(t) do table.insert(KEYS, it) end",
    "calls": "for i = 1, ARGV[1] do redis.call('hexists', KEYS[1], i) end",
    "cjson": "return #cjson.encode(cjson.decode(ARGV[1]))",
    "cmsgpack": "return #cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))",
}
END = b"the end of a pipeline"


@dataclass
class Case:
    preparation: str
    command: str
    undoing: str

    def names(self) -> set[str]:
        words = [part.split() for part in self.command.split("; ")]
        return {"|".join(it[:count]) for it in words for count in (1, 2)}

    def is_pipelined(self) -> bool:
        return self.names().isdisjoint(UNPIPELINED)


def read_cases() -> list[Case]:
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    columns = (line.split("|") if "|" in line else ["", line, ""] for line in lines if line and not line.startswith("#"))
    return [Case(*map(str.strip, it)) for it in columns]


def score(number: int) -> int:
    return number * 7919 % 100_003


def arguments(name: str, size: int) -> Iterable[object]:
    numbers = range(size)
    match name:
        case "keys":
            return (f"key:{it}" for it in numbers)
        case "key-pairs":
            return chain.from_iterable((f"key:{it}", "value") for it in numbers)
        case "members":
            return (f"member:{it}" for it in numbers)
        case "pairs":
            return chain.from_iterable((f"member:{it}", f"value:{it}") for it in numbers)
        case "scored":
            return chain.from_iterable((score(it), f"member:{it}") for it in numbers)
        case "ids":
            return (f"1-{it}" for it in numbers)
        case "text":
            return [hashlib.shake_128().digest(10 * size)]
        case "sha":
            return [hashlib.sha1(SCRIPT.encode()).hexdigest()]
        case "json":
            return [json.dumps([{"id": it, "name": f"member:{it}"} for it in numbers])]
        case _ if name.startswith("script:"):
            return [LIBRARY_SCRIPTS[name.removeprefix("script:")]]
    raise ValueError(f"unknown word @{name}")


def fill(size: int) -> Iterator[bytes]:
    """Collections with `size` elements, strings with ten times as many bytes, and `size` keys. A name with a 2 overlaps half of its twin."""
    numbers, flat = range(size), chain.from_iterable
    members = list(arguments("members", size))
    yield request("flushall")
    yield request("mset", *arguments("key-pairs", size))
    yield request("mset", "text", *arguments("text", size), "log", bytes(10 * size), "zeros", bytes(10 * size))
    yield request("mset", *flat((side, hashlib.shake_128(side).hexdigest(int(size**0.5))) for side in (b"left", b"right")))
    yield request("rpush", "list", *members)
    yield request("rpush", "numbers", *(1000 + score(it) % 10 if it % 2 else score(it) for it in numbers))
    yield request("sadd", "few", "member:1", "member:2", "other")
    for key in ("hash", "expiring"):
        yield request("hset", key, *arguments("pairs", size))
    yield request("hexpire", "expiring", 9999, "fields", size, *members)
    for suffix, shift in (("", 0), ("2", 1)):
        own = range(shift * size // 2, shift * size // 2 + size)
        yield request("sadd", f"set{suffix}", *(f"member:{it}" for it in own))
        yield request("sadd", f"integers{suffix}", *own)
        yield request("sadd", f"400-integers{suffix}", *range(1000 + shift * 200, 1400 + shift * 200))
        yield request("zadd", f"zset{suffix}", *flat((score(it), f"member:{it}") for it in own))
        yield request("zadd", f"long{suffix}", *flat((score(it), f"{it:036}") for it in own))
        yield request("pfadd", ("visitors", "guests")[shift], *(f"member:{it}" for it in own))
    yield request("zadd", "fractions", *flat((score(it) / 100, f"member:{it}") for it in numbers))
    yield request("zadd", "names", *flat((0, member) for member in members))
    yield request("geoadd", "places", *flat((13 + score(it) / 100_003, 52 + it / size, f"member:{it}") for it in numbers))
    yield from (request("xadd", "stream", f"1-{it}", "field", f"value:{it}") for it in numbers)
    yield request("xgroup", "create", "stream", "group", 0)
    yield request("xreadgroup", "group", "group", "consumer", "streams", "stream", ">")
    yield request("xgroup", "create", "quiet", "group", 0, "mkstream")
    yield request("script", "load", SCRIPT)
    yield request("function", "load", "replace", LIBRARY)
    yield request("function", "load", "replace", LARGE_LIBRARY)


class Server:
    """A server that `fill` has filled."""

    def __init__(self, connection: Connection, size: int, data: bytes) -> None:
        self.socket, self.port, self.size = connection.socket, connection.port, size
        self.pid = int(connection.info("process_id"))
        self.expansions: dict[str, tuple[int, bytes]] = {}
        self.exchange(data)

    def exchange(self, requests: bytes) -> bytes:
        """Returns the replies without parsing them, which would take longer than the server does."""
        unsent, replies, last = memoryview(requests + request("echo", END)), bytearray(), bulks([END])[0]
        while not replies.endswith(last):
            readable, writable, _ = select.select([self.socket], [self.socket] if unsent else [], [], 300)
            assert readable or writable, "the server does not answer"
            if writable:
                unsent = unsent[self.socket.send(unsent) :]
            if readable:
                received = self.socket.recv(1 << 20)
                assert received, "the server has closed the connection"
                replies += received
        assert not replies.startswith(b"-") and b"\r\n-ERR" not in replies, f"{requests[:100]!r}: {replies[:200]!r}"
        return bytes(replies[: -len(last)])

    def expand(self, word: str) -> tuple[int, bytes]:
        """The number of arguments that a word stands for, and their encoding."""
        if word not in self.expansions:
            if word.startswith("@dump:"):
                words = [self.exchange(request("dump", word.removeprefix("@dump:")))]
            else:
                words = bulks(arguments(word[1:], self.size) if word.startswith("@") else [word])
            self.expansions[word] = len(words), b"".join(words)
        return self.expansions[word]

    def encode(self, template: str, number: int) -> bytes:
        parts = []
        for line in filter(None, template.format(i=number, n=self.size, half=self.size // 2).split("; ")):
            counts, words = zip(*map(self.expand, line.split()), strict=True)
            parts += [b"*%d\r\n" % sum(counts), *words]
        return b"".join(parts)

    def requests(self, template: str, depth: int) -> list[bytes]:
        if "{i}" not in template:
            return [self.encode(template, 0)] * depth
        return [self.encode(template, number) for number in range(depth)]

    def cpu_seconds(self) -> float:
        """Waits until the server is idle, since the clock lacks the time of threads that still run."""
        earlier, now = 0.0, cpu_seconds(self.pid)
        for _ in range(200):
            if now - earlier < 20e-6:
                break
            time.sleep(0.001)
            earlier, now = now, cpu_seconds(self.pid)
        return now

    def rounds(self, case: Case, depth: int) -> Iterator[float]:
        """The seconds for `depth` commands, again and again."""
        # All commands of a round share the key t.
        preparation = request("del", "t") + b"".join(self.requests(case.preparation, 1 if " t " in case.preparation else depth))
        commands, undoing = self.requests(case.command, depth), b"".join(self.requests(case.undoing, depth))
        pipelines = [b"".join(commands)] if case.is_pipelined() else commands
        while True:
            self.exchange(preparation)
            before = self.cpu_seconds()
            for pipeline in pipelines:
                self.exchange(pipeline)
            seconds = self.cpu_seconds() - before
            self.exchange(undoing)
            yield seconds


def choose_depth(case: Case, valkey: Server) -> int:
    *shallow, deepest = DEPTHS if case.is_pipelined() else UNPIPELINED_DEPTHS
    for depth in shallow:
        # Each command of such a case has its own copy of a collection.
        is_large = "t{i} 0 @dump" in case.preparation and depth * valkey.size >= 50_000
        # One round can be long by chance.
        if is_large or all(it >= ROUND for it in islice(valkey.rounds(case, depth), 2)):
            return depth
    return deepest


def measure(case: Case, member: Server, valkey: Server) -> tuple[float, float]:
    """The microseconds for one command in each. They take turns, so that other load on the machine affects both alike."""
    depth, our, their = choose_depth(case, valkey), math.inf, math.inf
    rounds = zip(member.rounds(case, depth), valkey.rounds(case, depth), strict=True)
    for count, (ours, theirs) in enumerate(rounds, 1):
        our, their = min(our, ours), min(their, theirs)
        if count == ROUNDS_MAX or count * (our + their) >= ROUNDS_SECONDS:
            break
    return our / depth * 1e6, their / depth * 1e6


def connect_crowd(case: Case, *servers: Server) -> ExitStack:
    """The idle connections of a CROWDED case."""
    crowd = ExitStack()
    if not CROWDED.isdisjoint(case.names()):
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        for server in servers * IDLE_CLIENTS:
            crowd.enter_context(closing(Connection(server.port))).call("ping")
    return crowd


def check_coverage(cases: list[Case], ours: Connection, theirs: Connection) -> None:
    of_data = {name for category in ("read", "write") for name in theirs.call(f"command list filterby aclcat {category}")}
    missing = of_data.intersection(ours.call("command list")).difference(UNMEASURED, *(case.names() for case in cases))
    assert not missing, f"cpu_costs.txt lacks {sorted(missing)}"


def compare_cpu(ours: Connection, theirs: Connection, pattern: str) -> bool:
    """Prints the cases in which the regular expression `pattern` is found. Returns whether all but EXCUSED are within RATIO_MAX."""
    cases = read_cases()
    check_coverage(cases, ours, theirs)
    cases = [case for case in cases if re.search(pattern, case.command)]
    assert cases, f"no command matches {pattern!r}"
    ratios, is_within = [], True
    for size in SIZES:
        data = b"".join(fill(size))
        member, valkey = Server(ours, size, data), Server(theirs, size, data)
        print(f"{f'microseconds with {size:,} elements':72}{'Althing':>11}{'Valkey':>11}{'ratio':>7}")
        for case in cases:
            with connect_crowd(case, member, valkey):
                our, their = measure(case, member, valkey)
            ratios.append(our / their)
            is_within &= our <= RATIO_MAX * their or not EXCUSED.isdisjoint(case.names())
            print(f"{case.command:72}{our:11.1f}{their:11.1f}{our / their:7.1f}", flush=True)
    near, over = sum(it <= RATIO_AIM for it in ratios), sum(it > RATIO_MAX for it in ratios)
    print(f"Of {len(ratios)} ratios, {near} are at most {RATIO_AIM}, and {over} are above {RATIO_MAX}. The highest is {max(ratios):.1f}.")
    return is_within
