"""The longest queue, with the longest name and TTL, among more locks than a listing shows."""

from contextlib import contextmanager

import althing
from crowd import BYSTANDER_TTL, HTTP_OK, Crowd
from rig import each, refused, say
from services import etcd
from wire import post

KEYSPACE, LISTEN, FLAGS = "default", [], ["--memory-limit=4GiB"]
LOCKS = "/althing/v1/locks"
NAME = "q" * 1024
ENTRIES = 4096
LISTED = 1000
DAY = 86_400


def joining(name, number, **fields):
    return {"name": name, "request_id": str(number), "label": str(number), "ttl_seconds": DAY, "wait": False, **fields}


def queue(member, name):
    return [entry for lock in member.insist("GET", f"{LOCKS}?name={name}")["locks"] for entry in lock["holders"] + lock["waiters"]]


def size(cluster):
    def join(name, number, **fields):
        return cluster.members[number % 3].insist("POST", f"{LOCKS}/acquire", joining(name, number, **fields))

    entries = sorted(each(lambda number: join(NAME, number), range(ENTRIES)), key=lambda it: it["fence"])
    assert [it["state"] for it in entries] == ["held"] + ["waiting"] * (ENTRIES - 1)
    others = each(lambda number: join(f"other{number:04}", number)["fence"], range(LISTED + 1))
    with refused("a longer name", "400.*1024"):
        join(NAME + "q", 0)
    with refused("a longer TTL", "400.*86400"):
        join("long", 0, ttl_seconds=DAY + 1)

    def audit(member):
        assert [it["fence"] for it in queue(member, NAME)] == [it["fence"] for it in entries]
        with refused(f"entry {ENTRIES + 1}", f"is full, with {ENTRIES}"):
            member.ask("POST", f"{LOCKS}/acquire", joining(NAME, ENTRIES))
        listing = member.ask("GET", f"{LOCKS}?prefix=other")
        assert listing["more"] and [it["holders"][0]["fence"] for it in listing["locks"]] == others[:LISTED]

    cluster.survives(audit)
    client = althing.Client(cluster.leader().url)
    for entry in entries:
        released = client.post("locks/release", {"name": NAME, "lease": entry["lease"], "fence": entry["fence"]}, repeatable=False)
        assert released["was"] == "held"
    assert join(NAME, ENTRIES)["state"] == "held"
    say(f"all {ENTRIES} have held the lock, in order")


@contextmanager
def held_lock(cluster):
    with althing.lock("bystander", ttl=BYSTANDER_TTL, client=althing.Client(cluster.urls)):
        yield
    say("the bystander has kept its lock")


def overload(cluster):
    """Joining costs a member too little for this client to outrun it. So every other job is an expensive write to the same keyspace."""
    scans = etcd.scanning_crowd(cluster)
    names = [f"lock{it}" for it in range(31)]

    def request(job):
        return scans.request(job) if job % 2 else post(f"{LOCKS}/acquire", joining(names[job % len(names)], job))

    crowd = Crowd(cluster.ports(), request, HTTP_OK + rb"|HTTP/1.1 202", scans.refusal, in_doubt=rb"HTTP/1.1 50[34]")
    with held_lock(cluster):
        crowd.run()
    leader = cluster.leader()
    joined = []
    for name in names:
        entries = queue(leader, name)
        assert all(it["state"] == ("waiting" if place else "held") for place, it in enumerate(entries))
        joined += [int(it["label"]) for it in entries]
    assert len(joined) == len(set(joined)), "a repeated request has two places"
    crowd.audit(joined + etcd.finished_jobs(leader))
