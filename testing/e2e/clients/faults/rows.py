# mypy: disallow-untyped-defs
"""The rows of the table: each application, and the original system that it also runs on."""

import math
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from systems import Althing, Command, System

HERE = Path(__file__).parent
# With more, the applications wait for the CPU instead of the servers. node-redis needs over a second of it to find a new master.
ROWS_PER_CORE = 4


@dataclass(frozen=True)
class Row:
    client: str
    job: str
    # The name of a system, if one serves this client too.
    original: str | None
    # The command gets one more argument, a name for its keys.
    command: Callable[[System], Command]


def all_rows(consul: Path, etcd_counters: Path) -> list[Row]:
    def sentinels(system: System) -> str:
        return system.addresses(system.SENTINEL_PORT)

    def python(file: str, client: str, port: int | None = None) -> Callable[[System], Command]:
        return lambda it: [sys.executable, "-B", HERE / file, client, it.addresses(port) if port else sentinels(it)]

    def node(client: str) -> Callable[[System], Command]:
        return lambda it: ["node", HERE / "queues.js", client, sentinels(it)]

    def with_agent(command: Callable[[System], Command]) -> Callable[[System], Command]:
        return lambda it: ["env", f"CONSUL_HTTP_ADDR={it.AGENT}", *command(it)]

    return [
        Row("redis-py", "queue", "Valkey", python("applications.py", "redis-py")),
        Row("ioredis", "queue", "Valkey", node("ioredis")),
        Row("ioredis, with settings", "queue", "Valkey", node("ioredis-with-settings")),
        Row("node-redis", "queue", "Valkey", node("node-redis")),
        Row("RQ", "queue", "Valkey", python("applications.py", "rq")),
        Row("redis-py, a renewed lock", "lease", "Valkey", python("applications.py", "renewed-lock")),
        Row("`CLIENT REPLY OFF`", "no reply", "Valkey", python("applications.py", "reply-off")),
        Row("pymemcache", "counters", "memcached", python("applications.py", "pymemcache", 11211)),
        Row("pymemcache, with settings", "counters", "memcached", python("applications.py", "pymemcache-with-settings", 11211)),
        Row("pymemcache, `noreply`", "no reply", "memcached", python("applications.py", "noreply", 11211)),
        Row("kazoo", "counters", "ZooKeeper", python("applications.py", "kazoo", 2181)),
        Row("Curator", "lock", "ZooKeeper", lambda it: ["java", "Mutex", it.addresses(2181)]),
        Row("etcd's Go client", "counters", "etcd", lambda it: [etcd_counters, it.addresses(2379)]),
        Row("`consul lock`", "lock", "Consul", with_agent(lambda _: ["bash", HERE / "consul_lock.sh", consul])),
        Row("py-consul", "counters", "Consul", with_agent(python("services.py", "py-consul", 2379))),
        Row(
            "urllib, through the gateway",
            "counters",
            "nginx",
            lambda it: python("services.py", "nginx" if it.name == "nginx" else "gateway", 2379)(it),
        ),
        Row("`althing.lock`", "lock", None, python("services.py", "lock", 2379)),
        Row("`althing.transact`", "transactions", None, python("services.py", "transact", 2379)),
        Row("dtmcli", "sagas", None, python("services.py", "dtmcli", 2379)),
        Row("redis-py, an eventual keyspace", "carts", None, python("applications.py", "eventual", Althing.EVENTUAL_PORT)),
        Row("OpenTelemetry's SDK", "traces", None, python("services.py", "opentelemetry", 2379)),
    ]


def by_original(rows: list[Row]) -> list[list[Row]]:
    """The rows without an original are one group."""
    return [[it for it in rows if it.original == original] for original in dict.fromkeys(it.original for it in rows)]


def split(rows: list[Row], cores: int) -> list[list[Row]]:
    """Parts of about the same size. The rows of one original stay together, so that it runs only once."""
    parts: list[list[Row]] = [[] for _ in range(math.ceil(len(rows) / (ROWS_PER_CORE * cores)))]
    for group in sorted(by_original(rows), key=len, reverse=True):
        min(parts, key=len).extend(group)
    return [it for it in parts if it]
