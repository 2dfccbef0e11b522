"""Applications on Python's clients: `applications.py CLIENT ADDRESSES KEY`. They print the events of `books.py`."""

import itertools
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from promises import COUNTERS, WORKERS

# Longer than any ordinary trouble holds up the original.
LEASE_SECONDS = 10
LOCK_COPIES = 5
STANDBY_SECONDS = 2
# After an error with one of these texts, a write to an eventual keyspace has changed nothing.
NO_EFFECT = ("NOREPLICAS", "too many requests", "connecting to")


def say(line: str) -> None:
    os.write(1, f"{' '.join(line.split())}\n".encode())


def repeat(step: Callable[[], None], rest_seconds: float) -> None:
    def loop() -> None:
        while True:
            try:
                step()
                time.sleep(rest_seconds)
            except Exception as error:  # noqa: BLE001
                say(f"error {type(error).__name__}: {error}")
                time.sleep(0.1)

    threading.Thread(target=loop).start()


def redis_py(addresses: list[tuple[str, int]], key: str) -> None:
    from redis import Sentinel

    client = Sentinel(addresses).master_for("redis")
    jobs = itertools.count(1)

    def produce() -> None:
        job = next(jobs)
        client.lpush(key, job)
        say(f"sent {job}")

    def work() -> None:
        if popped := client.brpop([key], timeout=2):
            say(f"got {int(popped[1])}")

    repeat(produce, 0.02)
    for _ in range(WORKERS):
        repeat(work, 0)


def eventual(addresses: list[tuple[str, int]], key: str) -> None:
    """Each counter is the sum of the fields of a cart that expires. Any member takes it, so its client moves on to the next after an error.

    An increment with an unknown outcome may take effect at any later time. So its field is left after the next answer, and the new one is exact.
    """
    from redis import Redis, RedisError

    def count(first: int) -> None:
        name = f"{key}-{first}"
        members = itertools.islice(itertools.cycle(addresses), first, None)
        clients = (Redis(host, port, socket_timeout=10, retry=None) for host, port in members)
        client = next(clients)
        sum_of_earlier_fields = 0
        is_in_doubt = False

        def add() -> None:
            nonlocal sum_of_earlier_fields, is_in_doubt
            try:
                total = sum_of_earlier_fields + client.hincrby(name, f"from-{sum_of_earlier_fields}", 1)
            except RedisError as error:
                if not any(it in str(error) for it in NO_EFFECT):
                    is_in_doubt = True
                    say(f"unknown {name}")
                raise
            say(f"counted {name} {total}")
            if is_in_doubt:
                sum_of_earlier_fields = total
                is_in_doubt = False

        def increment() -> None:
            nonlocal client
            try:
                add()
                client.expire(name, 3600)
            except RedisError:
                client = next(clients)
                raise

        repeat(increment, 0.05)

    for number in range(COUNTERS):
        count(number)


def rq(addresses: list[tuple[str, int]], key: str) -> None:
    """A supervisor starts the worker again when it quits."""
    from redis import Sentinel
    from rq import Queue

    queue = Queue(key, connection=Sentinel(addresses).master_for("redis"))
    jobs = itertools.count(1)

    def produce() -> None:
        job = next(jobs)
        queue.enqueue("applications.say", f"got {job}")
        say(f"sent {job}")

    def supervise() -> None:
        worker = subprocess.run([sys.executable, "-B", __file__, "rq-worker", *sys.argv[2:]], check=False)
        raise ChildProcessError(f"the worker has quit with code {worker.returncode}")

    repeat(produce, 0.4)
    repeat(supervise, 0)


def rq_worker(addresses: list[tuple[str, int]], key: str) -> None:
    from redis import Sentinel
    from rq import Worker

    # Less severe messages would go to standard output, among the events.
    Worker([key], connection=Sentinel(addresses).master_for("redis")).work(logging_level="ERROR")
    sys.exit()


def renewed_lock(addresses: list[tuple[str, int]], key: str) -> None:
    """Copies of a service compete for a lock. The holder keeps it for as long as it can."""
    from redis import Sentinel
    from redis.exceptions import LockNotOwnedError

    tenures = itertools.count(1)

    def compete() -> None:
        lock = Sentinel(addresses).master_for("redis").lock(key, timeout=LEASE_SECONDS)
        tenure = None

        def renew() -> None:
            nonlocal tenure
            began = time.monotonic()
            if tenure is None:
                if lock.acquire(blocking=False):
                    tenure = next(tenures)
                else:
                    time.sleep(STANDBY_SECONDS)
                return
            try:
                lock.reacquire()
            except LockNotOwnedError:
                say(f"lost {tenure}")
                tenure = None
                return
            # A reply that is this late does not prove that the lock is still held.
            if time.monotonic() < began + LEASE_SECONDS:
                say(f"holds {tenure}")

        repeat(renew, 0.2)

    # The standbys ask in turn, so that some of their writes arrive in the middle of any stall.
    for _ in range(LOCK_COPIES):
        compete()
        time.sleep(STANDBY_SECONDS / LOCK_COPIES)


