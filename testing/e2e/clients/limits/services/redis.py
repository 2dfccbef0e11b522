"""A keyspace at its default quota on members of 4 GiB, with the largest string and command, and the most connections."""

import itertools
import socket
from contextlib import ExitStack

import redis
from crowd import BYSTANDER_TTL, Crowd, bystander
from rig import KIB, MIB, QUOTA_BYTES, WAIT_SECONDS, insist, refused, say, value

KEYSPACE, LISTEN, FLAGS = "redis", ["redis"], ["--memory-limit=4GiB"]
OUTAGES = (redis.ConnectionError, redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError)
COMMAND_BYTES = 30 * MIB
STRING_BYTES = 512 * MIB
CONNECTIONS = 10_000
SMALL_BATCHES, SMALL_KEYS = 20, 10_000
BULK_KEYS, BULK_BYTES = 128, 31 * KIB
SCRIPT_ROUNDS = 200_000


def connect(member):
    return redis.Redis("127.0.0.1", member.ports[KEYSPACE], socket_timeout=WAIT_SECONDS, retry=None)


def pairs(batch):
    count, size = (SMALL_KEYS, 16) if batch < SMALL_BATCHES else (BULK_KEYS, BULK_BYTES)
    return {f"{batch}:{it}": value(batch * count + it, size) for it in range(count)}


def most_connections(member):
    with ExitStack() as held:
        links = [held.enter_context(socket.create_connection(("127.0.0.1", member.ports["redis"]), WAIT_SECONDS)) for _ in range(CONNECTIONS)]
        for link in links:
            link.sendall(b"incr connections\r\n")
        assert {link.recv(99) for link in links} == {b":%d\r\n" % (it + 1) for it in range(CONNECTIONS)}
        with refused(f"connection {CONNECTIONS + 1}", "max number of clients"):
            connect(member).ping()


def size(cluster):
    cluster.administer(f"keyspace update redis --set command-bytes={COMMAND_BYTES}")
    most_connections(cluster.leader())
    client = connect(cluster.leader())
    largest = value(0, COMMAND_BYTES - KIB)
    insist(lambda: client.set("command", largest), OUTAGES)
    with refused("a larger command", "ResponseError"):
        client.set("command", value(1, COMMAND_BYTES + 1))
    assert insist(lambda: client.strlen("string") or client.setrange("string", STRING_BYTES - 3, "end"), OUTAGES) == STRING_BYTES
    assert client.setbit("string", 8 * (STRING_BYTES - 4), 0) == 0
    with refused("a longer string", "maximum allowed size"):
        client.append("string", "!")
    for batches in itertools.count():
        assert (batches - SMALL_BATCHES) * BULK_KEYS * BULK_BYTES < QUOTA_BYTES, "the quota is not enforced"
        try:
            insist(lambda batch=batches: client.mset(pairs(batch)), OUTAGES)
        except redis.OutOfMemoryError:
            break
    used = client.info("memory")["used_memory"]
    say(f"full with {client.dbsize()} keys in {used // MIB} MiB")
    assert 0.99 < used / QUOTA_BYTES < 1.01

    def audit(member):
        client = connect(member)
        assert insist(lambda: client.get("command"), OUTAGES) == largest
        with refused("a write above the quota", "OutOfMemoryError"):
            client.mset(pairs(batches))
        assert client.getrange("string", STRING_BYTES - 4, -1) == b"\0end"
        assert not client.exists(*pairs(batches))
        for batch in map(pairs, range(batches)):
            assert insist(lambda keys=batch: client.mget(*keys), OUTAGES) == list(batch.values())

    cluster.survives(audit)
    insist(lambda: client.delete("string"), OUTAGES)
    insist(lambda: client.mset(pairs(batches)), (*OUTAGES, redis.OutOfMemoryError))
    say("it takes writes again after a delete")


def overload(cluster):
    """Each job is a slow script, on the same shard as the bystander's lock."""

    def request(job):
        return f"eval \"local s = 0 for i = 1, {SCRIPT_ROUNDS} do s = s + i end return redis.call('sadd', 'jobs', ARGV[1])\" 0 {job}\r\n".encode()

    crowd = Crowd(cluster.ports("redis"), request, rb":", refusal=rb"-CLUSTERDOWN.*no leader")
    lock = connect(cluster.members[0]).lock("bystander", timeout=BYSTANDER_TTL, thread_local=False)
    assert insist(lock.acquire, OUTAGES)
    with bystander("lock", lock.reacquire, OUTAGES):
        crowd.run()
    crowd.audit(map(int, connect(cluster.leader()).smembers("jobs")))
