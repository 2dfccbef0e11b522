"""Other clients of the applications' servers: `neighbours.py BEHAVIOUR PROTOCOL ADDRESSES`. It ends when the trouble is over.

It runs in the system's directory, where `measure` leaves the size of a slow command. If that command takes far too long, it stores a
smaller size and exits with `os.EX_TEMPFAIL`.
"""

import base64
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import redis

SLOW_SECONDS = 3
SLOW_SECONDS_MIN = 2.3
# redis-py gives up after 5 s. A longer command is another trouble than the one that the other servers have had.
SLOW_SECONDS_MAX = 4.5
TRIES = 6
# A slow command repeats a step of at least this duration. An etcd transaction has room for 128 steps.
STEP_SECONDS = 0.1
STEPS_MAX = 128
PATIENT_SECONDS = 120
HASTY_CLIENTS = 24
HASTY_SECONDS = 0.4
SCRIPT_CONNECTIONS = 4
SCRIPT_SECONDS = 15
# It costs Valkey a few milliseconds.
SCRIPT = "local total = 0 for term = 1, 400000 do total = total + term end return redis.call('incr', KEYS[1])"

Addresses = list[tuple[str, int]]


class Redis:
    """A step is the union of a sorted set with itself."""

    def __init__(self, sentinels: Addresses) -> None:
        self.master = redis.Sentinel(sentinels).discover_master("redis")
        self.client = self.connect(PATIENT_SECONDS)

    def connect(self, timeout: float) -> redis.Redis:
        return redis.Redis(*self.master, socket_timeout=timeout, retry=None)

    def size(self) -> int:
        return self.client.zcard("ranking")

    def add(self, numbers: range) -> None:
        self.client.zadd("ranking", {f"player{it}": it for it in numbers})

    def run(self, steps: int) -> None:
        transaction = self.client.pipeline()
        for _ in range(steps):
            transaction.zunionstore("totals", ["ranking", "ranking"])
        transaction.execute()

    def hasty_write(self, number: int) -> Callable[[], object]:
        """Connects now, because a server that is busy would not answer the client's handshake."""
        client = self.connect(PATIENT_SECONDS)
        connection = client.connection_pool.get_connection()

        def write() -> None:
            with closing(client):
                connection.send_command("set", f"page{number}", "text")
                if not connection.can_read(HASTY_SECONDS):
                    raise TimeoutError

        return write


class Etcd:
    """A step is a comparison of all keys in a range."""

    def __init__(self, members: Addresses) -> None:
        self.members = members

    def call(self, method: str, body: object, member: int = 0, timeout: float = PATIENT_SECONDS) -> dict:
        text = json.dumps(body, default=lambda key: base64.b64encode(key).decode())
        with closing(HTTPConnection(*self.members[member % len(self.members)], timeout)) as connection:
            connection.request("POST", f"/v3/kv/{method}", text)
            return json.load(connection.getresponse())

    def size(self) -> int:
        return int(self.call("range", {"key": b"item/", "range_end": b"item0", "count_only": True}).get("count", 0))

    def transact(self, compare: list[object], keys: list[bytes]) -> None:
        reply = self.call("txn", {"compare": compare, "success": [{"request_put": {"key": it}} for it in keys]})
        assert reply.get("succeeded"), reply

    def add(self, numbers: range) -> None:
        self.transact([], [b"item/%d" % it for it in numbers])

    def run(self, steps: int) -> None:
        self.transact([{"key": b"item/", "range_end": b"item0", "target": "VERSION", "result": "GREATER", "version": 0}] * steps, [b"checked"])

    def hasty_write(self, number: int) -> Callable[[], object]:
        return lambda: self.call("put", {"key": b"page%d" % number}, number, HASTY_SECONDS)


def seconds_of(server: Redis | Etcd, steps: int) -> float:
    began = time.monotonic()
    server.run(steps)
    return time.monotonic() - began


def steps_of_slow_command(server: Redis | Etcd) -> int:
    """Servers and builds differ a hundredfold in speed, so the command is sized by measuring. The quickest try has the least noise."""
    size = server.size()
    while not size or (step_seconds := min(seconds_of(server, 4) for _ in range(3)) / 4) < STEP_SECONDS:
        larger = max(2 * size, 1_000)
        for first in range(size, larger, 100):
            server.add(range(first, first + 100))
        size = larger
    steps = max(1, round(1 / step_seconds))
    return min(STEPS_MAX, max(1, round(steps * SLOW_SECONDS / seconds_of(server, steps))))


def slow_command(server: Redis | Etcd, steps_file: Path, hasty_clients: int) -> str:
    def gives_up(number: int, write: Callable[[], object]) -> bool:
        # The slow command must have begun.
        time.sleep(0.3 + number / 50)
        try:
            write()
        except TimeoutError:
            return True
        return False

    steps = int(steps_file.read_text())
    # On a busy machine the measurements can be far off. A command that was too quick has been no trouble, so it is tried again.
    for _ in range(TRIES):
        writes = [server.hasty_write(it) for it in range(hasty_clients)]
        with ThreadPoolExecutor(HASTY_CLIENTS) as threads:
            outcomes = threads.map(gives_up, range(hasty_clients), writes)
            seconds = seconds_of(server, steps)
            gave_up = sum(outcomes)
        if SLOW_SECONDS_MIN < seconds <= SLOW_SECONDS_MAX:
            return f"one command took {seconds:.1f} s, and {gave_up} of {hasty_clients} hasty clients gave up"
        steps = min(STEPS_MAX, max(1, round(steps * SLOW_SECONDS / seconds)))
        steps_file.write_text(str(steps))
        if seconds > SLOW_SECONDS_MAX:
            print(f"a slow command on {Path.cwd().name} took {seconds:.1f} s instead of {SLOW_SECONDS}", file=sys.stderr)
            sys.exit(os.EX_TEMPFAIL)
        # The followers and the applications catch up first.
        time.sleep(2 * SLOW_SECONDS)
    raise AssertionError(f"the last of {TRIES} slow commands took only {seconds:.1f} s")


def slow_script(server: Redis) -> str:
    end = time.monotonic() + SCRIPT_SECONDS

    def repeat(_: int) -> int:
        count = 0
        while time.monotonic() < end:
            server.client.eval(SCRIPT, 1, "scripts")
            count += 1
        return count

    with ThreadPoolExecutor(SCRIPT_CONNECTIONS) as threads:
        return f"{sum(threads.map(repeat, range(SCRIPT_CONNECTIONS)))} scripts ran"


def main(behaviour: str, protocol: str, servers: str) -> None:
    addresses = [(host, int(port)) for host, port in (it.split(":") for it in servers.split(","))]
    server = Redis(addresses) if protocol == "Redis" else Etcd(addresses)
    steps_file = Path(f"{protocol}-steps")
    if behaviour == "measure":
        if not steps_file.exists():
            steps_file.write_text(str(steps_of_slow_command(server)))
        return
    if behaviour != "slow-script":
        report = slow_command(server, steps_file, HASTY_CLIENTS if behaviour == "timeouts" else 0)
    elif isinstance(server, Redis):
        report = slow_script(server)
    else:
        return
    print(f"a neighbour with {protocol}'s protocol on {Path.cwd().name}: {report}")


if __name__ == "__main__":
    main(*sys.argv[1:])
