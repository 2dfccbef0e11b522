"""Compares the lock API with a model of docs/services/locks.md and openapi.json. `etcd_waits.py` compares elections with etcd's.

After each step, the listing must show the model's queues, and each blocked request whose turn has come must be answered.
"""

# mypy: disallow-untyped-defs

import itertools
from collections.abc import Callable
from dataclasses import dataclass

from comparison import (
    COUNT,
    Cluster,
    Json,
    chance,
    expect,
    reached,
    rng,
    steps,
    three_members,
    weighted,
)

API = "/althing/v1/locks"
KINDS = {
    "any": ["consensus", "token", "ticket", "read", "write", "semaphore"],
    "mutex": ["consensus", "consensus", "token", "ticket"],
    "permits": ["semaphore"],
    "shared": ["read", "read", "write"],
}
LONG_SECONDS = 3600
LOST = {"http": 410, "error": "lost"}
OUTCOMES = [f"{kind} {state}" for kind in KINDS["any"] for state in ("held", "waiting") if (kind, state) != ("token", "waiting")]
OUTCOMES += ["busy", "timed_out", "deadlock", "conflict", "no upgrade", "acquired again", "repeated", "resized", "renewed", "late renewal"]
OUTCOMES += ["released held", "released waiting", "late release", "broken", "handed over", "wait lost", "stays taken", "expired"]


@dataclass(eq=False)
class Entry:
    request: Json
    lease: str
    # The request ids of the acquires that are not released.
    holds: list[str]
    fence: int = 0
    # Its holder is gone, but a lock delay or a least holding time runs.
    lingers: bool = False
    blocked: Callable[[], Json] | None = None

    @property
    def mode(self) -> tuple[str, int | None]:
        return self.request["kind"], self.request.get("permits")

    @property
    def address(self) -> Json:
        return {"name": self.request["name"], "lease": self.lease, "fence": self.fence}


def holders(queue: list[Entry]) -> list[Entry]:
    if not queue:
        return []
    kind, permits = queue[0].mode
    return list(itertools.takewhile(lambda it: it.mode == queue[0].mode, queue))[: None if kind == "read" else permits or 1]


def waits_for_ever(entry: Entry, queues: list[list[Entry]]) -> bool:
    """Whether it still waits after each lease that waits for nothing has released its locks, and so on."""
    while True:
        waiters = [it for queue in queues for it in queue[len(holders(queue)) :]]
        leases = {it.lease for it in waiters}
        rest = [[it for it in queue if it.lease in leases and not it.lingers] for queue in queues]
        if rest == queues:
            return entry in waiters
        queues = rest


