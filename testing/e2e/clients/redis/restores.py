"""Restores into a cluster that is in use: what its clients, fallback and followers are told, and `--prefix`. OLD_SERVER names a Redis."""

import argparse
import json
import re
import shlex
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, closing, suppress
from pathlib import Path
from threading import Event

from fallback import await_output, expect, old_server, output, url
from following import Cluster, new_cluster, serves
from resp import Connection, Typed
from starter import wait_until

REPLACE = ("snapshot", "restore", "backup", "--keyspace", "redis", "--replace")


def says(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    status, said = output(cluster, *arguments)
    print(said, end="", flush=True)
    assert status == code, (arguments, status, said)
    return said


def call(cluster: Cluster, line: str) -> object:
    wait_until(lambda: serves(cluster.ports[0]))
    with closing(Connection(cluster.ports[0])) as connection:
        return connection.call(line)


def await_silence(cluster: Cluster) -> None:
    wait_until(lambda: "is cut off" not in output(cluster, "doctor")[1], 60)


def names_a_fallback_until_it_is_back(program: str) -> None:
    with new_cluster(program, 3) as cluster, old_server() as old, old_server() as follower:
        expect(cluster, 0, "is current", "set", url(old))
        follower.call(f"replicaof 127.0.0.1 {cluster.ports[1]}")
        call(cluster, "set order paid")
        says(cluster, "snapshot", "save", "--all", "backup")
        call(cluster, "set later only-there")
        wait_until(lambda: old.call("dbsize") == follower.call("dbsize") == 2)
        assert "is cut off" not in output(cluster, "doctor")[1]

        said = says(cluster, *REPLACE)
        assert f"the fallback 127.0.0.1:{old.port} is cut off" in said and "the follower" not in said
        await_output(cluster, f"the fallback 127.0.0.1:{old.port} is cut off", "doctor")
        expect(cluster, 3, "is cut off", "status")
        wait_until(lambda: follower.call("dbsize") == 1)
        expect(cluster, 1, "--save", "set", url(old))
        assert (old.call("dbsize"), old.info("role")) == (2, "slave")

        (command,) = re.findall(r"`althing (fallback set .*?)`", said)
        assert "is current" in says(cluster, *shlex.split(command))
        assert b"only-there" in Path("fallback-redis.rdb").read_bytes() and old.call("dbsize") == 1
        await_silence(cluster)

        said = says(cluster, "keyspace", "delete", "redis", "--yes")
        for name in (f"the fallback 127.0.0.1:{old.port} is cut off", f"the follower 127.0.0.1:{follower.port} is cut off"):
            assert name in said
            await_output(cluster, name, "doctor")
        expect(cluster, 0, "has no fallback", "remove")
        assert "is cut off" not in says(cluster, "snapshot", "restore", "backup", "--keyspace", "redis")
        await_silence(cluster)


def names_the_fallback_of_a_memory_only_keyspace(program: str) -> None:
    with new_cluster(program, 1) as cluster, old_server() as old:
        says(cluster, "keyspace", "create", "second", "--model", "redis", "--durability", "none")
        wait_until(lambda: serves(cluster.second_ports[0]))
        expect(cluster, 0, "is current", "set", url(old), "--keyspace", "second")
        cluster.kill(0)
        cluster.restart(0)
        await_output(cluster, f"the fallback 127.0.0.1:{old.port} is cut off", "doctor")
        wait_until(lambda: serves(cluster.second_ports[0]))
        expect(cluster, 0, "is current", "set", url(old), "--keyspace", "second", "--save", "old.rdb")
        await_silence(cluster)


def answers_waiting_clients(program: str) -> None:
    is_over = Event()

    def longest_read(port: int) -> float:
        longest = 0.0
        while not is_over.is_set():
            with suppress(OSError), closing(Connection(port)) as connection:
                while not is_over.is_set():
                    started = time.monotonic()
                    try:
                        connection.pipeline(["get order"])
                    finally:
                        longest = max(longest, time.monotonic() - started)
                    time.sleep(0.002)
        return longest

    with new_cluster(program, 3) as cluster, ThreadPoolExecutor(9) as threads:
        call(cluster, "set order paid")
        says(cluster, "snapshot", "save", "--all", "backup")
        popping, tracking = Connection(cluster.ports[1]), Connection(cluster.ports[2])
        tracking.pipeline(["hello 3", "client tracking on", "get order"])
        popping.send([["blpop", "jobs", 0]])
        readers = [threads.submit(longest_read, port) for port in cluster.ports * 3]
        try:
            says(cluster, *REPLACE)
        finally:
            is_over.set()
        waits = [reader.result() for reader in readers]
        assert max(waits) < 10, waits
        for connection in (popping, tracking):
            connection.socket.settimeout(10)
            connection.input.read()  # it ends when the member closes the connection


def brings_back_a_prefix_of_redis(program: str) -> None:
    with new_cluster(program, 1) as cluster, closing(Connection(cluster.ports[0])) as ours:
        restore = ("snapshot", "restore", "backup", "--keyspace", "redis", "--prefix", "cart:")
        ours.pipeline(["mset cart:1 milk cart:2 eggs cart:3 tea other kept", "rpush cart:jobs a", "set cart:brief x px 3000"])
        ours.pipeline(["setrange cart:large 20000000 z", "select 2", "hset cart:4 a b", "expire cart:4 1000", "select 0"])
        says(cluster, "snapshot", "save", "--all", "backup")
        ours.pipeline(["del cart:1 cart:jobs cart:large other", "mset cart:2 bad cart:new new", "select 2", "flushdb", "select 0"])
        wait_until(lambda: not ours.call("exists cart:brief"))
        popping, tracking = Connection(ours.port), Connection(ours.port)
        tracking.pipeline(["hello 3", "client tracking on", "get cart:1"])
        popping.send([["blpop", "cart:jobs", 0]])

        plan = json.loads(cluster.run(*restore, "--dry-run", "--json"))["plan"]
        names = {kind: sorted(it["key"] for it in plan[kind]) for kind in ("missing", "changed", "added")}
        assert names == {"missing": ["cart:1", "cart:4", "cart:jobs", "cart:large"], "changed": ["cart:2"], "added": ["cart:new"]}
        assert (plan["same"], plan["skipped"], ours.call("get cart:1")) == (1, 1, None)

        assert "0 overwritten, 0 deleted" in says(cluster, *restore)
        assert popping.read() == ["cart:jobs", "a"] and tracking.read() == Typed(">", ["invalidate", ["cart:1"]])
        assert ours.call("mget cart:1 cart:2 cart:new other") == ["milk", "bad", "new", None]
        size, _, seconds, _ = ours.pipeline(["strlen cart:large", "select 2", "ttl cart:4", "select 0"])
        assert size == 20000001 and 0 < seconds < 1000 and not list(Path().glob("replaced-*"))

        assert "1 keys brought back, 1 overwritten, 1 deleted" in says(cluster, *restore, "--replace")
        assert ours.call("mget cart:2 cart:new other") == ["eggs", None, None]
        assert "0 keys brought back, 0 overwritten, 0 deleted" in says(cluster, *restore, "--replace")
        (saved,) = Path().glob("replaced-*")
        says(cluster, "snapshot", "restore", str(saved), *restore[3:], "--replace")
        assert ours.call("mget cart:2 cart:new") == ["bad", "new"]


def brings_back_a_prefix_of_etcd(program: str) -> None:
    with new_cluster(program, 1) as cluster:
        restore = ("snapshot", "restore", "backup", "--keyspace", "default", "--prefix", "app/")
        many = [f"app/many/{number}" for number in range(130)]
        for key in ("app/changed", "app/same", "app0", *many):
            cluster.run("put", key, "old")
        lease = str(json.loads(cluster.run("lease", "grant", "600", "--json"))["id"])
        cluster.run("put", "app/lock", "held", "--lease", lease)
        says(cluster, "snapshot", "save", "--all", "backup")
        for arguments in (
            ("del", "app/many/", "--prefix"),
            ("del", "app/lock"),
            ("del", "app0"),
            ("put", "app/changed", "new"),
            ("put", "app/added", "new"),
        ):
            cluster.run(*arguments)

        def keys() -> list[str]:
            return sorted(cluster.run("get", "app", "--prefix", "--keys-only").split())

        said = says(cluster, *restore)
        assert "1 skipped" in said and "130 keys brought back, 0 overwritten, 0 deleted" in said
        assert keys() == sorted(["app/added", "app/changed", "app/same", *many]) and cluster.run("get", "app/changed") == "new\n"
        assert "0 keys brought back, 1 overwritten, 1 deleted" in says(cluster, *restore, "--replace")
        assert keys() == sorted(["app/changed", "app/same", *many]) and cluster.run("get", "app/changed") == "old\n"
        assert "--keyspace" in says(cluster, "snapshot", "restore", "backup", "--prefix", "app/", code=1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing")
    program = str(Path(parser.parse_args().althing).resolve())
    for check in (
        brings_back_a_prefix_of_etcd,
        brings_back_a_prefix_of_redis,
        answers_waiting_clients,
        names_a_fallback_until_it_is_back,
        names_the_fallback_of_a_memory_only_keyspace,
    ):
        with tempfile.TemporaryDirectory() as directory, chdir(directory):
            check(program)
        print(f"ok {check.__name__}", flush=True)


if __name__ == "__main__":
    main()
