"""`althing fallback` with a real Redis 7.0 and its Sentinels. OLD_SERVER names the program."""

import argparse
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from following import Cluster, as_map, info, new_cluster, refused_commands, serves
from peers import server
from resp import Connection, Refusal
from starter import free_port, wait_until

PASSWORD = "secret"


@contextmanager
def old_server(*flags: str) -> Iterator[Connection]:
    with server("old", "--repl-diskless-sync-delay", "0", *flags) as connection:
        if "--requirepass" in flags:
            connection.call(f"auth {PASSWORD}")
        yield connection


@contextmanager
def sentinel(master: Connection) -> Iterator[Connection]:
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "sentinel.conf")
        config.write_text(
            f"bind 127.0.0.1\nport {port}\nrequirepass watch\nsentinel monitor jobs 127.0.0.1 {master.port} 2\n"
            f"sentinel auth-pass jobs {PASSWORD}\nsentinel down-after-milliseconds jobs 5000\nsentinel failover-timeout jobs 10000\n"
        )
        with subprocess.Popen([os.environ["OLD_SERVER"], config, "--sentinel"], cwd=directory, stdout=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: info(port))
                connection = Connection(port)
                connection.call("auth watch")
                yield connection
            finally:
                process.kill()


def url(old: Connection, login: str = "") -> str:
    return f"redis://{login}127.0.0.1:{old.port}"


def output(cluster: Cluster, *arguments: str) -> tuple[int, str]:
    done = subprocess.run(cluster.command(*arguments), capture_output=True, text=True, check=False)
    return done.returncode, done.stderr + done.stdout


def expect(cluster: Cluster, code: int, text: str, *arguments: str) -> None:
    status, said = output(cluster, "fallback", *arguments)
    print(said, end="", flush=True)
    assert status == code and text in said, (arguments, status, said)


def await_output(cluster: Cluster, text: str, *arguments: str) -> None:
    def is_said() -> bool:
        time.sleep(0.5)
        return text in output(cluster, *arguments)[1]

    wait_until(is_said, 60, what=f"{arguments} says {text!r}")


def move_in(cluster: Cluster, source: str) -> None:
    command = cluster.command("import", "--keyspace", "redis", "--follow", source)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        assert any(line.startswith("following") for line in process.stderr)
        process.send_signal(signal.SIGINT)
        rest = process.stderr.read()
        assert process.wait() == 0, rest


def write_until_refused(connection: Connection) -> int:
    """Returns how many orders were acknowledged."""
    count = 0
    while not isinstance(reply := connection.pipeline([f"rpush {{a}}orders {count}"])[0], Refusal):
        count += 1
        connection.pipeline([f"set {{a}}session{count % 50} {count} px 300", f"xadd {{a}}log maxlen 5 * n {count}"])
        time.sleep(0.005)
    assert reply.startswith("READONLY"), reply
    return count


def keeps_own_writes(program: str) -> None:
    """`set` erases nothing that only the server has."""
    with new_cluster(program, 1) as cluster, old_server() as old, tempfile.TemporaryDirectory() as directory:
        ours = Connection(cluster.ports[0])
        ours.call("pfadd visitors ann")
        old.call("pfadd visitors ann bob")
        expect(cluster, 1, "cannot be compared in full", "set", url(old))
        ours.call("del visitors")
        old.call("del visitors")
        old.call("mset a 1 b 2")
        expect(cluster, 1, "2 of its keys are missing or differ", "set", url(old))
        expect(cluster, 1, "member of an Althing cluster", "set", url(ours))
        # With an earlier expiry, the server's counters would explain a deletion.
        old.call("set brief 1 px 1")
        move_in(cluster, url(old))
        old.call("config set min-replicas-to-write 0")
        ours.call("set a newer")
        old.call("del b")
        expect(cluster, 1, 'a deletion on "b"', "set", url(old))
        old.call("rpush orders late")
        expect(cluster, 1, 'RPUSH on "orders"', "set", url(old))
        assert (old.info("role"), old.call("llen orders")) == ("master", 1)
        saved = Path(directory, "old.rdb")
        expect(cluster, 0, "is current", "set", url(old), "--save", str(saved))
        assert b"late" in saved.read_bytes() and old.call("mget a b") == ["newer", "2"]
        old.call("replicaof no one")
        old.call("set again 1")
        expect(cluster, 1, "would erase them", "set", url(old))
        expect(cluster, 1, "exists already", "set", url(old), "--save", str(saved))
        expect(cluster, 1, "is not connected", "switch", url(old))


