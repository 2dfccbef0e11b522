"""What the checks of followers share: a cluster, stock servers that follow it, and a comparison of all their data."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from resp import Connection, Refusal
from starter import Member, wait_until

DATABASES = (0, 1, 2)


class Cluster:
    """Members on the loopback interface, with the keyspace `redis`."""

    def __init__(self, members: list[Member]) -> None:
        self.members, self.login = members, list[str]()
        self.ports, self.second_ports = ([it.ports[name] for it in members] for name in ("redis", "second"))

    def command(self, *arguments: str) -> list[str]:
        return [self.members[0].program, "--endpoints", ",".join(it.url for it in self.members), *self.login, *arguments]

    def run(self, *arguments: str) -> str:
        done = subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout

    def enable_authentication(self) -> None:
        """A Redis with a password moves only into such a cluster."""
        for line in ("user add root:admin", "user grant-role root root", "auth enable"):
            self.run(*line.split())
        self.login = ["--user=root:admin"]

    def kill(self, member: int) -> None:
        self.members[member].stop()

    def restart(self, member: int) -> None:
        self.members[member].start()
        wait_until(lambda: serves(self.ports[member]))

    def signal_others(self, member: int, how: signal.Signals) -> None:
        for other in self.members[:member] + self.members[member + 1 :]:
            other.process.send_signal(how)

    def leader(self) -> int:
        leaders: list[int] = []

        def find() -> bool:
            leaders[:] = [member for member, port in enumerate(self.ports) if info(port).get("althing_leader") == "1"]
            return len(leaders) == 1

        wait_until(find)
        return leaders[0]


@contextmanager
def new_cluster(program: str, size: int) -> Iterator[Cluster]:
    with Member.cluster(program, size, listen=["redis", "second"]) as members:
        cluster = Cluster(members)
        wait_until(lambda: all(map(serves, cluster.ports)))
        yield cluster


def serves(port: int) -> bool:
    try:
        with closing(Connection(port)) as connection:
            return not isinstance(connection.pipeline(["dbsize"])[0], Refusal)
    except OSError:
        return False


def info(port: int, section: str = "replication") -> dict[str, str]:
    """Empty if the server does not answer."""
    try:
        with closing(Connection(port)) as connection:
            text = connection.pipeline([f"info {section}"])[0]
    except OSError:
        return {}
    return {name: value for name, _, value in (line.partition(":") for line in text.splitlines())}


def catch_up(follower: Connection, port: int) -> None:
    """Waits until a server has all that the member at `port` has acknowledged so far."""

    def is_linked() -> bool:
        state = info(follower.port)
        return state.get("master_link_status") == "up" and state.get("master_port") == str(port)

    wait_until(is_linked)
    end = int(info(port)["master_repl_offset"])
    wait_until(lambda: is_linked() and int(info(follower.port)["master_repl_offset"]) >= end)


def refused_commands(follower: Connection) -> int:
    """How many commands of its primary a server could not run."""
    return int(follower.info("unexpected_error_replies"))


def describe(connection: Connection, key: str) -> Any:
    """A key's type, lifetime and value, with those of its fields, groups and pending entries."""

    def call(*words: str) -> Any:
        return connection.exchange([list(words)])[0]

    kind = call("type", key)
    value: Any
    if kind == "hash":
        fields = sorted(call("hkeys", key))
        value = [fields, call("hmget", key, *fields), call("hpexpiretime", key, "fields", str(len(fields)), *fields)]
    elif kind == "stream":
        stream = as_map(call("xinfo", "stream", key, "full", "count", "0"))
        value = [stream[name] for name in ("entries", "last-generated-id", "entries-added")]
        for group in map(as_map, stream["groups"]):
            consumers = [as_map(consumer)["name"] for consumer in group["consumers"]]
            value.append([group["name"], group["last-delivered-id"], group["pending"], consumers])
    elif kind == "zset":
        items = call("zrange", key, "0", "-1", "withscores")
        value = [items[::2], [float(score) for score in items[1::2]]]
    elif kind == "set":
        value = sorted(call("smembers", key))
    else:
        value = call("lrange", key, "0", "-1") if kind == "list" else call("get", key)
    return kind, call("pexpiretime", key), value


def as_map(items: list[Any]) -> dict[str, Any]:
    return dict(zip(items[::2], items[1::2], strict=True))


def everything(port: int, databases: tuple[int, ...] = DATABASES) -> dict[str, Any]:
    with closing(Connection(port)) as connection:
        data = {"functions": sorted(as_map(it)["library_code"] for it in connection.call("function list withcode"))}
        for database in databases:
            connection.call(f"select {database}")
            data |= {f"{database} {key}": describe(connection, key) for key in connection.call("keys *")}
        return data


def assert_equal(follower: Connection, port: int, databases: tuple[int, ...] = DATABASES) -> int:
    """Returns the number of keys. None may be about to expire."""
    catch_up(follower, port)
    ours, theirs = everything(port, databases), everything(follower.port, databases)
    for key in sorted(ours.keys() | theirs.keys()):
        assert ours.get(key) == theirs.get(key), f"{key}\n  ours:   {ours.get(key)!r:.900}\n  theirs: {theirs.get(key)!r:.900}"
    assert refused_commands(follower) == 0, follower.call("info errorstats")
    return len(ours) - 1
