"""The largest sagas among thousands of open ones, the most calls at a time, and more sagas than those calls can finish in time."""

import asyncio
import itertools
import re
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import datetime
from urllib.parse import parse_qs

from backend import backend
from crowd import HTTP_OK, bystander
from rig import KIB, OUTAGES, WAIT_SECONDS, each, refused, say
from starter import wait_until
from wire import exchange, post

# Any port of a service creates `system`.
KEYSPACE, LISTEN, FLAGS = "system", ["dns"], ["--memory-limit=4GiB", "--allow-outbound=127.0.0.1"]
API = "/api/dtmsvr"
OPEN = 2_000
BRANCHES = 256
# With its URLs, the largest saga nearly has 512 KiB.
PAYLOAD_BYTES = 1_850
DESTINATIONS = 9
CALLS = 512
DESTINATION_CALLS = 64
STEPS = 3
STEP_SECONDS = 1
TIMEOUT_SECONDS = 10
# The sagas a second that one destination's calls can finish.
CAPACITY = DESTINATION_CALLS / (STEPS * STEP_SECONDS)
# As multiples of the capacity, one after the other.
LOADS = (0.5, 1.5, 3)
# The sagas of the first seconds of each load find a shorter queue, and are not counted.
WARM_UP_SECONDS, COUNTED_SECONDS = 8, 12
USEFUL_SHARE_MIN = 0.6


class Bank:
    """Records the steps of each saga once, as a barrier table does."""

    def __init__(self, delay):
        self.delay = delay
        self.steps = defaultdict(dict)

    def answer(self, target, body):
        path, _, query = target.partition("?")
        self.steps[parse_qs(query)["gid"][0]].setdefault(path, len(body))
        self.delay()
        return 409 if path.startswith("/refuse") else 200


def saga(gid, address, steps=2, payload=0, fails=False, **options):
    actions = [f"do/{it}" for it in range(steps - fails)] + ["refuse"] * fails
    urls = [{"action": f"http://{address}/{action}", "compensate": f"http://{address}/undo/{it}"} for it, action in enumerate(actions)]
    return {"gid": gid, "trans_type": "saga", "steps": urls, "payloads": ["p" * payload] * steps, "request_timeout": WAIT_SECONDS, **options}


def expected(steps=2, payload=0, fails=False):
    undone = ["/refuse", *(f"/undo/{it}" for it in reversed(range(steps)))]
    return [(path, payload) for path in [f"/do/{it}" for it in range(steps - fails)] + undone * fails]


def listed(member):
    found, position = {}, ""
    while True:
        page = member.insist("GET", f"{API}/all?limit=1000&position={position}")
        found |= {it["gid"]: it for it in page["transactions"]}
        if not (position := page["next_position"]):
            return found


def statuses(member):
    return {gid: it["status"] for gid, it in listed(member).items()}


def finished(cluster):
    deadline = time.monotonic() + WAIT_SECONDS
    while not set((found := statuses(cluster.members[0])).values()) <= {"succeed", "failed"}:
        assert time.monotonic() < deadline, "sagas stay open"
        time.sleep(3)
    return found


