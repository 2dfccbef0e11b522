# mypy: disallow-untyped-defs
"""Redis 7.4 and Valkey 9 follow a keyspace under generated commands, kills and changes of leader, and must end equal."""

import argparse
import random
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing

from following import Cluster, assert_equal, catch_up, info, new_cluster, serves
from grammar import NEWER, SPECIFIC, expand, templates
from peers import server
from resp import Connection, Refusal
from starter import free_port, wait_until
from steps import Generator

# What the grammar leaves out, because two servers would answer differently, and what only newer servers know.
UNSTEADY = """
spop $U [$n]; xadd $X [maxlen ~ $n] * a $v; incrbyfloat $S 0.1; hincrbyfloat $H $m 1e-7; zincrby $Z 0.1 $m; zremrangebylex $Z - +
set $S $v (px 30|ex 9000); (pexpire $K 20|expire $K 9000); getex $S px 40; hpexpire $H (15|9000000) fields 2 a $m
hsetex $H (px 25|ex 9000) fields 2 $m $v c $v; (blpop|brpop) $L 0.001; bzpopmin $Z 0.001; xclaim $X $g d 0 $id idle 5000 retrycount 3
copy $K $K db (1|2) [replace]; move $K 1; (swapdb 0 1|ping|ping|ping); georadius {k}G 0 0 9000 km storedist $Z
"""
LONGEST_BRIEF_LIFETIME_SECONDS = 0.1


def generate(seed: int, count: int) -> list[list[str]]:
    generator = Generator(seed, "redis74")
    generator.plain += templates(UNSTEADY + NEWER + SPECIFIC["redis"])
    generator.nested += templates(UNSTEADY)
    commands = [command for step in generator.round(count, restarts=False) for command in step.commands()]
    if seed % 7 == 0:
        commands.insert(0, expand(generator.rng, "(flushall|flushdb|function flush)").split())
    return commands


def write(port: int, commands: list[list[str]]) -> None:
    """The member may die meanwhile."""
    try:
        with closing(Connection(port)) as connection:
            connection.exchange(commands)
    except OSError:
        pass


def settle(followers: list[Connection]) -> int:
    time.sleep(2 * LONGEST_BRIEF_LIFETIME_SECONDS)
    return max(assert_equal(it, int(it.info("master_port"))) for it in followers)


def under_faults(cluster: Cluster, followers: list[Connection], seed: int, rounds: int) -> None:
    rng, compared, size = random.Random(seed), 0, len(cluster.ports)
    for number in range(seed, seed + rounds):
        writer = threading.Thread(target=write, args=(rng.choice(cluster.ports), generate(number, 300)))
        writer.start()
        time.sleep(rng.uniform(0, 0.15))
        follower = rng.choice(followers)
        match number % 6:
            case 0 | 1 as fault:
                victim = cluster.leader() if fault == 0 else cluster.ports.index(int(follower.info("master_port")))
                cluster.kill(victim)
                writer.join()
                write(cluster.ports[victim - 1], generate(-number, 50))
                cluster.restart(victim)
            case 2:
                cluster.run("move-leader", cluster.members[(cluster.leader() + 1) % size].name, "--keyspace", "redis")
            case 3:
                follower.call("client kill type master")
            case 4:
                port = follower.info("master_port")
                follower.call("replicaof no one")
                follower.call(f"replicaof 127.0.0.1 {port}")
            case _:
                follower.call(f"replicaof 127.0.0.1 {rng.choice(cluster.ports)}")
        writer.join()
        compared += settle(followers)
    print(f"{rounds} rounds of generated commands: {compared} keys were equal in Redis and Valkey")


