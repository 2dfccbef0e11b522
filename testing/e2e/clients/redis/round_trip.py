# mypy: disallow-untyped-defs
"""From a server with Sentinel, ACL users and a full cache to a keyspace and back, by the commands of docs/migrating/redis.md.

No client is ever stopped. No acknowledged write may be lost, no job may run twice, and each user keeps its rights.
"""

import argparse
import itertools
import os
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from following import Cluster, new_cluster
from resp import Connection, Refusal
from starter import free_port, wait_until

KEYSPACE = "second"
PASSWORD = "secret"
SESSIONS = 200
# Takes over only what a worker has held for far longer than the test lasts.
STALE_JOB_MS = 600_000
# The backlog and the clients take about this much of `maxmemory` later.
BUFFER_BYTES = 3 << 20
CLOSED = ("NOREPLICAS", "READONLY")
USERS = {
    "app": "on ~jobs ~session:* ~cache:* &events.* +@all -@dangerous",
    "cron": "on ~orders:* resetchannels -@all +rpush",
    "report": "on %R~* ~report:* resetchannels -@all +@read +client|list +set",
    "former": "off ~* +@all",
}
PROBES = (
    *("get cache:0", "get other", "set report:1 a", "set other a", "rpush orders:probe a", "xlen jobs"),
    *("publish events.a b", "publish other b", "client list", "config get maxmemory", "eval return(1) 0"),
)


def log_in(port: int, user: str = "default") -> Connection:
    connection = Connection(port)
    connection.call(f"auth {user} {PASSWORD}")
    return connection


def rights(port: int) -> dict[tuple[str, str], str]:
    """The code of the error that each user gets for each probe. One that cannot log in shows what strangers get."""
    found = {}
    for user in ("default", *USERS):
        lines = [f"auth {user} {PASSWORD}", *PROBES]
        with closing(Connection(port)) as connection:
            for line, reply in zip(lines, connection.pipeline(lines), strict=True):
                found[user, line] = reply.split()[0] if isinstance(reply, Refusal) else "OK"
    return found


class Application:
    """A producer, and a worker that acknowledges each job one round later. When one side refuses a write, it tries the other."""

    def __init__(self, *ports: int) -> None:
        self.ports = itertools.cycle(ports)
        self.connection = log_in(next(self.ports), "app")
        self.connection.call("xgroup create jobs workers 0 mkstream")
        self.queued = 0
        self.runs: Counter[int] = Counter()
        self.running: list[str] = []
        self.visits: Counter[int] = Counter()
        # The seconds that each write took which ended on the other side.
        self.pauses: list[float] = []

    def call(self, line: str) -> Any:
        started, port = time.monotonic(), self.connection.port
        while isinstance(reply := self.connection.pipeline([line])[0], Refusal):
            assert reply.startswith(CLOSED) and time.monotonic() < started + 60, (line, reply)
            self.connection.close()
            time.sleep(0.005)
            self.connection = log_in(next(self.ports), "app")
        if self.connection.port != port:
            self.pauses.append(time.monotonic() - started)
        return reply

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(0.02):
            self.produce()
            self.work(2)

    def produce(self) -> None:
        session = self.queued % SESSIONS
        for _ in range(3):
            self.call(f"xadd jobs * number {self.queued}")
            self.call(f"set cache:new:{self.queued} {'x' * 100} ex 9000")
            self.queued += 1
        self.visits[session] += 1
        self.check_visits(session, self.call(f"hincrby session:{session} visits 1"))
        self.call(f"expire session:{session} 1800")

    def check_visits(self, session: int, found: int) -> None:
        expected, moves = self.visits[session], len(self.pauses)
        assert found == expected, f"session {session} has {found} of its {expected} visits after {moves} moves"

    def work(self, count: int) -> None:
        if self.running:
            assert self.call(f"xack jobs workers {' '.join(self.running)}") == len(self.running)
        found = self.call(f"xreadgroup group workers worker count {count} streams jobs >")
        jobs = (found[0][1] if found else []) + self.call(f"xautoclaim jobs workers rescuer {STALE_JOB_MS} 0")[1]
        self.running = [job for job, _ in jobs]
        self.runs.update(int(fields[1]) for _, fields in jobs)

    def await_jobs(self) -> None:
        end = self.queued + 150
        wait_until(lambda: self.queued >= end, 60, what="the application makes progress")

    def finish(self) -> None:
        while self.running:
            self.work(1000)
        assert self.runs == Counter(range(self.queued)), "jobs were lost or ran twice"
        assert self.call("xpending jobs workers")[0] == 0
        for session in self.visits:
            self.check_visits(session, int(self.call(f"hget session:{session} visits") or 0))
        assert all(0 < self.call(f"ttl session:{it}") <= 1800 for it in self.visits)
        print(f"{self.queued} jobs ran once each, and {len(self.visits)} sessions kept their counts and lifetimes")


