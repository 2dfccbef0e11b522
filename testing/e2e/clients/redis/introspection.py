"""What a keyspace says about itself: `INFO`, `CONFIG`, `MEMORY`, `MONITOR` and `CLUSTER`, beside Redis 7.4 and Valkey 9.

The argument is the program.
"""

import re
import resource
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from member import Member
from peers import server
from resp import Connection, Refusal
from starter import cpu_seconds, wait_until

PROGRAM = sys.argv[1]
MIB = 1 << 20

# Names that depend on what a server has run, and those that would pass a keyspace off as Valkey or describe its certificates.
NOT_COMPARED = re.compile(r"cmdstat_|errorstat_|latency_percentiles_usec_|listener\d|module$|valkey_|engine|tls_")


def info(connection: Connection, sections: str = "") -> dict[str, str]:
    lines = connection.call(f"info {sections}").splitlines()
    fields = [line.split(":", 1) for line in lines if line and not line.startswith("#")]
    assert len(fields) == len(dict(fields)), "a name is repeated"
    return dict(fields)


def pairs(reply: list[Any]) -> dict[str, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def refusal(connection: Connection, line: str) -> str:
    reply = connection.pipeline([line])[0]
    assert isinstance(reply, Refusal), (line, reply)
    return reply


def althing(member: Member, line: str) -> None:
    subprocess.run([PROGRAM, "--endpoints", member.url, *line.split()], check=True, stdout=subprocess.DEVNULL)


def connect(member: Member, keyspace: str) -> Connection:
    def serves() -> bool:
        with closing(Connection(member.ports[keyspace])) as connection:
            return connection.pipeline(["dbsize"]) == [0]

    wait_until(serves, despite=(OSError,))
    return Connection(member.ports[keyspace])


def shape(value: str) -> str:
    """Clients convert whatever looks like a number."""
    return "number" if re.fullmatch(r"-?\d+(\.\d+)?", value) else "text"


def names_are_those_of_the_originals(ours: Connection) -> None:
    for name in ("redis74", "valkey"):
        with server(name, "--appendonly", "yes") as theirs:
            for connection in (ours, theirs):
                connection.call("set key value")
            own, wanted = info(ours, "everything"), info(theirs, "everything")
            missing = [it for it in wanted if it not in own and not NOT_COMPARED.match(it)]
            assert not missing, f"INFO lacks {missing} of {name}"
            ids = re.compile("redis_git_sha1|redis_build_id|run_id|master_replid")
            unlike = [it for it in own if it in wanted and shape(own[it]) != shape(wanted[it]) and not ids.match(it)]
            assert not unlike, f"INFO has other kinds of values than {name} in {unlike}"
            assert own["latency_percentiles_usec_set"].startswith("p50=")
            for line in ("config get *", "memory stats") if name == "redis74" else ():
                lacking = pairs(theirs.call(line)).keys() - pairs(ours.call(line)).keys()
                assert not lacking, f"{line} lacks {lacking}"


def values_follow_the_clients(connection: Connection) -> None:
    names = ("connected_clients", "blocked_clients", "clients_in_timeout_table", "total_blocking_keys", "pubsub_clients", "pubsub_channels")
    names += ("pubsub_patterns", "watching_clients", "total_watched_keys", "tracking_total_items")

    def figures() -> list[int]:
        fields = info(connection)
        return [int(fields[name]) for name in names]

    wait_until(lambda: figures() == [1] + [0] * 9)
    with ExitStack() as stack:
        for lines in ("blpop a b 0", "blpop a 500", "subscribe x y z\r\npsubscribe p*", "watch w v", "client tracking on\r\nget key"):
            stack.enter_context(closing(Connection(connection.port))).socket.sendall(f"{lines}\r\n".encode())
        wait_until(lambda: figures() == [6, 2, 1, 2, 1, 3, 1, 1, 2, 1], 30, what="INFO counts the clients")
    wait_until(lambda: figures() == [1] + [0] * 9, 30, what="INFO forgets them")

    connection.call(f"setrange large {4 * MIB} x")
    connection.pipeline(["del large", "hset hash a 1 b 2 c 3", "hpexpire hash 1 fields 2 a b"])
    assert int(connection.info("used_memory")) < 4 * MIB < int(connection.info("used_memory_peak"))
    wait_until(lambda: connection.info("expired_subkeys") == "2", 30)
    connection.call("config resetstat")
    assert int(connection.info("used_memory_peak")) < MIB


def settings_are_true(connection: Connection) -> None:
    def get(name: str) -> str:
        return str(connection.call(f"config get {name}")[1])

    connection.call('config set stop-writes-on-bgsave-error no appendfsync everysec save "900 1" appendonly no timeout 77')
    assert [get(it) for it in ("appendfsync", "appendonly", "timeout", "port")] == ["always", "yes", "77", str(connection.port)]
    for setting in ("port 1", "requirepass secret", "maxmemory-clients 1mb", "hz x", "hz 1 hz 2", "nonsense 1", "hz"):
        refusal(connection, f"config set timeout 5 {setting}")
    lines = ["multi", "config get timeout", "config set hz 5 timeout 0", "config get appendonly", "memory doctor", "exec"]
    *replies, diagnosis = connection.pipeline(lines)[-1]
    assert replies == [["timeout", "77"], "OK", ["appendonly", "yes"]] and "The data takes" in diagnosis, replies


def a_keyspace_without_files_says_so(member: Member) -> None:
    althing(member, "keyspace create scratch --model redis --durability none")
    scratch = connect(member, "scratch")
    assert (scratch.info("aof_enabled"), scratch.call("config get appendonly")[1]) == ("0", "no")
    for line in ("save", "bgsave", "bgrewriteaof", "config set appendonly yes", 'config set save "900 1"', "config set appendfsync always"):
        assert "durability" in refusal(scratch, line)
    scratch.call('config set save "" appendonly no')


def fill(connection: Connection, value_bytes: int) -> str:
    """Writes until it is refused, and returns that error."""
    for number in range(1000):
        reply = connection.exchange([["set", f"key{number}", "x" * value_bytes]])[0]
        if isinstance(reply, Refusal):
            return reply
    raise AssertionError("no write was refused")


def dashboards_see_the_limit_that_refuses(member: Member) -> None:
    althing(member, "keyspace create small --model redis --quota 8MiB")
    small = connect(member, "small")
    small.call("config set maxmemory 1gb")
    assert fill(small, MIB // 8).endswith("the keyspace's quota.")
    fields = info(small)
    assert int(fields["total_system_memory"]) == int(fields["maxmemory"]) == 8 * MIB < int(fields["used_memory"]), fields
    assert "writes are refused" in small.call("memory doctor")


def a_lack_of_memory_is_not_blamed_on_the_quota() -> None:
    with Member.cluster(PROGRAM, listen=["redis"], flags=["--memory-limit=512MiB"]) as (member,):
        connection = connect(member, "redis")
        errors = [fill(connection, 2 * MIB), refusal(connection, "eval return(redis.call(unpack(ARGV))) 0 set a b")]
        assert all("OOM" in error and "memory" in error and "quota" not in error for error in errors), errors
        fields = info(connection)
        assert 0 < int(fields["total_system_memory"]) < int(fields["used_memory"]) < int(fields["althing_quota"]), fields


def monitor_shows_each_command_of_a_script_once(connection: Connection) -> None:
    read = "redis.call('select', 2) redis.call('get', 'a')"
    write = f"{read} redis.call('set', 'a', 'b')"
    reads = ['[0 lua] "select" "2"', '[2 lua] "get" "a"']
    writes = [*reads, '[2 lua] "set" "a" "b"']
    # It exceeds its budget in the log, and runs again outside of it.
    long_write = f"{write} for _ = 1, 1e6 do end"
    with closing(Connection(connection.port)) as monitor:
        monitor.call("monitor")
        # The first call stores a script. Later ones may run beside the log.
        for script, expected in [(read, reads), (write, writes), (long_write, writes)] * 2:
            connection.exchange([["eval", script, 0]])
            connection.call("echo end")
            lines = []
            while not (line := monitor.read().split(" ", 1)[1]).endswith('"end"'):
                lines.append(line)
            assert '"eval"' in lines[0] and lines[1:] == expected, (script, lines)


def cost_does_not_grow_with_clients(member: Member, connection: Connection) -> None:
    def reads() -> int:
        return int(Path(f"/proc/{member.process.pid}/io").read_text().split("syscr:")[1].split()[0])

    def least_cpu_seconds() -> float:
        """Other work only ever adds to a round."""
        rounds = []
        for _ in range(8):
            before = cpu_seconds(member.process.pid)
            connection.pipeline(["info"] * 100)
            rounds.append(cpu_seconds(member.process.pid) - before)
        return min(rounds)

    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with ExitStack() as stack:
        costs = []
        for added in (200, 1800):
            for number in range(added):
                client = stack.enter_context(closing(Connection(connection.port)))
                client.pipeline(["client tracking on", *(f"get key{number}-{it}" for it in range(10))])
            costs.append(least_cpu_seconds())
        assert costs[1] < 2 * costs[0], f"100 INFOs take {costs} s beside 200 and 2,000 clients"

    before, started = reads(), time.monotonic()
    connection.pipeline(["info"] * 1000)
    # A member measures itself a few times a second, with a dozen reads each time.
    count, allowed = reads() - before, 100 + 500 * (time.monotonic() - started)
    assert count < min(allowed, 2000), f"1,000 INFOs read files {count} times"


def the_replies_describe_one_cluster() -> None:
    def disagreement(members: list[Member], keyspace: str, primary_count: int) -> object:
        for member in members:
            with closing(Connection(member.ports[keyspace])) as node:
                lines = [line.split() for line in node.call("cluster nodes").splitlines()]
                port_of = {words[0]: int(words[1].split("@")[0].split(":")[1]) for words in lines}
                primaries = [words[0] for words in lines if "master" in words[2]]
                groups = {port_of[it]: [port_of[words[0]] for words in lines if words[3] == it] for it in primaries}
                in_slots = {entry[2][1]: [it[1] for it in entry[3:]] for entry in node.call("cluster slots")}
                shards = [[pairs(it) for it in pairs(shard)["nodes"]] for shard in node.call("cluster shards")]
                in_shards = {first["port"]: [it["port"] for it in rest if it["role"] == "replica"] for first, *rest in shards}
                in_replicas = {port_of[it]: [port_of[line.split()[0]] for line in node.call(f"cluster replicas {it}")] for it in primaries}
                if not groups == in_slots == in_shards == in_replicas or len(groups) > primary_count or len(lines) != len(members):
                    return groups, in_slots, in_shards, in_replicas
                fields, role = info(node, "replication"), node.call("role")
                if node.port in groups:
                    listed = [int(fields[f"slave{it}"].split("port=")[1].split(",")[0]) for it in range(int(fields["connected_slaves"]))]
                    is_alike = fields["role"] == role[0] == "master" and listed == [int(it[1]) for it in role[2]] == groups[node.port]
                else:
                    is_alike = fields["role"] == role[0] == "slave" and node.port in groups.get(role[2], ())
                    is_alike &= fields.get("master_port") == str(role[2]) and fields["master_repl_offset"] != "0"
                if not is_alike:
                    return groups, fields, role
        return None

    with Member.cluster(PROGRAM, 3, listen=["redis", "two"]) as members:
        connect(members[0], "redis")
        althing(members[0], "keyspace update redis --set cluster-enabled=yes")
        althing(members[0], "keyspace create two --model redis --shards 2")
        for keyspace, shards in (("redis", 1), ("two", 2)):
            # The members learn of leaders and addresses at different times.
            wait_until(
                lambda: not disagreement(members, keyspace, shards),  # noqa: B023
                60,
                what=f"the replies agree in {keyspace}",
                despite=(OSError, AssertionError),
            )


if __name__ == "__main__":
    with Member.cluster(PROGRAM, listen=["redis", "scratch", "small"]) as (only,):
        client = connect(only, "redis")
        names_are_those_of_the_originals(client)
        values_follow_the_clients(client)
        settings_are_true(client)
        monitor_shows_each_command_of_a_script_once(client)
        a_keyspace_without_files_says_so(only)
        dashboards_see_the_limit_that_refuses(only)
        cost_does_not_grow_with_clients(only, client)
    a_lack_of_memory_is_not_blamed_on_the_quota()
    the_replies_describe_one_cluster()
    print("INFO, CONFIG, MEMORY, MONITOR and CLUSTER have the originals' names, and true values")
