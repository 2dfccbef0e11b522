"""The largest sagas among thousands of open ones, and the most calls at a time."""

import itertools
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from urllib.parse import parse_qs

from backend import backend
from crowd import HTTP_OK, Crowd, bystander
from rig import KIB, OUTAGES, WAIT_SECONDS, each, refused, say
from starter import wait_until
from wire import post

# Any port of a service creates `system`.
KEYSPACE, LISTEN, FLAGS = "system", ["dns"], ["--memory-limit=4GiB", "--allow-outbound=127.0.0.1"]
API = "/api/dtmsvr"
OPEN = 2_000
BRANCHES = 256
# With its URLs, the largest saga nearly has 512 KiB.
PAYLOAD_BYTES = 1_850
DESTINATIONS = 9
CALLS = 512
STEP_SECONDS = 0.25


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


def statuses(member):
    found, position = {}, ""
    while True:
        page = member.insist("GET", f"{API}/all?limit=1000&position={position}")
        found |= {it["gid"]: it["status"] for it in page["transactions"]}
        if not (position := page["next_position"]):
            return found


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


def overload(cluster):
    """Each job waits for a saga at a slow service, which gets only so many calls at a time. Sagas are queued, not refused."""
    slow, quick = Bank(lambda: time.sleep(STEP_SECONDS)), Bank(lambda: None)
    numbers = itertools.count()
    with backend(slow.answer) as address, backend(quick.answer) as other:

        def request(job):
            return post(f"{API}/submit", saga(str(job), address, wait_result=True))

        def run_another():
            return cluster.members[0].ask("POST", f"{API}/submit", saga(f"other{next(numbers)}", other, wait_result=True))

        # As in dtm, repeating a saga that has succeeded is an error that names its status.
        crowd = Crowd(cluster.ports(), request, HTTP_OK + rb"|HTTP/1.1 409.*succeed", in_doubt=rb"HTTP/1.1 (425|503|504)")
        with bystander("sagas at another service going", run_another, OUTAGES):
            crowd.run()
        assert finished(cluster) == dict.fromkeys([*slow.steps, *quick.steps], "succeed")
    assert all(list(it.items()) == expected() for it in slow.steps.values())
    crowd.audit(map(int, slow.steps))