def write_orders(port: int, stop: threading.Event) -> list[str]:
    """A writer that nobody tells of the move. Returns the orders that were acknowledged."""
    acknowledged, numbers = [], map(str, itertools.count())
    with closing(log_in(port, "cron")) as connection:
        while not stop.wait(0.05):
            number = next(numbers)
            reply = connection.pipeline([f"rpush orders:{port} {number}"])[0]
            if isinstance(reply, Refusal):
                assert reply.startswith((*CLOSED, "LOADING")), reply
            else:
                acknowledged.append(number)
    return acknowledged


@contextmanager
def configured(program: str, lines: list[str], *flags: str) -> Iterator[int]:
    """Runs a server from a file that it can rewrite, and yields its port."""
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "server.conf")
        config.write_text("\n".join(["bind 127.0.0.1", f"port {port}", "logfile log", *lines, ""]))
        with subprocess.Popen([program, config, *flags], cwd=directory) as process:
            try:
                wait_until(lambda: Connection(port), despite=(OSError,))
                yield port
            finally:
                process.kill()


class OldSystem:
    """A primary whose cache is full, a replica and a Sentinel."""

    def __init__(self, stack: ExitStack, program: str, keys: int) -> None:
        lines = ['save ""', "repl-backlog-size 1mb", "repl-diskless-sync-delay 0", f"requirepass {PASSWORD}", f"masterauth {PASSWORD}"]
        lines += ["maxmemory-policy volatile-lru", *(f"user {name} >{PASSWORD} {rules}" for name, rules in USERS.items())]
        self.port = stack.enter_context(configured(program, lines))
        self.url = f"redis://:{PASSWORD}@127.0.0.1:{self.port}"
        self.primary = log_in(self.port)
        self.cached = 0
        while self.cached < keys:
            self.fill()
        self.replica_port = stack.enter_context(configured(program, [*lines, f"replicaof 127.0.0.1 {self.port}"]))
        watch = [f"monitor {KEYSPACE} 127.0.0.1 {self.port} 1", f"auth-pass {KEYSPACE} {PASSWORD}"]
        watch += [f"down-after-milliseconds {KEYSPACE} 5000"]
        wait_until(lambda: "state=online" in self.primary.call("info replication"))
        self.sentinel = Connection(stack.enter_context(configured(program, [f"sentinel {it}" for it in watch], "--sentinel")))
        wait_until(lambda: self.sentinel.call(f"sentinel replicas {KEYSPACE}"))
        self.primary.call(f"config set maxmemory {int(self.primary.info('used_memory')) + BUFFER_BYTES}")
        while self.primary.info("evicted_keys") == "0":
            self.fill()

    def fill(self) -> None:
        self.primary.pipeline([f"set cache:{it} {it:0100} ex 9000" for it in range(self.cached, self.cached + 1000)])
        self.cached += 1000

    def as_sentinel_sees_it(self, field: str) -> str:
        fields = self.sentinel.call(f"sentinel master {KEYSPACE}")
        return str(fields[fields.index(field) + 1])

    def fail_over(self) -> Connection:
        """Stops the primary once the replica has everything, and returns the replica when Sentinel has promoted it."""
        self.primary.call("set last 1")
        with closing(log_in(self.replica_port)) as replica:
            wait_until(lambda: replica.pipeline(["get last"]) == ["1"], what="the replica has caught up")
        with suppress(ConnectionError):
            self.primary.call("shutdown nosave now")
        wait_until(lambda: self.as_sentinel_sees_it("port") == str(self.replica_port), what="Sentinel fails over")
        return log_in(self.replica_port)


