# mypy: disallow-untyped-defs
"""`althing compare` finds every planted difference, and none that is only a follower's lag."""

import json
import signal
import subprocess
import sys
import threading
from collections.abc import Callable

from servers import (
    Member,
    Redis,
    Zookeeper,
    consul,
    etcd,
    member,
    memcached,
    program,
    redis,
    wait_until,
    zookeeper,
)
from starter import free_port

EXIT_CODES = {"same": 0, "different": 3, "incomplete": 4}


def compare(ours: Member, source: str, verdict: str, keys: str = "") -> None:
    done = ours.run("compare", source, "--json")
    assert done.returncode == EXIT_CODES[verdict], done
    result = json.loads(done.stdout)
    found = {it.get("key") or min(it) for it in result["different"] + result["not_compared"]}
    assert result["verdict"] == verdict and found == set(keys.split()), result
    print(f"ok   {result['system']}: {verdict}, {result['equal']} equal {keys}", flush=True)


def under_writes(write: Callable[[int], object], pause: float, check: Callable[[], object]) -> None:
    is_done = threading.Event()

    def repeat() -> None:
        number = 0
        while not is_done.wait(pause):
            write(number := number + 1)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        check()
    finally:
        is_done.set()
        thread.join()


def check_redis() -> None:
    with redis() as source, member("redis") as ours:
        source.pipeline([("set", f"k{number}", number) for number in range(1000)])
        source.pipeline([("hset", "hash", "a", 1, "b", 2), ("zadd", "scores", 1.5, "a"), ("pfadd", "count", *range(500))])
        source.pipeline([("xadd", "stream", "*", "f", "v"), ("xgroup", "create", "stream", "g", 0), ("pfcount", "count")])
        source.pipeline([("xreadgroup", "group", "g", "c", "streams", "stream", ">"), ("set", "session", 1, "ex", 900)])
        source.pipeline([("select", 3), ("sadd", "set", "a", "b"), ("select", 0)])
        with subprocess.Popen([program("althing"), "import", "--follow", source.source, ours.endpoints], stderr=subprocess.DEVNULL) as follow:
            copy = Redis(ours.ports["redis"])
            wait_until(lambda: copy.call("dbsize") == source.call("dbsize"))
            under_writes(
                lambda number: source.pipeline([("incr", f"k{number % 500}"), ("set", f"job{number}", 1), ("del", f"job{number - 20}")]),
                0.005,
                lambda: compare(ours, source.source, "same"),
            )
            follow.send_signal(signal.SIGINT)
        assert follow.returncode == 0
        source.call("config", "set", "min-replicas-to-write", 0)
        under_writes(lambda _: source.call("incr", "k1"), 0.01, lambda: compare(ours, source.source, "incomplete", "k1"))
        copy.pipeline([("del", "k2"), ("set", "extra", 1), ("hset", "hash", "b", 3), ("persist", "session")])
        copy.pipeline([("pfadd", "count", *range(500, 600)), ("xack", "stream", "g", source.call("xrange", "stream", "-", "+")[0][0])])
        copy.pipeline([("function", "load", "#!lua name=a\nredis.register_function('f', function() end)"), ("select", 3), ("del", "set")])
        compare(ours, source.source, "different", "k1 k2 extra hash session count stream set functions")


def check_restricted_redis() -> None:
    with redis() as source, member("redis") as ours:
        source.pipeline([("hset", "hash", "a", 1), ("hexpire", "hash", 900, "fields", 1, "a")])
        ours.must("import", source.source)
        source.call("acl", "setuser", "ann", "on", ">a", "~*", "+@read", "+@connection")
        restricted = source.source.replace("//", "//ann:a@")
        compare(ours, restricted, "same")
        source.pipeline([("acl", "setuser", "ann", "-select"), ("select", 5), ("set", "extra", 1), ("select", 0)])
        compare(ours, restricted, "incomplete", "databases")
        source.call("hpersist", "hash", "fields", 1, "a")
        assert "the expiry time of a field differs" in ours.run("compare", source.source).stdout


