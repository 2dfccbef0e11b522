# mypy: disallow-untyped-defs
"""Random requests to Consul's API, valid and invalid, over a few names so that they collide.

Each server fills in its own `$SESSION<n>`, the nth latest session, and `$INDEX<key>`, the index at which the key was last seen.
A comment that begins with "Listed" marks where a documented difference (see listed.py) is avoided, because the states would part.
"""

import base64
import itertools
import json
import random
from collections.abc import Callable
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import filters

NODES = ["DB1", "cache", "db2"]
NODE_IDS = [f"{digit * 8}-0000-0000-0000-000000000000" for digit in "ab"]
SERVICES = ["web", "web", "api"]
# Listed: Consul's checks keep their service's old name and tags. So only the last instance changes those, and it has no check.
INSTANCES = ["Web-1", "api", "spare"]
OWN_INSTANCES = ["own-1", "Own-2"]
STATUSES = ["passing", "passing", "warning", "critical"]
ADDRESSES = ["127.0.0.2", "127.0.0.3"]
TAGS = ["v1", "V1", "canary", "a b"]
# This key gets both locks and plain writes.
MIXED_KEY = "a/mixed"
PLAIN_KEYS = ["a", "a/", "a/b/c", "A", "ü x", MIXED_KEY]
LOCK_KEYS = ["lock", "a/lock", MIXED_KEY]
PREFIXES = ["", "a", "a/", "a/b", "none"]
VERBS = ["set", "set", "cas", "lock", "unlock", "get", "get-tree", "delete", "delete-tree", "delete-cas"]
VERBS += ["check-index", "check-session", "check-not-exists"]


class Request(NamedTuple):
    method: str
    path: str
    body: str = ""


def get(path: str, **query: Any) -> Request:
    return Request("GET", f"{quote(path, safe='/$<>')}?{urlencode(query, doseq=True)}")


def put(path: str, body: object = None) -> Request:
    return Request("PUT", path, "" if body is None else json.dumps(body, ensure_ascii=False))


