"""What a greedy client does to each port: it leaks connections, writes until it is refused, and asks for the most expensive reads."""

import contextlib
import os
import selectors
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import jute
from kazoo.client import KazooClient
from kazoo.exceptions import QuotaExceededError
from resp import request
from wire import Http, Lines, connect, etcd_json, http_request

VALUE = os.urandom(500_000)
WRITES_MAX = 2_400  # more than a member's memory


@dataclass
class Filled:
    """A keyspace that grows no more."""

    refusal: str
    cause: str | None  # a pattern for what the doctor says; a full cache is no fault
    reads: list[bytes]  # pipelines


@contextlib.contextmanager
def idle(port: int) -> Iterator[Callable[[], object]]:
    """Yields what leaks one more."""
    with contextlib.ExitStack() as held:
        for _ in range(1_100):
            held.enter_context(connect(port))
            time.sleep(0.001)
        yield lambda: held.enter_context(connect(port))


def read(port: int, pipelines: list[bytes], seconds: float) -> int:
    """Sends each pipeline on eight connections, of which two take their replies. Returns how many bytes came."""
    received, deadline = 0, time.monotonic() + seconds
    with contextlib.ExitStack() as held, selectors.DefaultSelector() as readers:
        for copy in range(8):
            for pipeline in pipelines:
                connection = held.enter_context(connect(port))
                connection.sendall(pipeline)
                if copy < 2:
                    readers.register(connection, selectors.EVENT_READ, connection)
        while time.monotonic() < deadline or (received == 0 and readers.get_map()):
            for key, _ in readers.select(0.1):
                count = 0
                with contextlib.suppress(ConnectionError):
                    count = len(key.data.recv(1 << 20))
                received += count
                if count == 0:
                    readers.unregister(key.data)
    return received


def until_refused(write: Callable[[int], str], accepted: str, refused: str) -> str:
    for number in range(WRITES_MAX):
        reply = write(number)
        if reply != accepted:
            assert refused in reply, reply
            return f"after {number * len(VALUE) >> 20} MiB: {reply}"
    raise AssertionError("no write was refused")


@contextlib.contextmanager
def redis(port: int, elements: int) -> Iterator[Filled]:
    client = Lines(port)
    for start in range(0, elements, 1_000):
        pairs = [word for number in range(start, start + 1_000) for word in (number, f"m{number}")]
        assert client.call(request("zadd", "ranks", *pairs)) == ":1000"
        assert client.call(request("mset", *pairs)) == "+OK"
    refusal = until_refused(lambda number: client.call(request("set", f"v{number}", VALUE)), "+OK", "-OOM")
    reads = [request("zunion", 2, "ranks", "ranks") * 3, request("keys", "*x*") * 20, request("mget", *["v0"] * 1_000), request("get", "v0") * 1_000]
    yield Filled(refusal, "keyspace redis has used up its share of the memory", reads)
    assert client.call(request("flushall")) == "+OK"


@contextlib.contextmanager
def memcached(port: int, _elements: int) -> Iterator[Filled]:
    client = Lines(port)
    assert client.call(b"cache_memlimit 2000\r\n") == "OK"
    store = b" 0 0 %d\r\n%s\r\n" % (len(VALUE), VALUE)
    for number in range(WRITES_MAX):
        reply = client.call(b"set v%d" % number + store)
        assert reply == "STORED", reply
    yield Filled("nothing, and evicted", None, [(b"get" + b" v%d" % (WRITES_MAX - 1) * 500 + b"\r\n") * 8])
    assert client.call(b"flush_all\r\n") == "OK"


@contextlib.contextmanager
def zookeeper(port: int, elements: int) -> Iterator[Filled]:
    client = KazooClient(f"127.0.0.1:{port}", timeout=40)
    client.start()
    client.ensure_path("/tables/parts")
    for start in range(0, elements, 1_000):
        batch = client.transaction()
        for number in range(start, start + 1_000):
            batch.create(f"/tables/parts/{number}")
        batch.commit()

    def create(number: int) -> str:
        try:
            client.create(f"/values/{number}", VALUE, makepath=True)
        except QuotaExceededError as error:
            return repr(error)
        return ""

    multi = jute.multi([(jute.GET_DATA, jute.buffer("/values/0") + b"\0")] * 120)
    reads = [
        jute.request(jute.COUNT_DESCENDANTS, jute.buffer("/tables")) * 1_500,
        jute.request(jute.GET_CHILDREN, jute.buffer("/tables/parts") + b"\0") * 500,
        jute.request(jute.MULTI_READ, multi) * 10,
    ]
    cause = "keyspace zookeeper has used .* its share of the memory"
    yield Filled(until_refused(create, "", "Quota"), cause, [jute.handshake() + pipeline for pipeline in reads])
    client.delete("/values", recursive=True)
    client.stop()


@contextlib.contextmanager
def eventual(port: int, _elements: int) -> Iterator[Filled]:
    client = Lines(port)
    refusal = until_refused(lambda number: client.call(request("set", f"v{number}", VALUE)), "+OK", "-OOM")
    yield Filled(refusal, "carts.*(quota|of 32)", [request("mget", *["v0"] * 500), request("scan", 0, "count", 100_000) * 100])


@contextlib.contextmanager
def etcd(port: int, elements: int) -> Iterator[Filled]:
    client = Http(port)
    for start in range(0, elements, 100):
        puts = [{"request_put": {"key": b"k%d" % number}} for number in range(start, start + 100)]
        assert client.etcd("kv/txn", success=puts)["succeeded"]

    def put(number: int) -> str:
        return client.etcd("kv/put", key=b"v%d" % number, value=VALUE).get("message", "")

    everything = {"key": b"a", "range_end": b"z"}
    ranges = [everything | extra for extra in ({}, {"limit": 1}, {"keys_only": True}, {"sort_order": "DESCEND", "sort_target": "VALUE"})]
    reads = [http_request("POST", "/v3/kv/range", etcd_json(fields)) * 20 for fields in ranges]
    reads.append(http_request("POST", "/v3/kv/txn", etcd_json({"success": [{"request_range": everything}] * 100})) * 5)
    yield Filled(until_refused(put, "", "space exceeded"), "jobs.*(quota|of 128)", reads)


@contextlib.contextmanager
def consul(port: int, _elements: int) -> Iterator[Filled]:
    client = Http(port)
    refusal = until_refused(lambda number: str(client.call("PUT", f"/v1/kv/v/{number}", VALUE)[0]), "200", "507")
    yield Filled(refusal, "system|Consul", [http_request("GET", "/v1/kv/v/?recurse") * 20])
    assert Http(port).call("DELETE", "/v1/kv/v/?recurse")[0] == 200


FILLS = {"redis": redis, "memcached": memcached, "zookeeper": zookeeper, "carts": eventual, "jobs": etcd, "client": consul}
