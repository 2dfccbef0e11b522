# mypy: disallow-untyped-defs
"""The sizes that `althing assess` predicts are within a third of what an import then takes. The server must be an optimised build."""

import json
import os
import random
import re
import shlex
import sys
import time
from collections.abc import Callable

from servers import (
    Member,
    Memcached,
    althing,
    consul,
    etcd,
    member,
    memcached,
    redis,
    wait_until,
    zookeeper,
)
from starter import resident_bytes

# The buffers of an import return to the system within this time.
SETTLING_SECONDS = 8
misses: list[str] = []


def pairs(prefix: str, count: int, sizes: list[int]) -> list[tuple[str, bytes]]:
    return [(f"{prefix}{number}", os.urandom(random.choice(sizes))) for number in range(count)]


def data_bytes(ours: Member) -> int:
    ours.etcd.connection.close()  # the member closes an idle one
    in_memory = int(re.findall(rb"\nalthing_memory_keyspace_bytes (\d+)", ours.etcd.send("GET", "/metrics")[1])[0])
    return in_memory or int(ours.etcd.call("POST", "/v3/maintenance/status", {})["dbSizeInUse"])


def measure(source: str, ours: Member, load: Callable[[], object]) -> None:
    """Also runs the report's command that sets up the keyspace."""
    report = json.loads(althing("assess", source, "--json").stdout)
    for command in report["commands"]:
        if command.startswith("althing keyspace"):
            ours.must(*shlex.split(command)[1:])
    time.sleep(1)
    before = resident_bytes(ours.process.pid)
    load()
    time.sleep(SETTLING_SECONDS)
    for name, measured in (("data_bytes", data_bytes(ours)), ("memory_bytes", resident_bytes(ours.process.pid) - before)):
        predicted = report["needs"][name]
        line = f"{report['system']}: {name}: predicted {predicted / 2**20:.1f} MiB, measured {measured / 2**20:.1f} MiB"
        is_near = abs(predicted - measured) <= measured / 3
        print("ok  " if is_near else "FAIL", line, flush=True)
        misses.extend([] if is_near else [line])


def check_redis() -> None:
    with redis() as source, member("redis") as ours:
        source.pipeline([("set", key, value, "ex", 3600) for key, value in pairs("session:", 30_000, [20, 200, 1500])])
        source.pipeline([("hset", f"user:{number}", "name", os.urandom(12), "age", number) for number in range(15_000)])
        source.pipeline([("zadd", "scores", number / 7, f"player{number}") for number in range(60_000)])
        source.pipeline([("hset", "index", key, value) for key, value in pairs("field", 60_000, [30])])
        source.pipeline([("rpush", f"queue{number % 3}", os.urandom(150)) for number in range(20_000)])
        source.pipeline([("xadd", "events", "*", "body", os.urandom(100)) for _ in range(20_000)])
        measure(source.source, ours, lambda: ours.must("import", source.source))


def check_etcd() -> None:
    with etcd() as source, member() as ours:
        source.put_all(pairs("/registry/pods/", 8_000, [200, 1000, 5000]))
        measure(source.source, ours, lambda: ours.must("import", source.source))


def check_zookeeper() -> None:
    with zookeeper() as source, member("zookeeper") as ours:
        source.put_all(pairs("/node", 20_000, [0, 100, 3000]))
        measure(source.source, ours, lambda: ours.must("import", str(source.directory)))


def check_consul() -> None:
    with consul() as source, member() as ours:
        source.put_all(pairs("config/", 6_000, [50, 500, 4000]))
        measure(source.source, ours, lambda: ours.must("import", source.source))


def check_memcached() -> None:
    """Nothing imports memcached's items, so the same ones are written."""
    items = pairs("page:", 20_000, [50, 700, 4000])
    with memcached() as source, member("memcached") as ours:
        source.put_all(items)
        wait_until(lambda: Memcached(ours.ports["memcached"]).call("get a") == "END")
        measure(source.source, ours, lambda: Memcached(ours.ports["memcached"]).put_all(items))


CHECKS = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}

if __name__ == "__main__":
    for name in sys.argv[1:] or CHECKS:
        CHECKS[name]()
    assert not misses, misses