def resumes_elsewhere(cluster: Cluster, followers: list[Connection]) -> None:
    """The second member has restarted, so it fetches what the followers have missed from another."""
    first, second = 0, 1
    for follower in followers:
        follower.call(f"replicaof 127.0.0.1 {cluster.ports[first]}")
        catch_up(follower, cluster.ports[first])
        follower.call(f"replicaof 127.0.0.1 {free_port()}")
    cluster.kill(second)
    write(cluster.ports[2], generate(1, 100))
    cluster.restart(second)
    # One comes before the second member has heard of the others, and one after the first has died.
    followers[0].call(f"replicaof 127.0.0.1 {cluster.ports[second]}")
    catch_up(followers[0], cluster.ports[second])
    cluster.kill(first)
    wait_until(lambda: serves(cluster.ports[second]))
    followers[1].call(f"replicaof 127.0.0.1 {cluster.ports[second]}")
    settle(followers)
    stats = info(cluster.ports[second], "stats")
    assert (stats["sync_full"], stats["sync_partial_ok"]) == ("0", "2"), stats
    cluster.restart(first)
    print("both resumed at another member, which had restarted")


def holds_only_committed_writes(cluster: Cluster, followers: list[Connection]) -> None:
    """A leader logs a write that reaches nobody else, and dies. The others then go on without it."""
    leader = cluster.leader()
    for follower in followers:
        follower.call(f"replicaof 127.0.0.1 {cluster.ports[leader]}")
        catch_up(follower, cluster.ports[leader])
    others = [member for member in range(len(cluster.ports)) if member != leader]
    with closing(Connection(cluster.ports[leader])) as doomed:
        cluster.signal_others(leader, signal.SIGSTOP)
        doomed.socket.sendall(b"set uncommitted 1\r\n")
        for _ in range(50):
            assert [follower.call("exists uncommitted") for follower in followers] == [0, 0]
            time.sleep(0.02)
    for member in range(len(cluster.ports)):
        cluster.kill(member)
    for member in others:
        cluster.members[member].start()
    wait_until(lambda: all(serves(cluster.ports[member]) for member in others))
    cluster.restart(leader)
    settle(followers)
    assert [follower.call("exists uncommitted") for follower in followers] == [0, 0]
    print("a write that only the leader had logged reached no follower")


def reports(cluster: Cluster, followers: list[Connection]) -> None:
    port, members = cluster.ports[cluster.leader()], len(cluster.ports) // 2
    for follower in followers:
        follower.call(f"replicaof 127.0.0.1 {port}")
        catch_up(follower, port)
    with closing(Connection(port)) as client:
        assert client.pipeline(["set confirmed 1", f"wait {members + 2} 20000"]) == ["OK", members + 2]
        assert [follower.call("get confirmed") for follower in followers] == ["1", "1"]
        role, offset, listed = client.call("role")
        assert role == "master" and offset > 0 and {int(it[1]) for it in listed} == {it.port for it in followers}
        assert info(port)["master_replid"] == followers[0].info("master_replid")
        followers[0].call("client pause 1000 write")
        assert client.pipeline(["set confirmed 2", f"wait {members + 2} 300"])[1] < members + 2
        assert client.call("client kill type replica") == 2
    settle(followers)


def eviction(cluster: Cluster, followers: list[Connection]) -> None:
    with closing(Connection(cluster.ports[0])) as client:
        client.pipeline(["flushall", "config set maxmemory 100000 maxmemory-policy allkeys-lru"])
        client.pipeline([f"set cached{number} {'x' * 900}" for number in range(400)])
        assert 0 < settle(followers) < 200
        client.call("config set maxmemory 0 maxmemory-policy noeviction")


def follow_raw(port: int, *requests: str) -> Connection:
    """A follower that reads nothing after the reply to its PSYNC."""
    connection = Connection(port)
    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    replies = connection.pipeline([*requests, "psync ? -1"])
    assert replies[-1].startswith("FULLRESYNC"), replies
    return connection


def cuts_off_a_slow_follower(cluster: Cluster) -> None:
    port = cluster.ports[0]
    with closing(Connection(port)) as client, closing(follow_raw(port)):
        # Each call is short in the log, and a mebibyte in the stream.
        client.call("setrange large 1048575 x")
        for written_mib in range(400):
            assert client.call("bitop or copy large") == 1 << 20
            if int(info(port)["repl_backlog_histlen"]) < (written_mib - 50) << 20:
                break
        wait_until(lambda: info(port)["connected_slaves"] == "0", 10)
        assert 200 < written_mib < 300 and int(info(port)["repl_backlog_histlen"]) < 20 << 20, written_mib
        client.call("flushall")
    print(f"a follower that read nothing was cut off after {written_mib} MiB")