def move_in(cluster: Cluster, old: OldSystem, application: Application) -> None:
    assert "Sentinel" in cluster.run("assess", old.url)
    cluster.enable_authentication()
    command = cluster.command("import", "--keyspace", KEYSPACE, "--follow", old.url)
    with subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as process:
        try:
            said = ""
            while "\nlag " not in said:
                line = process.stderr.readline() if process.stderr else ""
                assert line, said
                said += line
            application.await_jobs()
            process.send_signal(signal.SIGINT)
            said += process.communicate(timeout=1800)[1]
            assert process.returncode == 0 and "none differs" in said and "not compared" not in said, said
            print(said[said.index("compared ") :], end="", flush=True)
        finally:
            process.kill()


def keep_current(cluster: Cluster, old: OldSystem) -> None:
    cluster.run("fallback", "set", old.url, "--keyspace", KEYSPACE)
    # This is when a Sentinel would promote the replica.
    wait_until(lambda: "s_down" in old.as_sentinel_sees_it("flags"), what="Sentinel gives up on the primary")
    cluster.run("fallback", "status", "--keyspace", KEYSPACE)


def round_trip(cluster: Cluster, old: OldSystem) -> None:
    new_port, stop, expected = cluster.second_ports[0], threading.Event(), rights(old.port)
    assert set(expected.values()) == {"OK", "NOPERM", "NOAUTH", "WRONGPASS"}
    application = Application(old.port, new_port)
    with ThreadPoolExecutor() as pool:
        working = pool.submit(application.run, stop)
        orders = {old.port: pool.submit(write_orders, old.port, stop)}
        try:
            application.await_jobs()
            move_in(cluster, old, application)
            orders[new_port] = pool.submit(write_orders, new_port, stop)
            assert not (changed := rights(new_port).items() - expected.items()), changed
            keep_current(cluster, old)
            application.await_jobs()
            subprocess.run(cluster.command("fallback", "switch", old.url, "--keyspace", KEYSPACE), check=True)
            application.await_jobs()
        finally:
            stop.set()
            working.result()
    application.finish()
    assert rights(old.port) == expected
    assert old.as_sentinel_sees_it("port") == str(old.port)
    promoted = old.fail_over()
    for port, acknowledged in orders.items():
        assert acknowledged.result() and promoted.call(f"lrange orders:{port} 0 -1") == acknowledged.result(), "orders were lost"
    print(f"{sum(len(it.result()) for it in orders.values())} orders of two forgotten writers and {len(expected)} rights were kept")
    there, back = (f"{seconds * 1000:.0f} ms" for seconds in application.pauses)
    print(f"with {promoted.call('dbsize')} keys, writers paused for {there} on the way there, and {back} on the way back")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program")
    parser.add_argument("server", help="the path of redis-server or valkey-server")
    parser.add_argument("--keys", type=int, default=100_000, help="of the cache")
    parser.add_argument("--members", type=int, default=3)
    options = parser.parse_args()
    with new_cluster(options.althing, options.members) as cluster, ExitStack() as stack:
        round_trip(cluster, OldSystem(stack, os.path.abspath(options.server), options.keys))


if __name__ == "__main__":
    main()
