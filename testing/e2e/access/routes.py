"""The requests to try. They are generated from the route table that the member publishes, so a new route is tried without an entry here."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from protocols import KEY, encoded
from site_under_test import Keyspace

Json = Any
API = "/althing/v1"

# The routes that the table has, and its OpenAPI document leaves out.
UNDOCUMENTED = [
    *(("GET", f"{API}/redis/{{keyspace}}/{rest}") for rest in ("follow", "fallback/ports")),
    *(("POST", f"{API}/redis/{{keyspace}}/{rest}") for rest in ("follow", "fallback", "fallback/keys", "settings", "user")),
    *(("GET", f"{API}/work/{source}?keyspace={{keyspace}}") for source in ("locks", "zookeeper-locks")),
    ("GET", "/metrics"),
    ("GET", "/debug/vars"),
    ("GET", "/v1/kv/?recurse"),
]

# These name a keyspace, but say or choose only where it runs.
PLACEMENT = {f"GET {API}/keyspaces/{{name}}", f"GET {API}/keyspaces/{{name}}/reshard", f"POST {API}/keyspaces/{{name}}/leader"}

# Values that make a request valid, so that nothing but a lack of access can stop it.
PARAMETERS = {"key": KEY, "path": KEY, "if_tag": "*", "if_mzxid": "*", "force": "true"}
BODIES: dict[str, Json] = {
    f"PATCH {API}/keyspaces/{{name}}": {"options": {"quota-bytes": "99000000"}},
    f"POST {API}/keyspaces/{{name}}/reshard": {"shards": 2},
    f"POST {API}/locks/acquire": {"name": "taken", "wait": False},
    f"PUT {API}/restore/keyspaces/{{keyspace}}": {"with": "neighbour"},
}

EVERY_KEY = {"key": encoded("\0"), "range_end": encoded("\0")}
ETCD_READS = {"kv/range": EVERY_KEY, "kv/txn": {"success": [{"request_range": EVERY_KEY}]}, "maintenance/snapshot": {}}
ETCD_READS["watch"] = {"create_request": {**EVERY_KEY, "start_revision": 1}}
ETCD_WRITES = {"kv/put": {"key": encoded(KEY), "value": ""}, "kv/deleterange": EVERY_KEY, "lock/lock": {"name": encoded("taken")}}

# Each would give its sender a login, or a replica of everything.
TAKEOVERS: dict[str, Json] = {
    "/v3/auth/user/add": {"name": "intruder", "password": "secret"},
    "/v3/auth/user/changepw": {"name": "default@imported", "password": "secret"},
    "/v3/auth/user/grant": {"user": "default@imported", "role": "root"},
    "/v3/auth/role/add": {"name": "althing-restore"},
    "/v3/cluster/member/add": {"peerURLs": ["http://192.0.2.2:2380"], "isLearner": True},
    f"{API}/tokens": {"user": "root", "name": "intruder"},
    f"{API}/passwords/rotate": {"user": "root", "password": "secret"},
    f"{API}/restore/users": {},
    f"{API}/added-members": {},
    f"{API}/mirror/peer/base": {},
}


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    body: Json = None
    headers: dict[str, str] = field(default_factory=dict)
    # Whether it changes nothing when it succeeds.
    is_read: bool = False

    def __str__(self) -> str:
        return f"{self.method} {self.path} {self.body or ''} {self.headers or ''}".strip()


def table(openapi: Json) -> Iterator[tuple[str, str]]:
    """Each route's method, and its path with places for the parameters."""
    for path, methods in openapi["paths"].items():
        for method, operation in methods.items():
            names = [it["name"] for it in operation.get("parameters", []) if it["in"] == "query"]
            query = "&".join(f"{name}={{{name}}}" for name in names if name == "keyspace" or name in PARAMETERS)
            yield method.upper(), f"{path}?{query}".removesuffix("?")
    yield from UNDOCUMENTED


def names_keyspace(method: str, path: str) -> bool:
    return ("{keyspace}" in path or "/keyspaces/{name}" in path) and f"{method} {path}" not in PLACEMENT


def instance(method: str, path: str, keyspace: str) -> Request:
    values = {**PARAMETERS, "keyspace": keyspace, "name": keyspace}
    filled = re.sub(r"\{(\w+)}", lambda found: quote(values.get(found[1], "1"), safe=""), path)
    body = None if method == "GET" else BODIES.get(f"{method} {path.split('?')[0]}", {})
    return Request(method, filled, body, is_read=method == "GET")


def for_keyspace(openapi: Json, keyspace: Keyspace) -> Iterator[Request]:
    """Every request that names `keyspace`: in its path, its query, a header or its body."""
    name = keyspace.name
    yield from (instance(method, path, name) for method, path in table(openapi) if names_keyspace(method, path))
    yield Request("PUT", f"{API}/restore/keyspaces/neighbour", {"with": name})
    if keyspace.model == "etcd":
        for header in ("althing-keyspace", "grpc-metadata-althing-keyspace"):
            yield from (Request("POST", f"/v3/{call}", body, {header: name}, is_read=True) for call, body in ETCD_READS.items())
            yield from (Request("POST", f"/v3/{call}", body, {header: name}) for call, body in ETCD_WRITES.items())
        yield Request("POST", f"{API}/transactions", {"operations": [{"keyspace": name, "get": KEY}]}, is_read=True)
        operations = [{"keyspace": name, "put": KEY, "value": "changed"}]
    else:
        operations = [{"keyspace": name, "publish": "jobs", "to": "list", "message": "pushed"}]
    for path in ("transactions", "transactions/", "transactions/begin"):
        yield Request("POST", f"{API}/{path}", {"operations": operations})


def others(openapi: Json) -> Iterator[Request]:
    """The routes that name no keyspace. No answer of theirs may hold a secret either."""
    return (instance(method, path, "none") for method, path in table(openapi) if not names_keyspace(method, path))