def respects_limits(program: str) -> None:
    """Neither a fallback nor a plain follower is sent what it cannot hold."""
    flags = ["--rename-command", "RESTORE", "", "--rename-command", "FLUSHDB", "", "--databases", "2"]
    with new_cluster(program, 1) as cluster, old_server(*flags) as old, old_server() as plain:
        ours = Connection(cluster.ports[0])
        assert old.call("command info hexpire") == [None], "this needs a Redis before 7.4"
        old.call("set gone 1")
        move_in(cluster, url(old))
        ours.call("incr gone")
        plain.call(f"replicaof 127.0.0.1 {ours.port}")
        expect(cluster, 0, "has no RESTORE", "set", url(old))
        for lines in (["flushall", "zadd z 1 a"], ["multi", "zunionstore all 1 z", "set order new", "exec"]):
            ours.pipeline(lines)
            await_output(cluster, "and is current", "fallback", "status")
            assert sorted(old.call("keys *")) == sorted(ours.call("keys *"))

        wait_until(lambda: plain.pipeline(["get order"]) == ["new"])
        ours.pipeline(["multi", "hset cart book 1", "hexpire cart 9000 fields 1 book", "set order paid", "exec"])
        assert ours.call("wait 1 500") == 0
        expect(cluster, 3, "is cut off: the keyspace has hash fields that expire", "status")
        expect(cluster, 1, "is cut off", "switch", url(old))
        await_output(cluster, f"the follower 127.0.0.1:{plain.port}", "doctor")
        assert old.call("get order") == plain.call("get order") == "new"
        ours.pipeline(["move z 2", "hpersist cart fields 1 book"])
        await_output(cluster, "it has no database 2", "fallback", "status")
        ours.pipeline(["select 2", "del z", "select 0"])
        wait_until(lambda: old.pipeline(["get order"]) == plain.pipeline(["get order"]) == ["paid"])
        assert refused_commands(old) == refused_commands(plain) == 0

        old.pipeline(["config set replica-read-only no", "set order forged", "expire cart 900", "set extra 1"])
        await_output(cluster, "and is current", "fallback", "status")
        expect(cluster, 1, "differs from the keyspace in 3 keys", "switch", url(old))
        assert (ours.call("incr writable"), old.info("role")) == (1, "slave")
        expect(cluster, 0, "has no fallback", "remove")
        wait_until(lambda: old.info("master_link_status") == "down")
        assert old.call("get order") == "forged"


def evicts_unused_keys(program: str) -> None:
    """A full cache keeps the keys that are in use, although it knows them only from its snapshot."""
    used = [f"session:{it}" for it in range(500)]
    for policy in ("allkeys-lru", "allkeys-lfu"):
        flags = ["--maxmemory-policy", policy, "--maxmemory-samples", "10"]
        with new_cluster(program, 1) as cluster, old_server(*flags) as old:
            ours = Connection(cluster.ports[0])
            ours.call(f"config set maxmemory-policy {policy} lfu-log-factor 0")
            for batch in range(10):
                ours.pipeline([f"set cache:{batch}:{it} {it:0500}" for it in range(1000)])
            # Redis counts idle times in seconds.
            time.sleep(3)
            ours.pipeline([f"incr {key}" for key in used] * 5)
            expect(cluster, 0, "is current", "set", url(old))
            old.call(f"config set maxmemory {int(old.info('used_memory')) * 95 // 100}")
            expect(cluster, 0, "is a full cache", "switch", url(old))
            wait_until(lambda: int(old.info("evicted_keys")) > 300)
            kept = old.call(f"exists {' '.join(used)}")
            assert kept == len(used), f"{policy} has evicted {len(used) - kept} keys that were in use"


