"""Fills a keyspace, writes through redis-py's Cluster client until standard input ends, and then checks every write."""

import itertools
import logging
import select
import sys
import time
from collections.abc import Callable

from redis.cluster import ClusterNode, RedisCluster
from redis.crc import key_slot
from redis.exceptions import (
    ClusterDownError,
    ClusterError,
    ConnectionError,
    RedisClusterException,
    TimeoutError,
)

TIMEOUT = 120
SETS = 32
# Sorted, so that a pipeline changes its shard only once.
KEYS = sorted((f"key{index}" for index in range(3000)), key=lambda key: key_slot(key.encode()))


def value_of(key: str) -> str:
    return key * 200


def through_outages(attempt: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            attempt()
            return
        except (ConnectionError, TimeoutError, ClusterError, ClusterDownError, RedisClusterException):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def check(client: RedisCluster, written: int) -> None:
    client.nodes_manager.initialize()
    pipeline = client.pipeline()
    for key in KEYS:
        pipeline.get(key)
    assert pipeline.execute() == [value_of(key) for key in KEYS]
    for index in range(SETS):
        assert client.smembers(f"set{index}") == {str(number) for number in range(index, written, SETS)}


def main() -> None:
    logging.disable(logging.WARNING)  # redis-py reports every member that is down
    nodes = [ClusterNode("127.0.0.1", int(port)) for port in sys.argv[1].split(",")]
    client = RedisCluster(startup_nodes=nodes, decode_responses=True, socket_timeout=TIMEOUT)
    pipeline = client.pipeline()
    for key in KEYS:
        pipeline.set(key, value_of(key))
    assert all(pipeline.execute())
    print("loaded", flush=True)

    for number in itertools.count():
        if select.select([sys.stdin], [], [], 0.01)[0]:
            break
        through_outages(lambda number=number: client.sadd(f"set{number % SETS}", number))
    through_outages(lambda: check(client, number))
    print(f"{len(KEYS)} keys and {number} writes of redis-py's Cluster client are intact")


if __name__ == "__main__":
    main()