class Generator:
    """Makes the requests of one round, which begins with an empty registry and has its own mix."""

    def __init__(self, rng: random.Random, folder: str) -> None:
        self.rng = rng
        # A lock delay outlasts its round, so each round has its own keys.
        self.folder = folder
        self.varies_case = self.chance(0.3)
        self.definitions = {name: (rng.choice(SERVICES), self.tags()) for name in INSTANCES[:-1] + OWN_INSTANCES}
        self.writes = self.mix({
            self.register: 8, self.deregister: 2, self.write_key: 4, self.lock: 4, self.delete_key: 1, self.transaction: 4,
            self.create_session: 3, self.use_session: 1, self.write_agent: 4,
        })  # fmt: skip
        self.reads = self.mix({self.read_catalog: 12, self.read_keys: 4, self.read_sessions: 2, self.read_agent: 3})

    def mix(self, weights: dict[Callable[[], Request], int]) -> list[Callable[[], Request]]:
        return [kind for kind, weight in weights.items() for _ in range(weight * self.rng.choice([1, 1, 4]))]

    def write(self) -> Request:
        return self.rng.choice(self.writes)()

    def read(self) -> Request:
        return self.rng.choice(self.reads)()

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def some(self, probability: float, **choices: list[Any]) -> dict[str, Any]:
        return {name: self.rng.choice(values) for name, values in choices.items() if self.chance(probability)}

    def spelt(self, name: str) -> str:
        return self.rng.choice([name, name.lower(), name.upper()]) if self.varies_case else name

    def node(self) -> str:
        return self.spelt(self.rng.choice(NODES))

    def tags(self) -> list[str]:
        return self.rng.sample(TAGS, self.rng.randrange(3))

    def meta(self) -> dict[str, Any]:
        return self.some(0.7, env=["prod", "test", ""], rack=["1"])

    def session(self) -> str:
        return "" if self.chance(0.03) else f"$SESSION<{self.rng.choice([1, 1, 1, 2, 2, 3])}>"

    def key(self, names: list[str]) -> str:
        return self.folder + self.rng.choice(names)

    def index(self, key: str) -> str:
        return self.rng.choice(["0", "1", f"$INDEX<{key}>", f"$INDEX<{key}>"])

    def value(self, key: str) -> str:
        """Listed: a plain write resets Consul's LockIndex, so it changes the mixed key even if the value is the same."""
        return str(self.rng.random()) if key.endswith(MIXED_KEY) else self.rng.choice(["", "one", "twö"])

    def instance_fields(self) -> dict[str, Any]:
        return self.some(
            0.5, Address=ADDRESSES, Port=[0, 1, 80], Meta=[self.meta()], Weights=[{"Passing": 80, "Warning": 1}, {"Passing": 1}],
            EnableTagOverride=[True, False], TaggedAddresses=[{"wan": {"Address": ADDRESSES[0], "Port": 80}}],
        )  # fmt: skip

    def check(self) -> dict[str, Any]:
        """Listed: instances cannot share a check id, and a check that nobody runs has no Type."""
        owner = self.rng.choice(["", *INSTANCES[:-1]])
        name = f"{owner}:up" if owner else self.rng.choice(["Disk", "serfHealth"])
        fields = self.some(0.85, Status=STATUSES) | self.some(0.3, Name=["x"], Notes=["x"], Output=["x", "y"])
        return {"CheckID": self.spelt(name), "ServiceID": self.spelt(owner), **fields}

    def register(self) -> Request:
        body = {"Node": self.node(), **self.some(0.98, Address=ADDRESSES)}
        # Listed: a new node needs an address.
        body |= self.some(0.15, SkipNodeUpdate=["Address" in body])
        body |= self.some(0.5, NodeMeta=[self.meta()], TaggedAddresses=[{"wan": ADDRESSES[1]}])
        # Listed: Consul 1.8 takes another spelling with the same ID for a rename.
        body |= {} if self.varies_case else self.some(0.3, ID=[*NODE_IDS * 8, "no-uuid"])
        if self.chance(0.75):
            name = self.rng.choice(INSTANCES)
            service, tags = self.definitions.get(name, (self.rng.choice([*SERVICES, "Web"]), self.tags()))
            body["Service"] = {"ID": self.spelt(name), "Service": service, "Tags": tags, **self.instance_fields()}
        checks = [self.check() for _ in range(3)]
        # Listed: in Consul, a critical check ends sessions even if the same request replaces it.
        for earlier, later in itertools.combinations(checks, 2):
            if earlier["CheckID"].lower() == later["CheckID"].lower():
                earlier["Status"] = "warning"
        return put("catalog/register", body | self.some(0.3, Checks=[checks[:2]], Check=[checks[2]]))

    def deregister(self) -> Request:
        parts = self.some(0.5, ServiceID=[self.spelt(self.rng.choice(INSTANCES))], CheckID=[self.check()["CheckID"]])
        return put("catalog/deregister", {"Node": self.node(), **parts})

    def filter(self, selectors: filters.Selectors) -> dict[str, Any]:
        """Listed: a name keeps its first spelling."""
        selectors = filters.without_names(selectors) if self.varies_case else selectors
        return {"filter": filters.expression(self.rng, selectors)} if selectors and self.chance(0.6) else {}

    def read_catalog(self) -> Request:
        service = self.rng.choice([*SERVICES * 3, "WEB", "none"])
        node = self.rng.choice(NODE_IDS) if self.chance(0.1) else self.node()
        path, selectors = self.rng.choice([
            ("catalog/nodes", filters.NODE), ("catalog/services", {}), (f"catalog/service/{service}", filters.CATALOG_SERVICE),
            (f"catalog/node/{node}", filters.NODE_SERVICE), (f"catalog/node-services/{node}", filters.NODE_SERVICE),
            (f"health/service/{service}", filters.HEALTH), (f"health/service/{service}", filters.HEALTH),
            (f"health/checks/{service}", filters.CHECK), (f"health/node/{node}", filters.CHECK),
            (f"health/state/{self.rng.choice([*STATUSES, 'any', 'any', 'Passing', 'none'])}", filters.CHECK),
        ])  # fmt: skip
        query = self.some(0.15, tag=[self.tags(), self.tags(), "CANARY", ""], passing=["", "1", "false"], consistent=[""], dc=["east"])
        query |= self.some(0.15, **{"node-meta": ["env:prod", "env", "ENV:prod", ["env:test", "rack:1"], ["env:test", "env:prod"]]})
        return get(path, **query, **self.filter(selectors))

    def write_key(self) -> Request:
        key = self.key(PLAIN_KEYS)
        return self.put_key(key, self.some(0.4, cas=[self.index(key)]))

    def lock(self) -> Request:
        verb = self.rng.choice(["acquire", "acquire", "release"])
        return self.put_key(self.key(LOCK_KEYS), {verb: self.session(), **self.some(0.02, cas=[0])})

    def put_key(self, key: str, query: dict[str, Any]) -> Request:
        query |= self.some(0.2, flags=[0, 7, 7, 2**64 - 1, -1])
        return Request("PUT", f"kv/{quote(key)}?" + "&".join(f"{name}={value}" for name, value in query.items()), self.value(key))

    def delete_key(self) -> Request:
        key = self.key(PLAIN_KEYS + LOCK_KEYS)
        return Request("DELETE", f"kv/{quote(key)}?" + self.rng.choice(["", "recurse", f"cas={self.index(key)}"] * 4 + ["recurse&cas=1"]))

    def read_keys(self) -> Request:
        if self.chance(0.5):
            return get(f"kv/{self.key(PLAIN_KEYS + LOCK_KEYS)}", **self.some(0.2, raw=[""]))
        return get(f"kv/{self.key(PREFIXES)}", **self.some(0.6, recurse=[""], keys=[""], separator=["/", "b/", ""]), **self.some(0.1, raw=[""]))

    def operation(self) -> dict[str, Any]:
        verb = self.rng.choice(VERBS)
        keys = {"set": PLAIN_KEYS, "cas": PLAIN_KEYS, "lock": LOCK_KEYS, "unlock": LOCK_KEYS, "get-tree": PREFIXES}
        key = self.key(keys.get(verb, PLAIN_KEYS + LOCK_KEYS))
        fields = {"Verb": verb, "Key": key, "Value": base64.b64encode(self.value(key).encode()).decode(), **self.some(0.2, Flags=[7])}
        if verb in ("lock", "unlock", "check-session"):
            fields["Session"] = self.session()
        index = self.index(key)
        return {"KV": fields | {"Index": int(index) if index.isdigit() else index}}

    def transaction(self) -> Request:
        return put("txn", [self.operation() for _ in range(self.rng.choice([0, *[1, 2, 2, 3, 5] * 4]))])

    def create_session(self) -> Request:
        body = self.some(0.9, LockDelay=["0s", "0s", "0s", "60s", 59, "2m"]) or {"LockDelay": 0}
        body |= self.some(0.4, Name=["x"], Behavior=[*["release", "delete", ""] * 4, "keep"], TTL=["3600s", "1h", "90m", "0s", "", "1s"])
        if self.chance(0.5):
            names = [[], [], [self.check()["CheckID"]]]
            # Listed: Consul drops Checks if NodeChecks is given too.
            body |= {"Node": self.node(), **self.some(0.8, **{self.rng.choice(["Checks", "NodeChecks"]): names})}
            body |= self.some(0.2, ServiceChecks=[[{"ID": self.check()["CheckID"]}]])
        return put("session/create", body)

    def use_session(self) -> Request:
        return put(f"session/{self.rng.choice(['renew', 'destroy'])}/{self.session()}")

    def read_sessions(self) -> Request:
        return get(self.rng.choice(["session/list", f"session/node/{self.node()}", f"session/info/{self.session()}"]))

    def write_agent(self) -> Request:
        name = self.rng.choice(OWN_INSTANCES)
        service, tags = self.definitions[name]
        ttl = {"TTL": "1h", **self.some(0.4, Status=STATUSES, Notes=["x"])}
        definition = {"ID": name, "Name": f"own-{service}", "Tags": tags, **self.instance_fields(), **self.some(0.5, Check=[ttl], Checks=[[ttl]])}
        check = self.rng.choice([f"service:{name}", f"service:{name}:1", f"{name}:extra"])
        return self.rng.choice([
            put("agent/service/register", definition),
            put("agent/service/register", definition),
            # Listed: maintenance survives a registration, and takes the latest reason.
            put("agent/service/register" + ("?replace-existing-checks" if name == OWN_INSTANCES[0] else ""), definition),
            put(f"agent/service/deregister/{name}"),
            put(f"agent/service/maintenance/{OWN_INSTANCES[1]}?enable={self.rng.choice(['true', 'false'])}&reason=x"),
            put("agent/check/register", {"Name": f"{name}:extra", "ServiceID": name, **ttl}),
            put(f"agent/check/{self.rng.choice(['pass', 'warn', 'fail', 'deregister'])}/{check}{self.rng.choice(['', '?note=x'])}"),
            put(f"agent/check/update/{check}", {"Status": self.rng.choice(STATUSES), **self.some(0.5, Output=["y"])}),
        ])  # fmt: skip

    def read_agent(self) -> Request:
        return self.rng.choice([
            get("agent/services", **self.filter(filters.AGENT_SERVICE)),
            get("agent/checks", **self.filter(filters.CHECK)),
            get(f"agent/service/{self.rng.choice(OWN_INSTANCES)}"),
            get(f"agent/health/service/id/{self.rng.choice(OWN_INSTANCES)}", **self.some(0.5, format=["text"])),
            get(f"agent/health/service/name/own-{self.rng.choice(SERVICES)}", format="text"),
            get("agent/health/service/name/none"),
        ])  # fmt: skip
