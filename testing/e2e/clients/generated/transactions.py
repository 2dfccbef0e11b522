"""Compares transactions over two keyspaces with a model of docs/services/transactions.md, libraries.md, outbox.md and openapi.json.

One client interleaves open transactions, one-shot requests, plain writes and broken locks. Only `contend` waits for a key.
A transaction that has lost a conflict only commits or aborts, since it may be told at any step.
"""

# mypy: disallow-untyped-defs

import base64
import itertools
import socket
from collections import defaultdict
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler

from comparison import (
    COUNT,
    TIMEOUT_SECONDS,
    Cluster,
    Json,
    chance,
    expect,
    reached,
    rng,
    serve,
    steps,
    three_members,
    weighted,
)
from starter import wait_until

Key = tuple[str, str]
API = "/althing/v1/transactions"
KEYSPACES = ["default", "ledger"]
KEYS = [(keyspace, f"k{number}") for keyspace in KEYSPACES for number in range(4)]
MODES = ["optimistic", "pessimistic", "timestamp"]
COMMITTED = {"http": 200, "state": "committed"}
OUTCOMES = [f"{mode} {end}" for mode in MODES for end in ("committed", "conflict", "rejected")]
OUTCOMES += ["one-shot committed", "one-shot rejected", "repeated", "id misused", "already committed", "attempt replaced", "wounded"]
OUTCOMES += ["guarded", "stale guard", "guard lost", "unfinished part", "deadlock", "timeout", "delivered to list", "delivered to topic"]


def aborted(kind: str) -> Json:
    return {"http": 409, "error": "aborted", "state": "aborted", "reason": {"kind": kind}}


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@dataclass(eq=False)
class Transaction:
    mode: str
    age: int
    id: str = ""
    own_id: str | None = None
    reads: dict[Key, str | None] = field(default_factory=dict)
    writes: dict[Key, str | None] = field(default_factory=dict)
    messages: list[Json] = field(default_factory=list)
    is_guarded: bool = False
    has_lost: bool = False
    # A key that it found absent was written and deleted again. Either outcome is then serializable.
    is_ambiguous: bool = False

    def uses(self, key: Key) -> bool:
        return key in self.reads or key in self.writes

    def locks(self, key: Key) -> bool:
        return self.mode != "optimistic" and self.uses(key)