def check_nothing_compared() -> None:
    with redis() as source, member("redis") as ours:
        copy = Redis(ours.ports["redis"])
        ours.must("keyspace", "create", "system")
        for itself in (copy.source, ours.etcd.source, ours.consul.source):
            assert "the keyspace itself" in ours.run("compare", itself).stderr, itself
        ours.must("keyspace", "create", "other", "--model=redis")
        ours.must("compare", copy.source, "--keyspace=other")

        copy.call("set", "brief", 1)
        with subprocess.Popen([program("althing"), "compare", source.source, "--json", ours.endpoints], stdout=subprocess.PIPE) as run:
            # Only a recheck asks the source for a key that it lacks.
            wait_until(lambda: "cmdstat_dump" in source.call("info", "commandstats"))
            copy.call("del", "brief")
            result = json.loads(run.communicate()[0])
        assert result["verdict"] != "same" and result["equal"] == 0, result

        for side in (source, copy):
            side.pipeline([it for key in "abcd" for it in (("xadd", key, "1-1", "f", "v"), ("xgroup", "create", key, "g", 0))])
        changes = ("xgroup createconsumer a g idle", "xgroup setid b g 0 entriesread 1", "xsetid c 1-1 entriesadded 9")
        source.pipeline([it.split() for it in changes])
        assert "they differ in 3 streams" in ours.must("compare", source.source).stdout
        source.call("replicaof", "127.0.0.1", free_port())
        compare(ours, source.source, "incomplete", "primary")


def check_etcd() -> None:
    with etcd() as source, member() as ours:
        source.put_all([(f"k{number}", b"v") for number in range(3000)])
        ours.must("import", source.source)
        under_writes(
            lambda number: (source.put(f"k{number}", "w"), ours.etcd.put(f"k{number}", "w")),
            0.005,
            lambda: compare(ours, source.source, "same"),
        )
        ours.etcd.put("k2997", "v", int(ours.etcd.call("POST", "/v3/lease/grant", {"TTL": 900})["ID"]))
        ours.etcd.put("k2998", "other")
        ours.etcd.delete("k2999")
        ours.etcd.put("extra", "")
        compare(ours, source.source, "different", "k2997 k2998 k2999 extra")


def check_zookeeper() -> None:
    with zookeeper() as source, member("zookeeper") as ours:
        source.put_all([("/a", b""), *((f"/a/{number}", b"v") for number in range(500))])
        ours.must("import", str(source.directory))
        compare(ours, source.source, "same")
        source.put_all([("/hidden", b"")], [(31, "digest", "ann:hash")])
        compare(ours, source.source, "incomplete", "/hidden")
        copy = Zookeeper(ours.ports["zookeeper"])
        copy.set("/a/1", b"other")
        copy.put_all([("/acl", b""), ("/extra", b"")], [(1, "world", "anyone")])
        source.put_all([("/acl", b"")])
        compare(ours, source.source, "different", "/a/1 /acl /extra /hidden")


def check_consul() -> None:
    with consul() as source, member() as ours:
        source.put_all([(f"k{number}", b"v") for number in range(500)] + [("empty", b"")])
        ours.must("keyspace", "create", "system")
        ours.must("import", source.source)
        compare(ours, source.source, "same")
        ours.consul.put_all([("k1", b"other"), ("extra", b"")])
        ours.consul.call("PUT", "/v1/kv/k2?flags=1", b"v")
        ours.consul.call("DELETE", "/v1/kv/k3")
        compare(ours, source.source, "different", "k1 k2 k3 extra")


def check_memcached() -> None:
    with memcached() as source, member() as ours:
        done = ours.run("compare", source.source)
        assert done.returncode == 1 and "cannot be compared" in done.stderr, done


CHECKS = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}

if __name__ == "__main__":
    for name in sys.argv[1:] or CHECKS:
        CHECKS[name]()
