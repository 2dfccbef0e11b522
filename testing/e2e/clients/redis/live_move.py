"""Moves a job queue, sessions and a full cache in while they are used, and checks that an inexact copy fails.

Arguments: the program, its endpoint, the port of the keyspace `redis`, and the sources, as `peers.server` names them.
"""

import itertools
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from peers import server
from resp import Connection

PROGRAM, ENDPOINT, PORT, *SOURCES = sys.argv[1:]
CACHE = "maxmemory {} maxmemory-policy allkeys-lru"
STALE_JOB_MS = 600_000


class Application:
    """Takes three jobs in each round, and leaves one of them running."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.started: Counter[str] = Counter()

    def fill_cache(self, redis: Connection) -> None:
        number = next(self.numbers)
        redis.pipeline([f"set cache:{number}:{item} {'x' * 900}" for item in range(40)])

    def work(self, redis: Connection) -> None:
        self.fill_cache(redis)
        number = next(self.numbers)
        redis.pipeline([f"set session:{number} a ex 1800", f"setex lock:{number} 600 a", f"hset cart:{number} a 1"])
        redis.pipeline([f"expire cart:{number} 900", f"pfadd visitors {number}", *["xadd jobs * task a"] * 3])
        redis.call("script load return(1)")
        jobs = [job for job, _ in redis.call(f"xreadgroup group workers w{number % 3} count 3 streams jobs >")[0][1]]
        redis.call(f"xack jobs workers {jobs[0]} {jobs[1]}")
        self.started.update(jobs + redis.call(f"xautoclaim jobs workers rescuer {STALE_JOB_MS} 0 justid")[1])


def follow(source: Connection, meanwhile: Callable[[], object]) -> tuple[int, str]:
    command = [PROGRAM, "--endpoints", ENDPOINT, "import", "--follow", f"redis://127.0.0.1:{source.port}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stderr
            said = ""
            while "following" not in said:
                line = process.stderr.readline()
                assert line, f"the import has ended: {said}"
                said += line
            meanwhile()
            process.send_signal(signal.SIGINT)
            said = process.communicate(timeout=120)[1]
            return process.returncode, said
        finally:
            process.kill()


def assert_same_clock(source: Connection, target: Connection, line: str, read: Callable[[Any], list[int]]) -> None:
    """The target's figures must lie between the source's from before and after."""
    before, ours, after = (read(side.call(line)) for side in (source, target, source))
    for low, figure, high in zip(map(min, before, after), ours, map(max, before, after), strict=True):
        assert low - 2 <= figure <= high + 2, (line, before, ours, after)


def idle_times(redis: Connection) -> dict[str, int]:
    times = {key: redis.call(f"object idletime {key}") for key in redis.call("keys *")}
    return {key: idle for key, idle in times.items() if idle is not None}


def move(name: str, target: Connection) -> None:
    application = Application()
    with server(name, "--repl-backlog-size", "64kb") as source:
        for setting in ("maxmemory-policy allkeys-lru", f"maxmemory {int(source.info('used_memory')) + 1_500_000}"):
            source.call(f"config set {setting}")
        while source.info("evicted_keys") == "0":
            application.fill_cache(source)
        # Redis measures idleness in seconds. Among keys of the same age it might evict the queue.
        time.sleep(4)
        source.call("xgroup create jobs workers 0 mkstream")
        for _ in range(3):
            application.work(source)
        target.call("config set " + CACHE.format(100_000))

        idle_before = idle_times(source)

        def work() -> None:
            touched = [key for key, idle in idle_times(source).items() if idle < idle_before[key]]
            assert len(touched) < len(idle_before) / 5, f"the import has used {len(touched)} of the source's {len(idle_before)} keys"
            for _ in range(15):
                application.work(source)
                time.sleep(0.05)
            # A new replica takes memory, and would cause evictions after the comparison.
            source.call("config set maxmemory 0")

        status, said = follow(source, work)
        assert status != 0 and "CONFIG SET maxmemory" in said, said
        target.call("config set " + CACHE.format(source.info("used_memory")))
        status, said = follow(source, lambda: None)
        assert status == 0 and "none differs" in said, said

        keys = sorted(source.call("keys *"))
        assert keys == sorted(target.call("keys *"))
        for key in keys[::20]:
            assert_same_clock(source, target, f"object idletime {key}", lambda it: [it])
        for key in keys:
            if not key.startswith("cache"):
                assert_same_clock(source, target, f"pttl {key}", lambda it: [it])
        pending = "xpending jobs workers - + 9999"
        assert [(*it[:2], it[3]) for it in source.call(pending)] == [(*it[:2], it[3]) for it in target.call(pending)]
        assert_same_clock(source, target, pending, lambda it: [entry[2] for entry in it] )
        evicted = source.info("evicted_keys")
    application.work(target)
    assert set(application.started.values()) == {1}
    print(f"{name}: {len(keys)} keys with their lifetimes are equal after {evicted} evictions; {len(application.started)} jobs ran once")
    target.call("config set maxmemory 0")
    target.call("flushall")


def differ(name: str, target: Connection) -> None:
    with server(name, "--enable-debug-command", "yes") as source:
        # This command writes a key, and is not replicated.
        status, said = follow(source, lambda: source.call("debug populate 1 lost"))
    assert status != 0 and '"lost:0" in database 0: it is missing in the copy' in said, said
    assert target.pipeline(["set k v"])[0].startswith("READONLY")
    target.call("flushall")


def large_command(name: str, target: Connection) -> None:
    with server(name) as source:
        status, said = follow(source, lambda: source.call("eval \"redis.call('set', 'large', ('x'):rep(17 * 2^20))\" 0"))
    assert status == 0 and target.call("strlen large") == 17 << 20, said
    target.call("flushall")


if __name__ == "__main__":
    for source_name in SOURCES:
        move(source_name, Connection(int(PORT)))
    differ(SOURCES[-1], Connection(int(PORT)))
    large_command(SOURCES[-1], Connection(int(PORT)))
