# mypy: disallow-untyped-defs, disable-error-code="import-not-found,import-untyped"
"""The soak's applications on the stock clients of etcd, Redis, memcached, ZooKeeper and Consul."""

import logging
import queue
import random
import secrets
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

import consul
import etcd3
import redis
from application import Counting
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from pymemcache.client.base import Client as MemcachedClient
from starter import Member
from tally import expect

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 10
# Longer than any job, even one that meets a fault.
TTL_SECONDS = 60


def report_unless_closed(failure: threading.ExceptHookArgs) -> None:
    """The watch thread of etcd3 always ends with an exception when its client is closed."""
    if not (failure.exc_type is ValueError and failure.thread and failure.thread.name.startswith("etcd3_watch")):
        threading.__excepthook__(failure)


threading.excepthook = report_unless_closed
logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def payload() -> bytes:
    return secrets.token_bytes(random.randint(100, 2000))


def is_abandoned() -> bool:
    """Some leases and sessions are left to expire, as by a client that has crashed."""
    return random.random() < 0.2


class Etcd(Counting):
    seconds_per_job = 0.4

    def connect(self, member: Member) -> Any:
        files = self.cluster.secrets
        return etcd3.client(HOST, member.client_port, ca_cert=files.ca, timeout=TIMEOUT_SECONDS, user="root", password=files.password)

    def work(self, client: Any, name: str) -> None:
        value = payload()
        responses: queue.Queue[Any] = queue.Queue()
        watch = client.add_watch_prefix_callback(f"{name}/", responses.put)
        lease = client.lease(TTL_SECONDS)
        client.put(f"{name}/state", value)
        client.put(f"leased/{name}", name, lease=lease)
        response = responses.get(timeout=TIMEOUT_SECONDS)
        if isinstance(response, Exception):
            raise response
        expect(response.events[0].value, value)
        client.cancel_watch(watch)
        if not is_abandoned():
            lease.revoke()
            expect(client.get(f"leased/{name}")[0], None)
        self.tally.increment(lambda: client.put("count", name, prev_kv=True).prev_kv.version + 1)

    def clean_up(self, client: Any, name: str) -> None:
        client.delete_prefix(f"{name}/")

    def count(self, client: Any) -> int:
        return int(client.get("count")[1].version)


class Redis(Counting):
    seconds_per_job = 0.4

    @contextmanager
    def connect(self, member: Member) -> Iterator[Any]:
        options = {"ssl": True, "ssl_ca_certs": self.cluster.secrets.ca, "socket_timeout": TIMEOUT_SECONDS}
        # A repeated INCR would count twice.
        once = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
        with (
            redis.Redis(HOST, member.ports["redis"], username="root", password=self.cluster.token, retry=once, **options) as commands,
            commands.pubsub() as subscriber,
        ):
            yield commands, subscriber

    def work(self, client: Any, name: str) -> None:
        commands, subscriber = client
        value = payload()

        def next_message() -> Any:
            if message := subscriber.get_message(timeout=TIMEOUT_SECONDS):
                return message["data"]
            raise TimeoutError("no message has arrived")

        subscriber.subscribe(name)
        expect(next_message(), 1)
        batch = commands.pipeline(transaction=False)
        batch.client_setname(name).set(f"{name}:cached", value, ex=TTL_SECONDS).publish(name, value)
        batch.eval(f"return redis.call('rpush', KEYS[1], '{name}')", 1, f"{name}:list")
        batch.xgroup_create(f"{name}:stream", name, mkstream=True).xadd(f"{name}:stream", {"value": value})
        batch.xgroup_create("events", name, mkstream=True).xadd("events", {name: 1}, maxlen=100)
        batch.xreadgroup(name, name, {"events": ">", f"{name}:stream": ">"})
        batch.execute()
        expect(next_message(), value)
        subscriber.unsubscribe(name)
        expect(next_message(), 0)
        expect(commands.xpending(f"{name}:stream", name)["pending"], 1)
        expect(commands.blpop([f"{name}:list"], 5)[1], name.encode())
        expect(commands.blpop([f"{name}:empty"], 0.01), None)
        self.tally.increment(lambda: commands.incr("count"))

    def clean_up(self, client: Any, name: str) -> None:
        batch = client[0].pipeline().xadd("events", {name: 0}, maxlen=100).xgroup_destroy("events", name)
        batch.delete(f"{name}:list", f"{name}:stream").execute()

    def count(self, client: Any) -> int:
        return int(client[0].get("count"))


