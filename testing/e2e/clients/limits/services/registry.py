"""The largest instance, key, value and transaction among thousands of instances, and values until no more fit."""

import base64
import itertools

from crowd import BYSTANDER_TTL, HTTP_OK, Crowd, bystander
from rig import KIB, MIB, OUTAGES, HttpError, call, each, insist, refused, say, value
from wire import post

KEYSPACE, LISTEN, FLAGS = "system", ["dns"], ["--memory-limit=1GiB"]
# The crowd's instances must fit, so that the member runs out of time and not of memory.
OVERLOAD_FLAGS = ["--memory-limit=6GiB"]
# Consul's keys count twice, and their values are kept in Base64.
SHARE_BYTES = 420 * MIB // 2 * 3 // 4
REGISTER = "/v1/agent/service/register"
INSTANCES = 5_000
VALUE_BYTES = 512 * KIB
OPERATIONS = 128
# In base64, so many have nearly 32 MiB.
RESULT_VALUES = 47
LONGEST_KEY = "k" * 2048


def instance(name=512, checks=64, tags=256, pairs=64):
    return {
        "ID": "largest",
        "Name": "n" * name,
        "Checks": [{"TTL": "1h", "Status": "passing"}] * checks,
        "Tags": [f"tag{it}" for it in range(tags)],
        "Meta": {f"key{it}": "v" for it in range(pairs)},
    }


def operations(verb, prefix, count):
    return [{"KV": {"Verb": verb, "Key": f"{prefix}/{it}"}} for it in range(count)]


def size(cluster):
    leader = cluster.leader()
    leader.insist("PUT", REGISTER, instance())
    for part, count in {"name": 512, "checks": 64, "tags": 256, "pairs": 64}.items():
        with refused(f"an instance with more {part}", f"400.*{count}"):
            leader.ask("PUT", REGISTER, instance(**{part: count + 1}))
    ports = range(1, INSTANCES + 1)
    each(lambda it: leader.insist("PUT", REGISTER, {"ID": f"web{it}", "Name": "web", "Port": it, "Check": {"TTL": "1h", "Status": "passing"}}), ports)
    leader.insist("PUT", f"/v1/kv/{LONGEST_KEY}", 1)
    leader.insist("PUT", "/v1/txn", operations("set", "txn", OPERATIONS))
    with refused("a longer key", "4.*2048"):
        leader.ask("PUT", f"/v1/kv/{LONGEST_KEY}k", 1)
    with refused("a larger value", "413"):
        leader.ask("PUT", f"/v1/kv/{LONGEST_KEY}", value(0, VALUE_BYTES + 1))
    with refused("one more operation", "413"):
        leader.ask("PUT", "/v1/txn", operations("set", "txn", OPERATIONS + 1))
    for count in itertools.count():
        assert count * VALUE_BYTES < 1.25 * SHARE_BYTES, "the share is not enforced"
        try:
            leader.insist("PUT", f"/v1/kv/bulk/{count}", value(count, VALUE_BYTES))
        except HttpError as error:
            say(f"full with {INSTANCES} instances and {count * VALUE_BYTES // MIB} MiB of values: {error}")
            assert str(error).startswith("507") and count * VALUE_BYTES > 0.9 * SHARE_BYTES
            break
    results = leader.ask("PUT", "/v1/txn", operations("get", "bulk", RESULT_VALUES))["Results"]
    assert [base64.b64decode(it["KV"]["Value"]) for it in results] == [value(it, VALUE_BYTES) for it in range(RESULT_VALUES)]
    with refused("larger results", "HttpError: 4"):
        leader.ask("PUT", "/v1/txn", operations("get", "bulk", RESULT_VALUES + 2))

    def audit(member):
        assert sorted(it["Service"]["Port"] for it in member.insist("GET", "/v1/health/service/web?passing")) == list(ports)
        (found,) = member.ask("GET", f"/v1/health/service/{instance()['Name']}?passing")
        assert all(found["Service"][it] == instance()[it] for it in ("Tags", "Meta"))
        assert sum(it["ServiceID"] == "largest" for it in found["Checks"]) == len(instance()["Checks"])
        assert member.ask("GET", f"/v1/kv/{LONGEST_KEY}?raw") == 1
        assert len(member.ask("GET", "/v1/kv/txn/?keys")) == OPERATIONS
        for number in range(count):
            assert call(member.client_port, "GET", f"/v1/kv/bulk/{number}?raw") == value(number, VALUE_BYTES)
        member.insist("PUT", "/v1/agent/check/pass/service:web1")
        with refused("a write above the share", "507"):
            member.ask("PUT", f"/v1/kv/bulk/{count}", value(count, VALUE_BYTES))

    cluster.survives(audit)
    leader.insist("DELETE", "/v1/kv/bulk/?recurse")
    insist(lambda: leader.ask("PUT", "/v1/kv/bulk/0", value(0, VALUE_BYTES)), (HttpError,))
    say("it takes writes again after a delete")


def overload(cluster):
    """Each job registers an instance with many checks."""

    def request(job):
        return post(REGISTER, {"ID": str(job), "Name": "jobs", "Checks": [{"TTL": "1h"}] * 64}, "PUT")

    crowd = Crowd(cluster.ports(), request, HTTP_OK, refusal=rb"HTTP/1.1 503", in_doubt=rb"HTTP/1.1 504")
    member = cluster.members[0]
    ttl = f"{BYSTANDER_TTL}s"
    member.insist("PUT", "/v1/agent/check/register", {"Name": "alive", "TTL": ttl, "Status": "passing"})
    session = member.ask("PUT", "/v1/session/create", {"TTL": ttl, "Checks": ["alive"]})["ID"]
    assert member.ask("PUT", f"/v1/kv/bystander?acquire={session}")

    def renew():
        member.ask("PUT", "/v1/agent/check/pass/alive")
        return member.ask("PUT", f"/v1/session/renew/{session}")

    with bystander("check and session", renew, OUTAGES):
        crowd.run()
    assert member.ask("GET", "/v1/kv/bystander")[0]["Session"] == session
    crowd.audit(int(it["ServiceID"]) for it in member.ask("GET", "/v1/catalog/service/jobs"))