def goes_back_with_sentinels(program: str) -> None:
    """Sentinel neither undoes the way back nor stays suspended, and a writer that nobody stops loses nothing."""
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        cluster = stack.enter_context(new_cluster(program, 3))
        old, replica = (stack.enter_context(old_server("--requirepass", PASSWORD, "--masterauth", PASSWORD)) for _ in range(2))
        replica.call(f"replicaof 127.0.0.1 {old.port}")
        old.pipeline([f"set job:{number} waiting" for number in range(2000)])
        sentinels = [stack.enter_context(sentinel(old)) for _ in range(2)]

        def views(field: str) -> set[Any]:
            return {as_map(it.call("sentinel master jobs"))[field] for it in sentinels}

        wait_until(lambda: views("num-slaves") == views("num-other-sentinels") == {"1"})
        source, login = url(old, f":{PASSWORD}@"), "--sentinel-login=:watch"
        cluster.enable_authentication()
        move_in(cluster, source)
        writer, consumer = Connection(cluster.ports[1]), Connection(cluster.ports[2])
        for connection in (writer, consumer):
            connection.call(f"auth {PASSWORD}")
        orders, popped = pool.submit(write_until_refused, writer), pool.submit(consumer.pipeline, ["blpop idle 0"])
        expect(cluster, 1, "NOAUTH", "set", source)
        assert old.info("role") == "master"
        for _ in range(2):
            expect(cluster, 0, "is current", "set", source, login)
        wait_until(lambda: views("flags") == {"s_down,master"} and min(map(int, views("s-down-time"))) > 4000)
        assert (replica.info("role"), views("port")) == ("slave", {str(old.port)})

        for _ in range(2):
            expect(cluster, 0, "the keyspace redis is read-only", "switch", source, login)
        assert old.call("lrange {a}orders 0 -1") == [str(number) for number in range(orders.result(60))]
        assert popped.result(60)[0].startswith("READONLY")
        assert (views("flags"), views("quorum"), old.call("config get replica-announce-ip")[1]) == ({"master"}, {"2"}, "")
        old.call("set after 1")
        expect(cluster, 1, "lacks all later writes", "set", source, login)
        expect(cluster, 1, "--reopen", "remove")

        wait_until(lambda: replica.pipeline(["get after"]) == ["1"] and views("num-slaves") == {"1"})
        os.kill(int(old.info("process_id")), signal.SIGKILL)
        wait_until(lambda: views("port") == {str(replica.port)}, what="Sentinel fails over")
        expect(cluster, 0, "takes writes", "remove", "--reopen")
        writer.call("set reopened 1")


def outlives_members(program: str) -> None:
    """The other members miss a fallback whose member has died, and it can take over from a cluster without a quorum."""
    with new_cluster(program, 3) as cluster, old_server() as old:
        expect(cluster, 0, "is current", "set", url(old))
        first = cluster.ports.index(int(old.info("master_port")))
        second, last = (first + 1) % 3, (first + 2) % 3
        cluster.kill(first)
        await_output(cluster, f"the fallback 127.0.0.1:{old.port}", "doctor")
        with urlopen(f"{cluster.members[last].url}/metrics") as page:
            assert b'althing_redis_fallback_current{keyspace="redis"} 0' in page.read()
        with closing(Connection(cluster.ports[last])) as ours:
            ours.call("set order paid")
            expect(cluster, 0, "is current", "set", url(old))
            assert ours.info("role") == "master"
            cluster.kill(second)
            wait_until(lambda: info(ours.port).get("master_link_status") == "down")
            assert (ours.info("role"), ours.call("role")[0]) == ("slave", "slave")
        expect(cluster, 0, "the keyspace is not fenced", "switch", url(old), "--force")
        assert old.call("getdel order") == "paid"
        cluster.restart(second)
        wait_until(lambda: info(cluster.ports[last]).get("role") == "master")
        expect(cluster, 0, "the keyspace redis is read-only", "switch", url(old), "--force")


