"""A reader's longest wait during each large removal, beside Valkey 9. Arguments: a new member's port, then the cases to run, if not all."""

import multiprocessing
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection as Pipe

from peers import server
from resp import Connection, Refusal
from starter import cpu_seconds, resident_bytes, wait_until

KEYS = 2_000_000
ELEMENTS = 500_000
NAMED = 20_000
RATIO_MAX = 5
NEGLIGIBLE_MS = 20


def words(template: str, numbers: range) -> str:
    return " ".join(map(template.format, numbers))


def reader(port: int, pipe: Pipe) -> None:
    connection, longest = Connection(port), 0.0
    connection.call("get probe")
    pipe.send(None)
    while not pipe.poll(0.0005):
        began = time.perf_counter()
        connection.call("get probe")
        longest = max(longest, time.perf_counter() - began)
    pipe.send(longest * 1000)


class Server:
    """A server under test, and its results."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.pid = int(connection.info("process_id"))
        self.waits_ms: dict[str, float] = {}

    def send(self, lines: Iterable[str]) -> None:
        for line in lines:
            (reply,) = self.connection.exchange([line.split(" ")])
            assert not isinstance(reply, Refusal), f"{line:.60}: {reply}"

    def fill(self, command: str, element: str, count: int = ELEMENTS) -> None:
        """`{}` in `command` is the number of elements in one call."""
        for start in range(0, count, 2000):
            self.connection.call(f"{command.format(2000)} {words(element, range(start, start + 2000))}")

    def used_memory(self) -> int:
        return int(self.connection.info("used_memory"))

    def is_idle(self) -> bool:
        before = cpu_seconds(self.pid)
        time.sleep(0.2)
        return cpu_seconds(self.pid) - before < 0.04

    @contextmanager
    def reading(self, name: str) -> Iterator[None]:
        ours, theirs = multiprocessing.Pipe()
        process = multiprocessing.Process(target=reader, args=(self.connection.port, theirs), daemon=True)
        process.start()
        ours.recv()
        yield
        time.sleep(0.3)
        ours.send(None)
        self.waits_ms[name] = ours.recv()
        process.join()

    def measure(self, name: str, line: str, until: Callable[[], bool] = lambda: True) -> None:
        wait_until(self.is_idle)
        with self.reading(name):
            self.send([line])
            wait_until(until)


def hashes(it: Server) -> None:
    it.fill("hset big", "f{0} v{0}")
    it.measure("HDEL of 20,000", f"hdel big {words('f{}', range(NAMED))}")
    it.measure("UNLINK of a hash", "unlink big")
    it.send(["hset big kept v"])
    due_ms = int(time.time() * 1000) + 8_000
    it.fill(f"hsetex big pxat {due_ms} fields {{}}", "f{0} v{0}")
    time.sleep(max(0, due_ms / 1000 - 0.3 - time.time()))
    with it.reading("Fields expire during HSET"):
        wait_until(lambda: it.connection.call("hset big kept v") == 0 and it.connection.call("memory usage big") < 4 * ELEMENTS)
    it.send(["del big"])


def sets(it: Server) -> None:
    it.fill("sadd big", "m{}")
    it.measure("SREM of 20,000", f"srem big {words('m{}', range(NAMED))}")
    it.measure("SPOP of 100,000", "spop big 100000")
    it.measure("DEL of a set", "del big")
    it.fill("sadd big", "m{}")
    it.measure("SINTERSTORE over a set", "sinterstore big big none")


def lists(it: Server) -> None:
    it.fill("rpush big", "m{} same")
    it.measure("LPOP of 100,000", "lpop big 100000")
    it.measure("LTRIM", "ltrim big 400000 -1")
    it.measure("LREM of 250,000", "lrem big 0 same")
    it.measure("SET over a list", "set big v")
    it.send(["del big"])


def sorted_sets(it: Server) -> None:
    it.fill("zadd big", "{0} m{0}")
    it.measure("ZREMRANGEBYRANK of 50,000", "zremrangebyrank big 0 49999")
    it.measure("ZREMRANGEBYSCORE of 250,000", "zremrangebyscore big 0 299999")
    it.measure("ZPOPMIN of 100,000", "zpopmin big 100000")
    it.measure("ZREM of 20,000", f"zrem big {words('m{}', range(ELEMENTS - NAMED, ELEMENTS))}")
    it.send(["del big"])
    it.fill("zadd big", "0 m{:06}")
    it.measure("ZREMRANGEBYLEX of 200,000", "zremrangebylex big [m1 (m3")
    it.measure("A sorted set expires", "pexpire big 1")


def streams(it: Server) -> None:
    for start in range(1, ELEMENTS, 2000):
        it.connection.pipeline([f"xadd big {number}-0 f v" for number in range(start, start + 2000)])
    for group in ("one", "two"):
        it.send([f"xgroup create big {group} 0", *[f"xreadgroup group {group} c count 10000 streams big >"] * 10])
    it.measure("XGROUP DELCONSUMER with 100,000", "xgroup delconsumer big one c")
    it.measure("XGROUP DESTROY with 100,000", "xgroup destroy big two")
    it.measure("XDEL of 20,000", f"xdel big {words('{}-0', range(ELEMENTS - NAMED, ELEMENTS))}")
    it.measure("XTRIM MINID of 200,000", "xtrim big minid 200000")
    it.measure("XTRIM MAXLEN of 200,000", "xtrim big maxlen 80000")
    it.send(["set small v"])
    it.measure("RENAME over a stream", "rename small big")
    it.send(["del big"])


def keys(it: Server) -> None:
    it.measure("DEL of 20,000 keys", f"del {words('key:{}', range(NAMED))}")
    due_ms = int(time.time() * 1000) + 8_000
    for start in range(0, ELEMENTS, 2000):
        it.connection.pipeline([f"set brief:{number} v pxat {due_ms}" for number in range(start, start + 2000)])
    time.sleep(max(0, due_ms / 1000 - 0.3 - time.time()))
    with it.reading("500,000 keys expire at once"):
        wait_until(lambda: ",expires=0," in it.connection.info("db0"))
    limit = it.used_memory() * 3 // 4
    evict = f"config set maxmemory-policy allkeys-lru maxmemory {limit}"
    it.measure("A quarter is evicted", evict, lambda: it.used_memory() <= limit * 1.01)
    it.send(["config set maxmemory 0", "select 1"])
    it.fill("mset", "key:{0} value:{0}")
    it.measure("FLUSHDB ASYNC", "flushdb async")
    it.send(["select 0"])
    before = resident_bytes(it.pid) >> 20
    it.measure("FLUSHALL ASYNC", "flushall async")
    time.sleep(5)
    print(f"resident memory before FLUSHALL and 5 s later: {before} and {resident_bytes(it.pid) >> 20} MiB")


def run(connection: Connection) -> dict[str, float]:
    it = Server(connection)
    it.fill("mset", "key:{0} value:{0}", KEYS)
    for case in (hashes, sets, lists, sorted_sets, streams, keys):
        if case.__name__ in sys.argv[2:] or not sys.argv[2:]:
            case(it)
    return it.waits_ms


def main() -> None:
    ours, failures = run(Connection(int(sys.argv[1]))), 0
    with server("valkey") as valkey:
        theirs = run(valkey)
    print(f"{'longest wait, ms':36}{'Althing':>10}{'Valkey':>10}")
    for name, wait in ours.items():
        is_too_long = wait > max(NEGLIGIBLE_MS, RATIO_MAX * theirs[name])
        print(f"{name:36}{wait:10.1f}{theirs[name]:10.1f}{' too long' * is_too_long}")
        failures += is_too_long
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()
