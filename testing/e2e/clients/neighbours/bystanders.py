"""The well-behaved clients of the same member. They run in a process of their own, so the greedy one's Python does not delay them."""

import time
from dataclasses import dataclass
from multiprocessing.connection import Connection

import resp
from kazoo.client import KazooClient
from wire import Http, Lines


@dataclass
class Served:
    """What the bystanders got in one phase."""

    rounds: int  # each is one request of every kind
    p99_ms: dict[str, float]


def serve(ports: dict[str, int], control: Connection) -> None:
    """Holds a lease and a session. Answers each message with what was served since the last."""
    etcd, redis = Http(ports["client"], "127.0.0.1"), Lines(ports["quiet"], "127.0.0.1")
    zookeeper = KazooClient(f"127.0.0.1:{ports['zookeeper']}", timeout=4)
    zookeeper.start(60)
    zookeeper.create("/alive", ephemeral=True)
    lease = etcd.etcd("lease/grant", TTL=5)["ID"]
    requests = {
        "lease": lambda: "TTL" in etcd.etcd("lease/keepalive", ID=lease)["result"],
        "put": lambda: "header" in etcd.etcd("kv/put", key=b"alive", lease=lease),
        "znode": lambda: zookeeper.retry(zookeeper.exists, "/alive"),
        "incr": lambda: redis.call(resp.request("incr", "alive")).startswith(":"),
    }
    while True:
        times: dict[str, list[float]] = {name: [] for name in requests}
        while not control.poll(0.01) or not times["put"]:
            for name, request in requests.items():
                started = time.monotonic()
                assert request(), f"a bystander's {name} failed"
                times[name].append(1000 * (time.monotonic() - started))
        control.recv()
        p99_ms = {name: sorted(taken)[len(taken) * 99 // 100] for name, taken in times.items()}
        control.send(Served(len(times["put"]), p99_ms))
