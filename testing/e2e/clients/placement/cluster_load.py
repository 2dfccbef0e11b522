"""One RedisCluster client that writes at a steady pace, and answers `progress` and `verify` on its standard input with a line each."""

import sys
import threading
import time
from collections import Counter

from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError
from redis.retry import Retry

FILLED_KEYS = 4000
BATCH = 200
PAUSE_SECONDS = 0.05
PATIENCE_SECONDS = 120
# Enough for all shards to take part.
WRITES_FOR_PROGRESS = 60
# Keys that are overwritten again and again: an old copy that comes back would show.
HOT_KEYS = 64


def value_of(number: int) -> bytes:
    return f"{number:09d}|".encode() * 50


class Load:
    def __init__(self, ports: list[int]) -> None:
        nodes = [ClusterNode("127.0.0.1", port) for port in ports]
        self.client = RedisCluster(startup_nodes=nodes, socket_timeout=20, retry=Retry(ConstantBackoff(0.5), 40))
        self.lock = threading.Lock()
        # By key: the last acknowledged value, and then those whose outcome is unknown.
        self.allowed: dict[str, list[bytes | None]] = {}
        self.acknowledged = 0
        self.errors: Counter[str] = Counter()
        self.longest_wait = 0.0

    def fill(self) -> None:
        for first in range(0, FILLED_KEYS, BATCH):
            pipeline = self.client.pipeline()
            for number in range(first, first + BATCH):
                pipeline.set(f"key:{number}", value_of(number))
                self.allowed[f"key:{number}"] = [value_of(number)]
            assert all(pipeline.execute())

    def write_forever(self) -> None:
        number = FILLED_KEYS
        while True:
            number += 1
            key = f"key:{number}" if number % 2 else f"hot:{number // 2 % HOT_KEYS}"
            with self.lock:
                self.write(key, value_of(number))
            time.sleep(PAUSE_SECONDS)

    def write(self, key: str, value: bytes) -> None:
        started = time.monotonic()
        try:
            assert self.client.set(key, value)
        except (RedisError, RedisClusterException) as error:
            self.errors[type(error).__name__] += 1
            self.allowed.setdefault(key, [None]).append(value)
        else:
            self.acknowledged += 1
            self.allowed[key] = [value]
        self.longest_wait = max(self.longest_wait, time.monotonic() - started)

    def progress(self) -> str:
        goal, deadline = self.acknowledged + WRITES_FOR_PROGRESS, time.monotonic() + PATIENCE_SECONDS
        while self.acknowledged < goal:
            assert time.monotonic() < deadline, f"redis-py does not go on: {dict(self.errors)}"
            time.sleep(0.1)
        with self.lock:
            errors, wait = dict(self.errors), self.longest_wait
            self.errors, self.longest_wait = Counter(), 0.0
        return f"redis-py goes on ({self.acknowledged} writes so far, slowest {wait:.1f} s, errors {errors or 'none'})"

    def verify(self) -> str:
        with self.lock:
            keys = list(self.allowed)
            for first in range(0, len(keys), BATCH):
                batch, pipeline = keys[first : first + BATCH], self.client.pipeline()
                for key in batch:
                    pipeline.get(key)
                for key, found in zip(batch, pipeline.execute(), strict=True):
                    assert found in self.allowed[key], f"{key} is {found!r:.30}, not {self.allowed[key][0]!r:.30}"
        return f"all {len(keys)} Redis keys have their last acknowledged value"


def main() -> None:
    load = Load([int(port) for port in sys.argv[1:]])
    load.fill()
    threading.Thread(target=load.write_forever, daemon=True).start()
    orders = {"progress": load.progress, "verify": load.verify}
    for line in sys.stdin:
        print(orders[line.strip()](), flush=True)


if __name__ == "__main__":
    main()