def size(cluster):
    leader = cluster.leader()
    answers = threading.Event()
    bank = Bank(answers.wait)
    shapes = {f"saga{it}": {"fails": it % 4 == 0} for it in range(OPEN - 2)}
    shapes |= {letter * 128: {"steps": BRANCHES, "payload": PAYLOAD_BYTES, "fails": letter == "f"} for letter in "sf"}
    with ExitStack() as running:
        addresses = [running.enter_context(backend(bank.answer)) for _ in range(DESTINATIONS)]
        sagas = [saga(gid, address, **shapes[gid]) for gid, address in zip(shapes, itertools.cycle(addresses))]
        each(lambda it: leader.insist("POST", f"{API}/submit", it), sagas)
        with refused("a longer gid", "400.*128"):
            leader.ask("POST", f"{API}/submit", saga("g" * 129, addresses[0]))
        with refused("one more branch", f"4.*{BRANCHES}"):
            leader.ask("POST", f"{API}/submit", saga("longer", addresses[0], BRANCHES + 1))
        with refused("a larger saga", "413"):
            leader.ask("POST", f"{API}/submit", saga("larger", addresses[0], BRANCHES, 2 * KIB))
        wait_until(lambda: len(bank.steps) >= CALLS, what="the most calls are running")
        say(f"{OPEN} sagas are open, and {len(bank.steps)} calls have begun")
        # Each new leader begins its own calls.
        assert len(bank.steps) <= CALLS * leader.metric('althing_group_leader_changes_total{keyspace="system",shard="0"}')

        def audit(member):
            assert statuses(member) == dict.fromkeys(shapes, "submitted")

        cluster.survives(audit)
        answers.set()
        assert finished(cluster) == {gid: "failed" if it["fails"] else "succeed" for gid, it in shapes.items()}
    assert {gid: list(it.items()) for gid, it in bank.steps.items()} == {gid: expected(**it) for gid, it in shapes.items()}
    say("every saga was carried out or undone, in order")


def succeeded_in_time(row):
    if row["status"] != "succeed":
        return False
    took = datetime.fromisoformat(row["finish_time"]) - datetime.fromisoformat(row["create_time"])
    return took.total_seconds() <= TIMEOUT_SECONDS


async def offer(ports, address, load):
    """Submits sagas to the members in turn, at a fixed rate. Returns the reply for each gid, in their order."""
    rate = load * CAPACITY
    gids = [f"{load}-{number}" for number in range(int(rate * (WARM_UP_SECONDS + COUNTED_SECONDS)))]

    async def submit(number, gid):
        await asyncio.sleep(number / rate)
        request = post(f"{API}/submit", saga(gid, address, STEPS, timeout_to_fail=TIMEOUT_SECONDS))
        return await exchange(ports[number % len(ports)], request, WAIT_SECONDS, lambda reply: reply.endswith(b"}\n"))

    return dict(zip(gids, await asyncio.gather(*itertools.starmap(submit, enumerate(gids))), strict=True))


def overload(cluster):
    """Sagas with a time-out arrive faster than a slow service's calls can finish them. Those that it can finish must succeed in time."""
    slow, quick = Bank(lambda: time.sleep(STEP_SECONDS)), Bank(lambda: None)
    numbers = itertools.count()
    with backend(slow.answer) as address, backend(quick.answer) as other:

        def run_another():
            return cluster.members[0].ask("POST", f"{API}/submit", saga(f"other{next(numbers)}", other, wait_result=True))

        with bystander("sagas at another service going", run_another, OUTAGES):
            replies = {load: asyncio.run(offer(cluster.ports(), address, load)) for load in LOADS}
        finished(cluster)
    rows, shares = listed(cluster.members[0]), []
    for load, by_gid in replies.items():
        turned_away = {gid for gid, reply in by_gid.items() if not reply.startswith(HTTP_OK)}
        for gid in turned_away:
            assert re.match(rb"HTTP/1.1 429.*retry-after", by_gid[gid], re.DOTALL), by_gid[gid]
            assert b"FAILURE" not in by_gid[gid], by_gid[gid]
        assert not turned_away & {*rows, *slow.steps}, "a refused saga had an effect"
        assert set(by_gid) - turned_away <= set(rows), "an acknowledged saga is lost"
        counted = list(by_gid)[int(load * CAPACITY * WARM_UP_SECONDS) :]
        useful = sum(succeeded_in_time(rows[gid]) for gid in counted if gid in rows)
        say(f"at {load} times the capacity, {useful} of {len(counted)} sagas succeeded in time")
        if load < 1:
            assert not turned_away and useful == len(counted), "sagas failed without overload"
        else:
            shares.append(useful / (CAPACITY * COUNTED_SECONDS))
    # `cargo xtask evidence` records this line.
    print(f"useful share: {min(shares):.2f}")
    assert min(shares) >= USEFUL_SHARE_MIN, f"the overloads left {shares} of the capacity"