class Locks:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.queues: dict[str, list[Entry]] = {name: [] for name in KINDS}
        self.gone: list[Entry] = []
        self.numbers = itertools.count(1)
        self.leases = [self.grant_lease() for _ in range(4)]
        self.last_fence = 0

    def grant_lease(self) -> str:
        number = next(self.numbers)
        expect(self.cluster.call("/v3/lease/grant", {"ID": number, "TTL": LONG_SECONDS}), {"http": 200})
        return f"{number:x}"

    def post(self, route: str, body: Json) -> Json:
        return self.cluster.call(f"{API}/{route}", body)

    def live(self) -> list[Entry]:
        return [it for queue in self.queues.values() for it in queue if not it.lingers]

    def view(self, entry: Entry) -> Json:
        queue = self.queues[entry.request["name"]]
        place = max(0, queue.index(entry) + 1 - len(holders(queue)))
        view = {"place": place, "fence": entry.fence, "kind": entry.mode[0], "permits": entry.mode[1]}
        if entry.lingers:
            return view | {"state": "expired"}
        return view | {"state": "waiting" if place else "held", "lease": entry.lease, "count": len(entry.holds)}

    def standing(self, entry: Entry) -> Json:
        view = self.view(entry)
        return view | {"http": 202 if view["place"] else 200}

    def remove(self, entry: Entry, *, lingers: bool = False) -> None:
        entry.lingers = lingers
        if lingers:
            reached["stays taken"] += 1
        else:
            self.queues[entry.request["name"]].remove(entry)
        self.gone = [*self.gone[-15:], entry]
        if entry.blocked:
            expect(entry.blocked(), LOST, "wait lost")

    def draw_request(self) -> Json:
        name = rng.choice(list(KINDS))
        request: Json = {"name": name, "kind": rng.choice(KINDS[name]), "request_id": f"r{next(self.numbers)}"}
        if request["kind"] == "semaphore":
            request |= {"permits": rng.choice([2, 2, 2, 1, 3]), "resize": chance(0.3)}
        if request["kind"] != "token":
            request |= {"wait": chance(0.4)} if chance(0.8) else {"timeout_ms": rng.choice([0, 20])}
        if chance(0.75):
            return request | {"lease": rng.choice(self.leases)}
        if not self.queues[name] and chance(0.5):
            request[rng.choice(["min_hold_seconds", "lock_delay_seconds"])] = LONG_SECONDS
        return request | {"ttl_seconds": LONG_SECONDS}

    def refusal(self, entry: Entry) -> str | None:
        request, queue = entry.request, self.queues[entry.request["name"]]
        sizes = [it.mode[1] for it in queue if it.mode[1]]
        if entry.mode[1] and sizes and sizes[-1] != entry.mode[1]:
            if not request["resize"]:
                return "conflict"
            reached["resized"] += 1
        if entry in holders([*queue, entry]):
            return None
        if request["kind"] == "token" or request.get("timeout_ms") == 0:
            return "busy"
        if waits_for_ever(entry, [[*it, entry] if it is queue else it for it in self.queues.values()]):
            return "deadlock"
        return "timed_out" if "timeout_ms" in request else None

    def acquire(self) -> None:
        request = self.draw_request()
        queue, entry = self.queues[request["name"]], Entry(request, request.get("lease", ""), [request["request_id"]])
        if earlier := next((it for it in queue if it.lease == entry.lease), None):
            if earlier in holders(queue):
                self.acquire_again(earlier, entry)
        elif error := self.refusal(entry):
            expect(self.post("acquire", request), {"http": 409, "error": error}, error)
        else:
            self.join(queue, entry)

    def acquire_again(self, holder: Entry, again: Entry) -> None:
        if holder.mode == again.mode:
            holder.holds += again.holds
            expect(self.post("acquire", again.request), self.standing(holder), "acquired again")
        elif holder.mode[0] == "read":
            expect(self.post("acquire", again.request), {"http": 409}, "no upgrade")

    def join(self, queue: list[Entry], entry: Entry) -> None:
        queue.append(entry)
        # A blocked `acquire` would not tell when it has joined, so `wait` does the blocking.
        blocks = entry.request.get("wait") and entry not in holders(queue)
        answer = self.post("acquire", entry.request | ({"wait": False} if blocks else {}))
        entry.fence, entry.lease = answer.get("fence", 0), entry.lease or answer.get("lease", "")
        expect(answer, self.standing(entry), f"{entry.mode[0]} {self.view(entry)['state']}")
        assert entry.fence > self.last_fence, f"fence {entry.fence} follows {self.last_fence}"
        self.last_fence = entry.fence
        if blocks:
            first = self.cluster.send(f"{API}/wait", entry.address)
            # A wait ends by itself after five seconds.
            entry.blocked = lambda: it if (it := first())["http"] != 202 else self.post("wait", entry.address)

    def repeat(self) -> None:
        if entries := [it for it in self.live() if it.request["request_id"] in it.holds]:
            entry = rng.choice(entries)
            request = entry.request | ({"wait": False} if "wait" in entry.request else {})
            expect(self.post("acquire", request), self.standing(entry), "repeated")

    def renew(self) -> None:
        if self.live():
            entry = rng.choice(self.live())
            expect(self.post("renew", entry.address), self.standing(entry) | {"ttl_seconds": LONG_SECONDS}, "renewed")

    def release(self) -> None:
        if not self.live():
            return
        entry = rng.choice(self.live())
        was, hold, request = self.view(entry)["state"], entry.holds[-1], entry.address
        if chance(0.5):
            hold = rng.choice(entry.holds)
            request = {"name": request["name"], "lease": entry.request.get("lease"), "request_id": hold}
        entry.holds.remove(hold)
        expect(self.post("release", request), {"http": 200, "was": was, "count": len(entry.holds)}, f"released {was}")
        if not entry.holds:
            self.remove(entry, lingers="min_hold_seconds" in entry.request)

    def come_late(self) -> None:
        if self.gone:
            route, outcome = rng.choice([("release", "late release"), ("renew", "late renewal"), ("wait", "late renewal")])
            expect(self.post(route, rng.choice(self.gone).address), LOST, outcome)

    def break_lock(self) -> None:
        name = rng.choice(list(KINDS))
        queue = self.queues[name]
        fence = rng.choice([it.fence for it in queue] + [1]) if chance(0.4) else None
        chosen = [it for it in queue if it.fence == fence] if fence else holders(queue)
        wanted = {"http": 200, "removed": [self.view(it) for it in chosen]}
        expect(self.post("break", {"name": name, "fence": fence}), wanted, "broken" if chosen else "")
        for entry in chosen:
            self.remove(entry)

    def revoke(self) -> None:
        lease = rng.choice([it.lease for it in self.live()] or self.leases)
        expect(self.cluster.call("/v3/lease/revoke", {"ID": str(int(lease, 16))}), {"http": 200})
        self.leases = [self.grant_lease() if it == lease else it for it in self.leases]
        for entry in self.live():
            if entry.lease == lease:
                self.remove(entry, lingers=bool(entry.request.keys() & {"min_hold_seconds", "lock_delay_seconds"}))

    def outlive_a_holder(self) -> None:
        """A blocking acquire gets the lock of a holder that does not renew."""
        dead = self.post("acquire", {"name": "brief", "ttl_seconds": 1})
        successor = self.post("acquire", {"name": "brief", "ttl_seconds": LONG_SECONDS})
        expect([successor, successor["fence"] > dead["fence"]], [{"http": 200}, True], "expired")
        for holder, wanted in (dead, LOST), (successor, {"was": "held"}):
            expect(self.post("release", {"name": "brief", "lease": holder["lease"], "fence": holder["fence"]}), wanted)

    def compare_queues(self) -> None:
        for entry in self.live():
            if entry.blocked and self.view(entry)["state"] == "held":
                expect(entry.blocked(), self.standing(entry), "handed over")
                entry.blocked = None
        locks = []
        for name, queue in self.queues.items():
            views, count = [self.view(it) for it in queue], len(holders(queue))
            locks += [{"name": name, "holders": views[:count], "waiters": views[count:]}] if queue else []
        expect(self.cluster.call(API), {"locks": locks})


def main() -> None:
    with three_members() as cluster:
        cluster.wait_for(API)
        it = Locks(cluster)
        it.outlive_a_holder()
        choices = [(22, it.acquire), (8, it.release), (2, it.repeat), (2, it.renew), (5, it.come_late), (3, it.break_lock), (1, it.revoke)]
        for _ in steps(COUNT // 2, OUTCOMES):
            weighted(choices)()
            it.compare_queues()


if __name__ == "__main__":
    main()