def tools(cluster: Cluster, cli: str) -> None:
    port = cluster.ports[0]
    with closing(Connection(port)) as client:
        client.pipeline(["flushall", "set before 1"])
        command = ["stdbuf", "-oL", cli, "-p", str(port), "--replica"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
            try:
                wait_until(lambda: "state=online" in info(port).get("slave0", ""))
                client.call("incrbyfloat before 0.5")
                assert process.stdout and any(line.strip() == '"SET","before","1.5"' for line in process.stdout)
            finally:
                process.kill()
    print("redis-cli --replica shows the effects of writes")


def imports(cluster: Cluster, followers: list[Connection], cli: str) -> None:
    """The file has a value that is imported in parts."""
    port, file = cluster.ports[0], str(cluster.members[0].directory / "dump.rdb")
    write(port, [["setrange", "large", "3000000", "x"]])
    subprocess.run([cli, "-p", str(port), "--rdb", file], check=True, capture_output=True)
    write(port, [["flushall"], ["function", "flush"]])
    cluster.run("import", file)
    assert settle(followers) > 1
    print("an import of what `--rdb` had saved reached the followers")


def import_from(cluster: Cluster, port: int, keyspace: str, meanwhile: Callable[[], object]) -> None:
    command = cluster.command("import", "--keyspace", keyspace, "--follow", f"redis://127.0.0.1:{port}")
    with subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stderr and any("following" in line for line in process.stderr)
            meanwhile()
            process.send_signal(signal.SIGINT)
            said = process.communicate(timeout=120)[1]
            assert process.returncode == 0 and "none differs" in said, said
        finally:
            process.kill()


def shards(cluster: Cluster, followers: list[Connection]) -> None:
    """The cluster has one member, which is primary of all shards."""
    cluster.run("keyspace", "create", "second", "--model", "redis", "--shards", "3")
    port = cluster.second_ports[0]
    wait_until(lambda: serves(port))

    def work() -> None:
        lines = [line for number in range(100) for line in (f"rpush list{number} x", f"sadd set{number} a b", f"spop set{number}")]
        write(port, [line.split() for line in lines])

    def assert_all_equal() -> None:
        assert [assert_equal(follower, port, (0,)) for follower in followers] == [200, 200]

    work()
    for follower in followers:
        follower.call(f"replicaof 127.0.0.1 {port}")
    assert_all_equal()
    for follower in followers:
        follower.call("client kill type master")
        work()
    assert_all_equal()
    assert info(port, "stats")["sync_partial_ok"] == "2"
    write(port, [["flushall"]])
    work()
    assert_all_equal()
    cluster.run("keyspace", "reshard", "second", "--shards", "2")
    work()
    assert_all_equal()
    write(cluster.ports[0], [["flushall"], ["function", "flush"]])
    import_from(cluster, port, "redis", work)
    print("three shards reached one follower across a break, a flush and a reshard, and `import --follow` copied them")


def one_shard_each(cluster: Cluster, followers: list[Connection]) -> None:
    """A follower keeps its shard when the leader moves, and its data when a reshard takes slots from it."""
    cluster.run("keyspace", "create", "second", "--model", "redis", "--shards", "2")
    wait_until(lambda: all(map(serves, cluster.second_ports)))
    ports = cluster.second_ports[:2]

    def lead(members: list[int]) -> None:
        for shard, member in enumerate(members):
            cluster.run("move-leader", cluster.members[member].name, "--keyspace", "second", "--shard", str(shard))

    def write_and_await(round_number: int) -> None:
        # The first key is in the first half of the slots, and the other in the second.
        keys = ["b", "a"]
        for follower, key in zip(followers, keys, strict=True):

            def has_arrived(follower: Connection = follower, key: str = key) -> bool:
                for port in ports:
                    write(port, [["set", key, str(round_number)]])
                return bool(follower.pipeline([f"get {key}", "keys *"]) == [str(round_number), [key]])

            wait_until(has_arrived)

    lead([0, 1])
    for follower, port in zip(followers, ports, strict=True):
        follower.call(f"replicaof 127.0.0.1 {port}")
    write_and_await(1)
    lead([1, 0])
    for follower in followers:
        follower.call("client kill type master")
    write_and_await(2)
    assert [info(port, "stats")["sync_full"] for port in ports] == ["1", "1"]
    cluster.run("keyspace", "reshard", "second", "--shards", "3")
    with closing(Connection(ports[0])) as client:
        known = followers[0].info("master_replid")
        wait_until(lambda: "a reshard has changed" in client.pipeline([f"psync {known} 1"])[0], 20)
    assert [(it.info("master_link_status"), it.call("dbsize")) for it in followers] == [("down", 1)] * 2
    print("followers kept their shards across leader moves, and their data across a reshard")


def rights(cluster: Cluster) -> None:
    port = cluster.ports[0]
    cluster.run("user", "add", "root:secret")
    cluster.run("auth", "enable")
    with closing(Connection(port)) as root:
        root.call("auth root secret")
        for name, rules in (("reader", "%R~* +psync"), ("partial", "~app:* +@all"), ("plain", "~* +@read")):
            root.call(f"acl setuser {name} on >secret {rules}")
        for login in ("ping", "auth partial secret", "auth plain secret"):
            with closing(Connection(port)) as client:
                for reply in client.pipeline([login, "psync ? -1", "sync"])[1:]:
                    assert isinstance(reply, Refusal) and reply.startswith(("NOPERM", "NOAUTH")), (login, reply)
        with closing(follow_raw(port, "auth reader secret")):
            wait_until(lambda: "user=reader" in root.call("client list type replica"))
            root.call("acl setuser reader resetkeys %R~app:*")
            wait_until(lambda: "user=reader" not in root.call("client list type replica"), 10)
    print("only a user who may read all keys can follow, and only for as long")


def start_followers(stack: ExitStack, cluster: Cluster) -> list[Connection]:
    flags = ("--repl-diskless-load", "swapdb")
    cluster.run("keyspace", "update", "redis", "--set", "follower-version=7.4")
    followers = [stack.enter_context(server("redis74")), stack.enter_context(server("valkey", *flags))]
    write(cluster.ports[0], [*generate(3, 200), ["hsetex", "timed", "ex", "9000", "fields", "1", "a", "1"], ["hset", "timed", "b", "2"]])
    for follower, port in zip(followers, cluster.ports * 2, strict=False):
        follower.call(f"replicaof 127.0.0.1 {port}")
    settle(followers)
    return followers


def briefly(program: str) -> None:
    with new_cluster(program, 1) as cluster, server("redis74") as follower:
        cluster.run("keyspace", "update", "redis", "--set", "follower-version=7.4")
        write(cluster.ports[0], generate(1, 150))
        follower.call(f"replicaof 127.0.0.1 {cluster.ports[0]}")
        catch_up(follower, cluster.ports[0])
        write(cluster.ports[0], generate(2, 300))
        print(f"{settle([follower])} keys are equal in a Redis that follows")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; REDIS74_SERVER and VALKEY_SERVER name the followers")
    parser.add_argument("--cli", default="valkey-cli", help="redis-cli or valkey-cli")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=30, help="with three members")
    parser.add_argument("--briefly", action="store_true", help="only one member and Redis, without faults")
    options = parser.parse_args()
    if options.briefly:
        briefly(options.althing)
        return
    with new_cluster(options.althing, 3) as cluster, ExitStack() as stack:
        followers = start_followers(stack, cluster)
        under_faults(cluster, followers, options.seed, options.rounds)
        resumes_elsewhere(cluster, followers)
        holds_only_committed_writes(cluster, followers)
        reports(cluster, followers)
        eviction(cluster, followers)
        one_shard_each(cluster, followers)
    with new_cluster(options.althing, 1) as cluster:
        cuts_off_a_slow_follower(cluster)
        tools(cluster, options.cli)
        with ExitStack() as stack:
            followers = start_followers(stack, cluster)
            imports(cluster, followers, options.cli)
            shards(cluster, followers)
        rights(cluster)


if __name__ == "__main__":
    main()
