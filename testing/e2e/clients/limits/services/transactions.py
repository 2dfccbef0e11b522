"""The most open transactions, and the widest, longest and largest ones, over keyspaces."""

import time
from collections import Counter

import althing
from crowd import HTTP_OK, Crowd
from rig import KIB, MIB, WAIT_SECONDS, each, refused, say
from services import etcd
from services.locks import held_lock
from starter import wait_until
from wire import post

# Any port of a service creates `system`.
KEYSPACE, LISTEN, FLAGS = "system", ["dns"], ["--memory-limit=4GiB"]
TRANSACTIONS = "/althing/v1/transactions"
OPEN = 8192
BRANCHES = [f"branch{it}" for it in range(16)]
REQUEST_OPERATIONS, KEYSPACE_OPERATIONS = 256, 4096
LARGE_VALUE = "v" * (MIB - KIB)
LARGE_READS = 16
JOB_KEYS = 64


def put(key, keyspace="default", value="v"):
    return {"keyspace": keyspace, "put": key, "value": value}


def begin(client):
    return client.post("transactions/begin", {"timeout_ms": 300_000}, repeatable=False, answer_within=WAIT_SECONDS)["id"]


def step(client, transaction, name, **body):
    return client.post(f"transactions/{transaction}/{name}", body, repeatable=name != "operations", answer_within=WAIT_SECONDS)


def await_finished(member):
    wait_until(lambda: not member.insist("GET", f"{TRANSACTIONS}?open=true&limit=1")["transactions"], WAIT_SECONDS, what="none is open")


def largest(leader, client):
    def submit(name, operations):
        althing.submit(name, {"operations": operations}, client=client)

    def longest(prefix):
        transaction = begin(client)
        for first in range(0, KEYSPACE_OPERATIONS, REQUEST_OPERATIONS):
            step(client, transaction, "operations", operations=[put(f"{prefix}/{first + it}") for it in range(REQUEST_OPERATIONS)])
        return transaction

    submit("wide", [put("wide", it) for it in BRANCHES])
    with refused("one more branch", "(Refused|Aborted).*16"):
        submit("wider", [put("wider", it) for it in [*BRANCHES, "default"]])
    with refused("a longer request", "Refused.*256"):
        submit("longer", [put(f"refused/{it}") for it in range(REQUEST_OPERATIONS + 1)])
    with refused("a larger request", "413.*1048576"):
        leader.ask("POST", TRANSACTIONS, {"operations": [put("refused/large", value="v" * MIB)]})
    with refused("a request that exceeds the socket's buffers", "413"):
        leader.ask("POST", TRANSACTIONS, bytes(16 * MIB))
    step(client, longest("long"), "commit")
    too_long = longest("refused")
    with refused("one more operation in a keyspace", "Refused.*too many operations"):
        step(client, too_long, "operations", operations=[put("refused/last")])
    for number in range(LARGE_READS + 1):
        submit(f"large{number}", [put(f"large/{number}", value=LARGE_VALUE)])
    with althing.transaction(client=client) as reader:
        assert all(reader.get(f"large/{it}") == LARGE_VALUE for it in range(LARGE_READS))
    with refused("one more MiB of reads", "Aborted.*16"), althing.transaction(client=client) as reader:
        for number in range(LARGE_READS + 1):
            reader.get(f"large/{number}")


def size(cluster):
    each(cluster.administer, [f"keyspace create {it}" for it in BRANCHES])
    leader = cluster.leader()
    client = althing.Client(leader.url)
    largest(leader, client)
    await_finished(leader)
    writers = each(lambda _: begin(client), range(OPEN // 2))
    each(lambda it: step(client, it, "operations", operations=[put(f"open/{it}", name) for name in BRANCHES[:2]]), writers)
    # The count of open transactions may be a tenth of a second old.
    time.sleep(0.2)
    with refused("a participant's next transaction", "429"):
        leader.ask("POST", TRANSACTIONS, {"operations": [put("open/more", name) for name in BRANCHES[:2]]})
    each(lambda _: begin(client), range(OPEN // 2))
    time.sleep(0.2)
    with refused(f"transaction {OPEN + 1}", "429"):
        leader.ask("POST", f"{TRANSACTIONS}/begin", {})
    committed = writers[::2]
    assert set(each(lambda it: step(client, it, "commit")["state"], committed)) == {"committed"}
    say(f"{len(committed)} of {OPEN} open transactions have committed, and the others lose their leader")

    def audit(member):
        await_finished(member)
        for name in BRANCHES:
            expected = ["wide", *(f"open/{it}" for it in committed if name in BRANCHES[:2])]
            branch = etcd.Client(member, name)
            assert branch.get(b"wide") | branch.get(b"open/") == {it.encode(): b"v" for it in expected}, name
        default = etcd.Client(member)
        assert len(default.get(b"long/")) == KEYSPACE_OPERATIONS and not default.get(b"refused/")
        assert list(default.get(b"large/").values()) == [LARGE_VALUE.encode()] * (LARGE_READS + 1)
        # The keys of an aborted transaction are free.
        deletes = [{"keyspace": name, "delete": f"open/{writers[1]}"} for name in BRANCHES[:2]]
        member.insist("POST", TRANSACTIONS, {"operations": deletes})

    cluster.survives(audit)


def overload(cluster):
    """Each job writes many keys in two keyspaces, under an id of its own."""
    cluster.administer("keyspace create ledger")
    keyspaces = ["default", "ledger"]
    operations = [put(f"job/######/{it}", name) for name in keyspaces for it in range(JOB_KEYS)]
    template = post(TRANSACTIONS, {"id": "job######", "operations": operations})
    retryable = rb'HTTP/1.1 (429|503|409.*"kind":"(conflict|timeout|unavailable)")'
    crowd = Crowd(cluster.ports(), lambda job: template.replace(b"######", b"%06d" % job), HTTP_OK, retryable, in_doubt=rb"HTTP/1.1 504")
    with held_lock(cluster):
        crowd.run()
    leader = cluster.leader()
    await_finished(leader)
    one, other = (Counter(int(key.split(b"/")[1]) for key in etcd.Client(leader, it).get(b"job/")) for it in keyspaces)
    assert one == other and set(one.values()) == {JOB_KEYS}, "a transaction took effect in part"
    crowd.audit(one)
