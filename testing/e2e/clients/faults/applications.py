"""Applications on Python's clients: `applications.py CLIENT ADDRESSES KEY`. They print the events of `books.py`."""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from promises import COUNTERS, WORKERS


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

        repeat(increment, 0.03)

    for number in range(COUNTERS):
        count(f"{key}-{number}")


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
    applications = {"redis-py": redis_py, "pymemcache": pymemcache, "pymemcache-with-settings": with_settings, "kazoo": kazoo}
    applications[library](pairs, key_name)
    threading.Event().wait()