def takes_all_shards(program: str) -> None:
    """One server takes over from several shards, but not while it would fail as a master."""
    with ThreadPoolExecutor() as pool, new_cluster(program, 1) as cluster, old_server() as old:
        cluster.run("keyspace", "create", "second", "--model", "redis", "--shards", "3")
        wait_until(lambda: serves(cluster.second_ports[0]))
        ours, writes = Connection(cluster.second_ports[0]), [f"set job:{number} 1" for number in range(100)]
        ours.pipeline(writes)
        orders = pool.submit(write_until_refused, Connection(ours.port))
        expect(cluster, 0, "is current", "set", url(old), "--keyspace=second")
        for settings, problem in [
            ("maxmemory 100kb maxmemory-policy allkeys-lru", "would evict keys"),
            ("maxmemory 0 min-replicas-to-write 1", "it has 0 replicas"),
        ]:
            old.call(f"config set {settings}")
            expect(cluster, 1, problem, "switch", url(old), "--keyspace=second")
        old.call("config set min-replicas-to-write 0")
        expect(cluster, 0, "is read-only", "switch", url(old), "--keyspace=second")
        assert (len(old.call("keys job:*")), old.call("llen {a}orders")) == (100, orders.result(60))
        assert all(reply.startswith("READONLY") for reply in ours.pipeline(writes))


def sends_listeners_away(program: str) -> None:
    """After a switch, nobody waits at the keyspace, and its members lead clients to the fallback."""
    with new_cluster(program, 1) as cluster, old_server() as old:
        ours, subscriber, reader, watcher = (Connection(cluster.ports[0]) for _ in range(4))
        expect(cluster, 0, "is current", "set", url(old))
        subscriber.call("subscribe news")
        watcher.call("subscribe +switch-master")
        reader.send([["xread", "block", "0", "streams", "log", "$"]])
        wait_until(lambda: ours.info("blocked_clients") == "1")
        expect(cluster, 0, "is read-only", "switch", url(old))
        assert watcher.read()[2] == f"redis 127.0.0.1 {ours.port} 127.0.0.1 {old.port}"
        assert reader.read().startswith("READONLY")
        assert subscriber.input.read() == b""
        refused = ours.pipeline(["publish news late", "subscribe news", "xread block 0 streams log $"])
        assert all(reply.startswith("READONLY") for reply in refused), refused
        assert (ours.info("role"), ours.info("master_port")) == ("slave", str(old.port))
        assert ours.call("role")[:3] == ["slave", "127.0.0.1", old.port]
        assert ours.call("sentinel get-master-addr-by-name redis") == ["127.0.0.1", str(old.port)]
        expect(cluster, 0, "takes writes", "remove", "--reopen")
        wait_until(lambda: ours.info("role") == "master")
        assert ours.call("publish news again") == 0


def outlasts_its_fence(program: str) -> None:
    """A switch that hangs until writes have resumed blames the fence, and not the fallback."""
    with new_cluster(program, 1) as cluster, old_server() as old:
        ours = Connection(cluster.ports[0])
        ours.pipeline(["rpush orders " + "abc " * 5000] * 10)
        expect(cluster, 0, "is current", "set", url(old))

        def is_fenced() -> bool:
            return isinstance(ours.pipeline(["rpush orders new"])[0], Refusal)

        with subprocess.Popen(cluster.command("fallback", "switch", url(old)), stderr=subprocess.PIPE, text=True) as process:
            while not is_fenced():
                assert process.poll() is None
            process.send_signal(signal.SIGSTOP)
            try:
                wait_until(lambda: not is_fenced(), 60, what="the fence ends")
            finally:
                process.send_signal(signal.SIGCONT)
            said = process.communicate()[1]
        assert process.returncode == 1 and "the fence has ended before the comparison" in said, said
        assert old.info("role") == "slave"
        expect(cluster, 0, "is read-only", "switch", url(old))
        assert old.call("lrange orders 0 -1") == ours.call("lrange orders 0 -1")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing")
    program = parser.parse_args().althing
    for check in (
        keeps_own_writes,
        respects_limits,
        evicts_unused_keys,
        takes_all_shards,
        sends_listeners_away,
        outlasts_its_fence,
        outlives_members,
        goes_back_with_sentinels,
    ):
        check(program)
        print(f"ok {check.__name__}", flush=True)


if __name__ == "__main__":
    main()
