"""What is read from a stored cluster. Each reader returns one entry of the `expected.json` that the release itself produced."""

import base64
import hashlib
import json
import subprocess
import urllib.request
from collections.abc import Callable
from contextlib import closing
from typing import Any

import jute
import resp

# The ports are stored in the data. Member n has the client port 2n79, and each of these plus n.
PORTS = {"redis": 6300, "shards": 6400, "counters": 6500, "memcached": 11200, "zookeeper": 2200}
READ_OF_TYPE = {
    "string": ["get"],
    "list": ["lrange", 0, -1],
    "set": ["smembers"],
    "zset": ["zrange", 0, -1, "withscores"],
    "hash": ["hgetall"],
    "stream": ["xrange", "-", "+"],
}
# A longer value is stored as its hash.
TEXT_MAX = 200
STAT_BYTES = 68


class RefusedError(Exception):
    """The member has answered with an error."""


def as_text(reply: Any) -> Any:
    """The stored answers have a Redis integer as its digits, and nil as -1."""
    if isinstance(reply, list):
        return [as_text(item) for item in reply]
    return "-1" if reply is None else str(reply)


def pairs(items: list[str]) -> list[tuple[str, str]]:
    return sorted(zip(items[::2], items[1::2], strict=True))


class Member:
    """The client's side of one member."""

    def __init__(self, althing: str, number: int) -> None:
        self.althing, self.number = althing, number
        self.endpoint = f"127.0.0.1:2{number}79"

    def command(self, line: str) -> str:
        done = subprocess.run([self.althing, *line.split(), "--json", f"--endpoints={self.endpoint}"], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RefusedError(f"althing {line}: {done.stderr}")
        return done.stdout

    def http(self, path: str, body: Any = None, keyspace: str = "default") -> Any:
        data = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json"}
        if keyspace != "default":
            headers["althing-keyspace"] = keyspace
        with urllib.request.urlopen(urllib.request.Request(f"http://{self.endpoint}{path}", data, headers), timeout=30) as reply:
            return json.load(reply)

    def pipeline(self, keyspace: str, commands: list[list[Any]], database: int = 0) -> list[Any]:
        selection = [["select", database]] if database else []
        with closing(resp.Connection(PORTS[keyspace] + self.number)) as connection:
            replies = connection.exchange(selection + commands)[len(selection) :]
        return [as_text(self.follow(command, reply)) for command, reply in zip(commands, replies, strict=True)]

    def follow(self, command: list[Any], reply: Any) -> Any:
        if isinstance(reply, resp.Refusal) and reply.startswith("MOVED"):
            with closing(resp.Connection(int(reply.rsplit(":", 1)[1]))) as connection:
                reply = connection.exchange([command])[0]
        if isinstance(reply, resp.Refusal):
            raise RefusedError(f"{command}: {reply}")
        return reply

    def redis(self, line: str, keyspace: str = "redis") -> Any:
        return self.pipeline(keyspace, [list(line.split())])[0]

    def redis_keys(self, database: int) -> dict[str, Any]:
        keys = self.pipeline("redis", [["keys", "*"]], database)[0]
        kinds = self.pipeline("redis", [["type", key] for key in keys], database)
        ends = self.pipeline("redis", [["pexpiretime", key] for key in keys], database)
        reads = [[READ_OF_TYPE[kind][0], key, *READ_OF_TYPE[kind][1:]] for key, kind in zip(keys, kinds, strict=True)]
        found = {}
        for key, kind, end, value in zip(keys, kinds, ends, self.pipeline("redis", reads, database), strict=True):
            order: Callable[[Any], Any] = {"set": sorted, "hash": pairs}.get(kind, lambda it: it)
            text = json.dumps(order(value))
            found[key] = [kind, end, text if len(text) < TEXT_MAX else hashlib.sha256(text.encode()).hexdigest()]
        return found

    def etcd_keys(self, keyspace: str) -> Any:
        return self.http("/v3/kv/range", {"key": "AA==", "range_end": "AA=="}, keyspace)["kvs"]

    def memcached(self) -> str:
        with jute.dial(f"127.0.0.1:{PORTS['memcached'] + self.number}") as connection:
            connection.sendall(f"get {' '.join(f'item{index}' for index in range(20))}\r\nquit\r\n".encode())
            reply = connection.makefile().read()
        if not reply.endswith("END\n"):
            raise RefusedError(f"memcached: {reply}")
        return reply

    def znodes(self) -> dict[str, str]:
        """The data, Stat and ACL of each node below /app."""
        with closing(jute.Connection(f"127.0.0.1:{PORTS['zookeeper'] + self.number}")) as tree:
            if not tree.timeout_ms:
                raise RefusedError("ZooKeeper's port gives no session")
            tree.socket.sendall(jute.request(jute.AUTH, jute.int32(0) + jute.buffer("digest") + jute.buffer("app:secret"), jute.AUTH_XID))
            tree.receive()
            tree.call(jute.SYNC, jute.buffer("/"))
            found, paths = {}, ["/app"]
            while paths:
                path = paths.pop()
                data = tree.call(jute.GET_DATA, jute.buffer(path) + b"\0").body
                acl = tree.call(jute.GET_ACL, jute.buffer(path)).body[:-STAT_BYTES]
                found[path] = (data + acl).hex()
                children = jute.Reader(tree.call(jute.GET_CHILDREN, jute.buffer(path) + b"\0").body)
                paths += [f"{path}/{name.decode()}" for name in children.vector(children.buffer)]
            tree.call(jute.CLOSE_SESSION)
        return found

    def backlog(self, topic: str, candidates: list[Any], prefix: str = "") -> list[Any]:
        """The candidates that a topic's waiting messages mention."""
        shown = self.command(f"tx outbox show topic:{topic}")
        return [candidate for candidate in candidates if f"{prefix}{candidate}" in shown]


READERS: dict[str, Callable[[Member], Any]] = {
    "default": lambda it: it.etcd_keys("default"),
    "events": lambda it: it.etcd_keys("events"),
    "role": lambda it: it.http("/v3/auth/role/get", {"role": "reader"})["perm"],
    "redis": lambda it: it.redis_keys(0),
    "redis db 3": lambda it: it.redis_keys(3),
    "redis pending": lambda it: it.redis("xpending stream workers"),
    "redis function": lambda it: it.redis("fcall_ro greet 0"),
    "shards": lambda it: it.pipeline("shards", [["get", f"key:{index}"] for index in range(200)]),
    "counters": lambda it: [it.redis("get visits", "counters"), sorted(it.redis("smembers tags", "counters")), it.redis("exists gone", "counters")],
    "siblings": lambda it: sorted(it.http("/althing/v1/eventual/counters/keys/cart")["values"]),
    "memcached": Member.memcached,
    "zookeeper": Member.znodes,
    "consul": lambda it: [base64.b64decode(row["Value"]).decode() for row in it.http("/v1/kv/?recurse")],
    "services": lambda it: sorted([row["ServiceID"], row["ServicePort"], row["ServiceTags"]] for row in it.http("/v1/catalog/service/web")),
    "route": lambda it: it.http("/althing/v1/routes/web"),
    "saga": lambda it: it.http("/api/dtmsvr/query?gid=unfinished")["transaction"]["status"],
    # From 0.3.0.
    "field expiry": lambda it: it.redis("hpexpiretime fields fields 2 a b"),
    "scoped role": lambda it: all(word in it.command("role get team") for word in ("team:", "redis")),
    "token": lambda it: "web" in it.command("token list team"),
    "eviction policy": lambda it: it.redis("config get maxmemory-policy"),
    # From 0.5.0.
    "outbox": lambda it: it.backlog("orders", list(range(5)), "order-"),
    # From 0.6.0.
    "subscription": lambda it: "mailer" in it.command("subscription list"),
    "keyed messages": lambda it: it.backlog("parcels", list(range(4)), "parcel-"),
    # From 0.7.0.
    "bytes and headers": lambda it: it.backlog("labels", ["CBH/AA==", "label.v2"]),
    # From 0.8.0.
    "deltas": lambda it: [sorted(it.redis("smembers large", "counters")), pairs(it.redis("hgetall profile", "counters"))],
    "deadline and reset": lambda it: [it.redis("pexpiretime session", "counters"), it.redis("get reset", "counters")],
}
