"""An eventual keyspace at its quota, with the largest key, value and set, and the most siblings."""

import itertools

import redis
from crowd import BYSTANDER_TTL, Crowd, bystander
from rig import KIB, MIB, WAIT_SECONDS, insist, refused, say, value

# The keyspace has no leader, so the faults aim at the leader of `default`.
KEYSPACE, LISTEN, FLAGS = "default", ["carts"], ["--memory-limit=1GiB"]
OUTAGES = (redis.ConnectionError, redis.exceptions.TryAgainError)
QUOTA_BYTES = 512 * MIB
KEY_BYTES, VALUE_BYTES, SIBLINGS = 4 * KIB, MIB, 64
BULK_BYTES = 256 * KIB
# With 40 bytes for each, so many members of 10 bytes are just below the 4 MiB of a key.
MEMBERS = 83_000
JOB_MEMBERS = 5_000
SIBLINGS_PATH = "/althing/v1/eventual/carts/keys/siblings"


def connect(member):
    return redis.Redis("127.0.0.1", member.ports["carts"], socket_timeout=WAIT_SECONDS, retry=None)


def create(cluster):
    cluster.administer(f"keyspace create carts --model eventual --quorum strict --set quota-bytes={QUOTA_BYTES}")
    for member in cluster.members:
        insist(lambda member=member: connect(member).set("probe", 1, ex=1), (redis.RedisError,))
    return connect(cluster.members[0])


def names(first, end):
    return [b"%010d" % it for it in range(first, end)]


def size(cluster):
    client = create(cluster)
    largest = value(0, VALUE_BYTES)
    assert client.set("k" * KEY_BYTES, largest, ex=3600)
    with refused("a longer key", "the limit is"):
        client.set("k" * (KEY_BYTES + 1), "v")
    with refused("a larger value", "the limit is"):
        client.set("larger", largest + b"!")
    for first in range(0, MEMBERS, 1_000):
        assert client.sadd("set", *names(first, first + 1_000)) == 1_000
    with refused("a larger set", "would hold more"):
        client.sadd("set", *names(MEMBERS, MEMBERS + 1_000))
    for number in range(SIBLINGS):
        cluster.members[0].ask("PUT", SIBLINGS_PATH, number)
    with refused("another sibling", "409"):
        cluster.members[0].ask("PUT", SIBLINGS_PATH, SIBLINGS)
    assert [cluster.members[0].metric(f"althing_eventual_{it}") for it in ("keys_with_many_siblings", "large_keys")] == [1, 1]
    for count in itertools.count():
        assert count * BULK_BYTES < QUOTA_BYTES, "the quota is not enforced"
        try:
            client.set(f"bulk:{count}", value(count, BULK_BYTES))
        except redis.OutOfMemoryError:
            break
    say(f"full with {count} values")

    def audit(member):
        client = connect(member)
        assert insist(lambda: client.get("k" * KEY_BYTES), (redis.RedisError,)) == largest
        assert client.ttl("k" * KEY_BYTES) > 0
        assert insist(lambda: client.smembers("set"), (redis.RedisError,)) == set(names(0, MEMBERS))
        assert len(member.ask("GET", SIBLINGS_PATH)["values"]) == SIBLINGS
        for number in range(count):
            assert client.get(f"bulk:{number}") == value(number, BULK_BYTES)
        with refused("a write above the quota", "OutOfMemoryError"):
            client.set("more", "v")

    cluster.survives(audit)
    for number in range(10):
        assert insist(lambda number=number: client.expire(f"bulk:{number}", 1), OUTAGES)
    insist(lambda: client.set("more", "v"), (*OUTAGES, redis.OutOfMemoryError))
    say("it takes writes again after keys have expired")


def overload(cluster):
    """Each job searches a large set, which reads all of it, and then adds its number to another."""
    client = create(cluster)
    for first in range(0, JOB_MEMBERS, 500):
        client.sadd("large", *names(first, first + 500))
    crowd = Crowd(
        cluster.ports("carts"),
        lambda job: b"sscan large 0 match none\r\nsadd jobs %d\r\n" % job,
        rb"\*2\r\n\$1\r\n0\r\n\*0\r\n:",
        refusal=rb".*\n-(TRYAGAIN|NOREPLICAS)",
        in_doubt=rb"-(TRYAGAIN|NOREPLICAS)|.*\n-TIMEOUT",
        is_enough=lambda reply: reply.count(b"\n") == (5 if reply.startswith(b"*") else 2),
    )
    assert client.set("bystander", "", ex=BYSTANDER_TTL)
    with bystander("session", lambda: client.expire("bystander", BYSTANDER_TTL), OUTAGES):
        crowd.run()
    crowd.audit(map(int, client.smembers("jobs")))