class Transactions:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.numbers = itertools.count(1)
        self.values: dict[Key, str | None] = dict.fromkeys(KEYS)
        self.open: list[Transaction] = []
        self.ended: list[tuple[Transaction, Json]] = []
        self.one_shots: list[tuple[Json, Json]] = []
        self.published: dict[str, list[str]] = defaultdict(list)
        self.received: list[str] = []
        self.fences: list[int] = []
        self.redis = socket.create_connection(("127.0.0.1", cluster.members[0].ports["redis"]), TIMEOUT_SECONDS).makefile("rwb")
        cluster.admin(f"subscription add events all {serve(self.receive)} --parallel 1 --call-timeout 60s")
        self.pass_lock_on()

    def receive(self, _: BaseHTTPRequestHandler, message: str) -> tuple[int, str]:
        self.received.append(message)
        return 200, ""

    def post(self, tx: Transaction, route: str, body: Json | None = None) -> Json:
        return self.cluster.call(f"{API}/{tx.id}/{route}", body or {})

    def rivals(self, tx: Transaction, key: Key) -> list[Transaction]:
        return [it for it in self.open if it is not tx and it.locks(key)]

    def draw_operation(self, tx: Transaction) -> tuple[Json, Json]:
        """Runs an operation in the model. Returns it with its result, or with the answer that aborts the transaction."""
        key, text = rng.choice(KEYS), f"v{next(self.numbers)}"
        verb = rng.choices(["get", "check", "put", "delete", "guard", "publish"], [6, 3, 7, 2, 1, 1])[0]
        if verb == "guard":
            fence = rng.choice(self.fences[-2:]) if chance(0.4) else self.fences[-1]
            tx.is_guarded = True
            refusal = aborted("rejected") | {"reason": {"lost_lock": "lock"}}
            return {"guard": "lock", "fence": fence}, {} if fence == self.fences[-1] else refusal
        if verb == "publish" or self.rivals(tx, key):
            tx.messages.append({"publish": "events", "to": rng.choice(["topic", "list"]), "message": text})
            return tx.messages[-1], {}
        operation, value = {"keyspace": key[0], verb: key[1]}, tx.writes.get(key, self.values[key])
        if verb in ("put", "delete"):
            tx.writes[key] = text if verb == "put" else None
            return operation | ({"value": text} if verb == "put" else {}), {}
        if key not in tx.writes:
            tx.reads[key] = value
        if verb == "get":
            return operation, {"value": value}
        guess = value if chance(0.7) else rng.choice([None, text])
        return operation | {"value": guess}, {} if guess == value else aborted("rejected")

    def draw_operations(self, tx: Transaction) -> tuple[Json, Json]:
        operations, results = [], []
        for _ in range(rng.randint(1, 4)):
            operation, result = self.draw_operation(tx)
            operations.append(operation)
            results.append(result)
            if "error" in result:
                reached.update(["stale guard"] if "guard" in operation else [])
                return {"operations": operations}, result
        return {"operations": operations}, {"http": 200, "results": results}

    def write(self, key: Key, value: str | None) -> None:
        if value != self.values[key]:
            for tx in self.open:
                tx.has_lost |= key in tx.reads
                tx.is_ambiguous |= (key, value) in tx.reads.items()
        self.values[key] = value

    def apply(self, tx: Transaction) -> None:
        for key, value in tx.writes.items():
            self.write(key, value)
        for message in tx.messages:
            self.published[message["to"]].append(message["message"])
        reached.update(["guarded"] if tx.is_guarded else [])

    def end(self, tx: Transaction, outcome: Json) -> None:
        self.open.remove(tx)
        self.ended.append((tx, outcome))
        if outcome is COMMITTED:
            self.apply(tx)

    def one_shot(self) -> None:
        tx = Transaction(rng.choice(MODES), next(self.numbers))
        request, wanted = self.draw_operations(tx)
        request |= {"id": f"once-{tx.age}", "concurrency": tx.mode}
        if "results" in wanted:
            wanted |= COMMITTED
            self.apply(tx)
        expect(self.cluster.call(API, request), wanted, "one-shot committed" if "results" in wanted else "one-shot rejected")
        self.one_shots.append((request, wanted))

    def repeat(self) -> None:
        if self.one_shots:
            request, wanted = rng.choice(self.one_shots[-rng.choice([1, 1000]) :])
            expect(self.cluster.call(API, request), wanted, "repeated")
            expect(self.cluster.call(API, request | {"operations": [{"put": "k0", "value": "never"}]}), {"http": 422}, "id misused")
        if self.ended:
            tx, wanted = rng.choice(self.ended[-rng.choice([1, 1000]) :])
            expect(self.post(tx, "abort"), {"http": 409, "error": "conflict"} if wanted is COMMITTED else {"http": 200, "state": "aborted"})
            expect(self.post(tx, "commit"), wanted)
            expect(self.cluster.call(f"{API}/{tx.id}"), {"state": wanted["state"]})

    def start(self, mode: str, own_id: str | None = None, timeout_ms: int = 300_000) -> Transaction:
        request = {"concurrency": mode, "id": own_id, "timeout_ms": timeout_ms}
        answer = self.cluster.call(f"{API}/begin", request)
        # Each takeover at an id doubles the silence that the next one needs, and a `begin` waits for only 5 s.
        replaced = sum(it.own_id == own_id for it, _ in self.ended) if own_id else 0
        for _ in range(2**replaced - 1):
            if answer.get("error") != "in_progress":
                break
            answer = self.cluster.call(f"{API}/begin", request)
        expect(answer, {"http": 200, "state": "active", "concurrency": mode})
        self.open.append(Transaction(mode, next(self.numbers), answer["id"], own_id))
        return self.open[-1]

    def begin(self) -> None:
        used = [it.own_id for it in [*self.open, *(it for it, _ in self.ended[-4:])]]
        own_id = rng.choice(used) if used and chance(0.3) else rng.choice([None, f"own-{next(self.numbers)}"])
        if own_id and any(it.own_id == own_id and outcome is COMMITTED for it, outcome in self.ended):
            expect(self.cluster.call(f"{API}/begin", {"id": own_id}), {"http": 409, "error": "already_committed"}, "already committed")
            expect(self.cluster.call(f"{API}/{own_id}"), COMMITTED)
        elif len(self.open) < 3:
            earlier = [it for it in self.open if own_id and it.own_id == own_id]
            self.start(rng.choice(MODES), own_id)
            for tx in earlier:
                self.commit(tx, {"http": 409, "state": "aborted"}, "attempt replaced")

    def operate(self) -> None:
        if candidates := [it for it in self.open if not it.has_lost]:
            tx = rng.choice(candidates)
            request, wanted = self.draw_operations(tx)
            expect(self.post(tx, "operations", request), wanted, f"{tx.mode} rejected" if "error" in wanted else "")
            if "error" in wanted:
                self.end(tx, wanted)

    def commit(self, tx: Transaction, wanted: Json, outcome: str = "") -> None:
        expect(self.post(tx, "commit"), wanted, outcome)
        self.end(tx, wanted)

    def decide(self) -> None:
        if not self.open:
            return
        tx = rng.choice(self.open)
        if chance(0.1) or tx.is_ambiguous or any(self.rivals(tx, key) for key in KEYS if tx.uses(key)):
            expect(self.post(tx, "abort"), {"http": 200, "state": "aborted"})
            self.end(tx, {"http": 409, "state": "aborted"})
        elif tx.has_lost:
            self.commit(tx, aborted("conflict"), f"{tx.mode} conflict")
        elif chance(0.15) and not self.share(tx):
            self.commit(tx, {"http": 409, "state": "aborted"}, "unfinished part")
        else:
            self.commit(tx, COMMITTED, f"{tx.mode} committed")

    def share(self, tx: Transaction) -> bool:
        """Returns whether the other service has finished its part."""
        part = self.post(tx, "share")["part"]
        if finishes := chance(0.5):
            expect(self.post(tx, f"finish?part={part}&joiner=other"), {"part_finished": True})
        return finishes

    def plain_write(self) -> None:
        key, value = rng.choice(KEYS), f"v{next(self.numbers)}"
        expect(self.cluster.call("/v3/kv/put", {"key": encode(key[1]), "value": encode(value)}, key[0]), {"http": 200})
        self.write(key, value)

    def pass_lock_on(self) -> None:
        self.cluster.call("/althing/v1/locks/break", {"name": "lock"})
        self.fences.append(self.cluster.call("/althing/v1/locks/acquire", {"name": "lock", "ttl_seconds": 3600})["fence"])
        for tx in self.open:
            tx.has_lost |= tx.is_guarded
            reached.update(["guard lost"] if tx.is_guarded else [])

    def contend(self) -> None:
        """Two transactions write two keys in opposite orders. The younger one loses."""
        keyspace, mode = rng.choice(KEYSPACES), rng.choice(["pessimistic", "timestamp"])
        free = [key for key in KEYS if key[0] == keyspace and not any(it.locks(key) for it in self.open)]
        if len(free) < 2:
            return
        older, younger, (first, second) = self.start(mode), self.start(mode), rng.sample(free, 2)

        def put(tx: Transaction, key: Key) -> tuple[str, Json]:
            tx.writes[key] = f"v{next(self.numbers)}"
            return f"{API}/{tx.id}/operations", {"operations": [{"keyspace": key[0], "put": key[1], "value": tx.writes[key]}]}

        expect([self.cluster.call(*put(older, first)), self.cluster.call(*put(younger, second))], [{"http": 200}] * 2)
        calls = {tx: self.cluster.send(*put(tx, key)) for tx, key in rng.sample([(older, second), (younger, first)], 2)}
        expect([calls[older](), calls[younger]()], [{"http": 200}, aborted("conflict")], "wounded" if mode == "timestamp" else "deadlock")
        self.end(younger, aborted("conflict"))
        self.commit(older, COMMITTED)

    def time_out(self) -> None:
        tx = self.start(rng.choice(MODES), timeout_ms=1000)
        self.post(tx, "operations", {"operations": [{"put": "k0", "value": "never"}, {"publish": "events", "message": "never"}]})
        wait_until(lambda: self.cluster.call(f"{API}/{tx.id}")["state"] != "active", what="a transaction times out")
        self.commit(tx, aborted("timeout"), "timeout")

    def compare_keys(self) -> None:
        keyspace = rng.choice(KEYSPACES)
        wanted = [{"key": encode(key[1]), "value": encode(value)} for key, value in self.values.items() if value and key[0] == keyspace]
        answer = self.cluster.call("/v3/kv/range", {"key": encode("k"), "range_end": encode("l")}, keyspace)
        expect(answer, {"http": 200, "kvs": wanted or None})

    def compare_messages(self) -> None:
        """A last message follows all others, so none is still on its way."""
        marks = [{"publish": "events", "to": to, "message": "last"} for to in ("topic", "list")]
        expect(self.cluster.call(API, {"operations": marks}), COMMITTED)
        wait_until(lambda: "last" in self.received, what="the subscriber has every message")
        expect(self.received, [*self.published["topic"], "last"])
        for message in [*self.published["list"], "last"]:
            self.redis.write(b"BLPOP events 0\r\n")
            self.redis.flush()
            expect([self.redis.readline() for _ in range(5)][-1].decode().strip(), message)
        reached.update({f"delivered to {to}": len(messages) for to, messages in self.published.items() if messages})
        self.published.clear()
        self.received.clear()


def main() -> None:
    with three_members("redis") as cluster:
        for keyspace in "system", "ledger":
            cluster.admin(f"keyspace create {keyspace}")
        cluster.wait_for(API)
        it = Transactions(cluster)
        it.time_out()
        choices = [(12, it.begin), (18, it.operate), (7, it.decide), (7, it.one_shot), (2, it.repeat), (4, it.plain_write)]
        choices += [(1, it.pass_lock_on), (1, it.contend), (8, it.compare_keys), (1, it.compare_messages)]
        for _ in steps(COUNT // 2, OUTCOMES):
            weighted(choices)()
        it.compare_messages()


if __name__ == "__main__":
    main()