def reply_off(addresses: list[tuple[str, int]], key: str) -> None:
    """Each job is a connection that sends one write and closes. No library does that, since each waits for its handshake."""
    from redis import RedisError, Sentinel

    sentinel = Sentinel(addresses, sentinel_kwargs={"socket_timeout": 1, "retry": None})
    client = sentinel.master_for("redis")
    master = sentinel.discover_master("redis")
    jobs = itertools.count(1)
    seen = 0

    def send() -> None:
        job = next(jobs)
        with socket.create_connection(master, 5) as connection:
            connection.sendall(f"CLIENT REPLY OFF\r\nRPUSH {key} {job}\r\n".encode())
        say(f"sent {job}")

    def follow_master() -> None:
        nonlocal master
        with suppress(RedisError):
            master = sentinel.discover_master("redis")

    def audit() -> None:
        nonlocal seen
        with suppress(RedisError):
            for job in client.lrange(key, seen, -1):
                seen += 1
                say(f"got {int(job)}")

    repeat(send, 0.1)
    repeat(follow_master, 0.5)
    repeat(audit, 0.2)


def noreply(addresses: list[tuple[str, int]], key: str) -> None:
    """Each job is a connection that stores one item and closes. The jobs take the servers in turn."""
    from pymemcache import Client, MemcacheError

    jobs = itertools.count(1)
    awaited: list[set[str]] = [set() for _ in addresses]

    def send() -> None:
        job = next(jobs)
        server = job % len(addresses)
        with closing(Client(addresses[server])) as client:
            client.set(f"{key}-{job}", job)
        awaited[server].add(f"{key}-{job}")
        say(f"sent {job}")

    def audit(client: Client, names: set[str]) -> None:
        with suppress(OSError, MemcacheError):
            for name, job in client.get_many(list(names)).items():
                names.remove(name)
                say(f"got {int(job)} {client.server[0]}")

    repeat(send, 0.05)
    for address, names in zip(addresses, awaited, strict=True):
        repeat(partial(audit, Client(address, connect_timeout=2, timeout=2), names), 0.2)


def pymemcache(addresses: list[tuple[str, int]], key: str, **settings: float) -> None:
    from pymemcache import HashClient

    def count(name: str) -> None:
        client = HashClient(addresses, **settings)

        def increment() -> None:
            value = client.incr(name, 1)
            if value is None:
                client.add(name, 0, noreply=False)
            elif value is False:
                raise ConnectionError("the client has skipped a server that failed recently")
            else:
                say(f"counted {name} {value}")

        repeat(increment, 0.06)

    def failover_order(name: str) -> tuple[str, ...]:
        hasher = HashClient(addresses).hasher
        order = []
        while server := hasher.get_node(name):
            order.append(server)
            hasher.remove_node(server)
        return tuple(order)

    # A client runs out of servers if they fail in its key's order. With a counter for each order, no system escapes that by its addresses.
    names = (f"{key}-{number}" for number in range(100))
    for name in {failover_order(it): it for it in names}.values():
        count(name)


def kazoo(addresses: list[tuple[str, int]], key: str) -> None:
    from kazoo.client import KazooClient

    def count(name: str) -> None:
        client = KazooClient([f"{host}:{port}" for host, port in addresses])
        client.start(timeout=120)
        counter = client.Counter(f"/{name}")

        def increment() -> None:
            nonlocal counter
            counter += 1
            say(f"counted {name} {counter.post_value}")

        repeat(increment, 0.05)

    for number in range(COUNTERS):
        count(f"{key}-{number}")


if __name__ == "__main__":
    library, servers, key_name = sys.argv[1:]
    pairs = [(host, int(port)) for host, port in (it.split(":") for it in servers.split(","))]
    with_settings = partial(pymemcache, connect_timeout=2, timeout=2, dead_timeout=5)
    applications = {
        "redis-py": redis_py,
        "eventual": eventual,
        "rq": rq,
        "rq-worker": rq_worker,
        "renewed-lock": renewed_lock,
        "reply-off": reply_off,
        "pymemcache": pymemcache,
        "pymemcache-with-settings": with_settings,
        "noreply": noreply,
        "kazoo": kazoo,
    }
    applications[library](pairs, key_name)
    threading.Event().wait()