class Memcached(Counting):
    seconds_per_job = 0.4

    @contextmanager
    def connect(self, member: Member) -> Iterator[Any]:
        options = {"timeout": TIMEOUT_SECONDS, "connect_timeout": TIMEOUT_SECONDS, "default_noreply": False}
        with closing(MemcachedClient((HOST, member.ports["memcached"]), tls_context=self.cluster.secrets.tls, **options)) as client:
            client.set("login", f"root {self.cluster.token}")
            client.add("count", "0")
            yield client

    def work(self, client: Any, name: str) -> None:
        value = payload()
        expect(client.add(f"{name}:lock", name), True)
        client.set(name, value, expire=TTL_SECONDS)
        expect(client.get(name), value)
        self.tally.increment(lambda: client.incr("count", 1))

    def clean_up(self, client: Any, name: str) -> None:
        client.delete(f"{name}:lock")

    def count(self, client: Any) -> int:
        return int(client.get("count"))


class ZooKeeper(Counting):
    seconds_per_job = 0.7

    @contextmanager
    def connect(self, member: Member) -> Iterator[Any]:
        login = [("digest", f"root:{self.cluster.token}")]
        client = KazooClient(f"{HOST}:{member.ports['zookeeper']}", timeout=30, auth_data=login, use_ssl=True, ca=self.cluster.secrets.ca)
        try:
            client.start(TIMEOUT_SECONDS)
            client.ensure_path("/count")
            yield client
        finally:
            client.stop()
            client.close()

    def work(self, client: Any, name: str) -> None:
        value = payload()
        events: queue.Queue[Any] = queue.Queue()
        expect(client.exists(f"/{name}", watch=events.put), None)
        client.create(f"/{name}", value)
        events.get(timeout=TIMEOUT_SECONDS)
        client.create(f"/{name}/worker-", ephemeral=True, sequence=True)
        expect(client.get(f"/{name}")[0], value)
        self.tally.increment(lambda: client.set("/count", b"").version)

    def clean_up(self, client: Any, name: str) -> None:
        client.sync("/")
        with suppress(NoNodeError):
            client.delete(f"/{name}", recursive=True)

    def count(self, client: Any) -> int:
        client.sync("/count")
        return int(client.exists("/count").version)


class Consul(Counting):
    seconds_per_job = 2

    @contextmanager
    def connect(self, member: Member) -> Iterator[Any]:
        client = consul.Consul(HOST, member.client_port, token=self.cluster.token, scheme="https", verify=self.cluster.secrets.ca)
        with client.http.session:
            yield client

    def work(self, client: Any, name: str) -> None:
        client.agent.service.register(name, address=HOST, port=1, tags=[name], check=consul.Check.ttl(f"{TTL_SECONDS}s"))
        client.agent.check.ttl_pass(f"service:{name}")
        index, instances = client.health.service(name, passing=True)
        expect(len(instances), 1)
        client.health.service(name, index=index, wait="10ms")
        session = client.session.create(name, ttl=TTL_SECONDS, behavior="delete")
        expect(client.kv.put(f"{name}/leader", payload(), acquire=session), True)
        if not is_abandoned():
            client.session.destroy(session)

        def increment() -> int:
            entry = client.kv.get("count")[1] or {"Value": 0, "ModifyIndex": 0}
            value = int(entry["Value"]) + 1
            if not client.kv.put("count", str(value), cas=entry["ModifyIndex"]):
                raise RuntimeError("an unanswered increment has come between")
            return value

        self.tally.increment(increment)

    def clean_up(self, client: Any, name: str) -> None:
        with suppress(consul.NotFound):
            client.agent.service.deregister(name)

    def count(self, client: Any) -> int:
        return int(client.kv.get("count")[1]["Value"])
