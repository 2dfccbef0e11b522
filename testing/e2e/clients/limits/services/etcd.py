"""A keyspace at its default quota, with the largest write, key and transaction."""

import base64
import itertools
from functools import partial

import grpc
from aetcd import rpc
from crowd import BYSTANDER_TTL, HTTP_OK, Crowd, bystander
from rig import (
    KIB,
    MIB,
    QUOTA_BYTES,
    WAIT_SECONDS,
    Unavailable,
    insist,
    refused,
    say,
    value,
)
from wire import post

WRITE_BYTES = 60 * MIB
KEYSPACE, LISTEN, FLAGS = "default", [], ["--memory-limit=4GiB", f"--max-request-bytes={WRITE_BYTES}"]
OPERATIONS = 128
LEASED_KEYS = 200_000
BULK_BYTES = 32 * KIB
SCANNED_KEYS = 10_000


class Client:
    """gRPC's stock stubs. It repeats a request whose outcome is unknown."""

    def __init__(self, member, keyspace=KEYSPACE):
        self.metadata = [("althing-keyspace", keyspace)]
        channel = grpc.insecure_channel(f"127.0.0.1:{member.client_port}", [("grpc.max_receive_message_length", -1)])
        self.kv, self.leases = rpc.KVStub(channel), rpc.LeaseStub(channel)

    def call(self, method, request):
        def attempt():
            try:
                return method(request, timeout=WAIT_SECONDS, metadata=self.metadata)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.UNAVAILABLE:
                    raise Unavailable from error
                raise

        return insist(attempt)

    def put(self, pairs, lease=0):
        puts = [{"request_put": {"key": key, "value": data, "lease": lease}} for key, data in pairs.items()]
        return self.call(self.kv.Txn, rpc.TxnRequest(success=puts))

    def get(self, prefix):
        return {it.key: it.value for it in self.call(self.kv.Range, rpc.RangeRequest(key=prefix, range_end=prefix + b"\xff")).kvs}

    def grant(self, seconds):
        return self.call(self.leases.LeaseGrant, rpc.LeaseGrantRequest(TTL=seconds)).ID

    def put_many(self, prefix, count, lease=0):
        for first in range(0, count, OPERATIONS):
            self.put({b"%s%d" % (prefix, it): b"" for it in range(first, min(count, first + OPERATIONS))}, lease)


def bulk(batch):
    return {b"bulk/%d/%d" % (batch, it): value(batch * OPERATIONS + it, BULK_BYTES) for it in range(OPERATIONS)}


def size(cluster):
    client = Client(cluster.leader())
    largest = {b"max/value": value(0, WRITE_BYTES - 64), b"max/".ljust(32_000, b"k"): b"v"}
    for key, data in largest.items():
        client.put({key: data})
    with refused("a larger write", "request is too large"):
        client.put({b"max/value": value(1, WRITE_BYTES + 1)})
    with refused("a longer key", "request is too large"):
        client.put({b"max/".ljust(32_001, b"k"): b"v"})
    with refused("one more operation", "too many operations"):
        client.put({b"max/%d" % it: b"" for it in range(OPERATIONS + 1)})
    with refused("a longer lease", "too large lease TTL"):
        client.grant(9_000_000_001)
    lease = client.grant(9_000_000_000)
    client.put_many(b"leased/", LEASED_KEYS, lease)
    for batches in itertools.count():
        stored = batches * OPERATIONS * BULK_BYTES + WRITE_BYTES
        assert stored < 1.05 * QUOTA_BYTES, "the quota is not enforced"
        try:
            client.put(bulk(batches))
        except grpc.RpcError as error:
            assert "database space exceeded" in error.details() and stored > 0.95 * QUOTA_BYTES, (stored, error)
            break
    say(f"full with {stored // MIB} MiB of values, and {LEASED_KEYS} keys on one lease")

    def audit(member):
        client = Client(member)
        with refused("a write above the quota", "database space exceeded"):
            client.put(bulk(batches))
        assert client.get(b"max/") == largest
        assert len(client.get(b"leased/")) == LEASED_KEYS
        for batch in range(batches + 1):
            assert client.get(b"bulk/%d/" % batch) == (bulk(batch) if batch < batches else {}), batch

    cluster.survives(audit)
    client = Client(cluster.leader())
    try:
        client.call(client.leases.LeaseRevoke, rpc.LeaseRevokeRequest(ID=lease))
    except grpc.RpcError as error:
        # A revoke that has timed out takes effect before its repetition.
        assert error.code() == grpc.StatusCode.NOT_FOUND, error
    assert not client.get(b"leased/")
    revision = client.call(client.kv.DeleteRange, rpc.DeleteRangeRequest(key=b"bulk/", range_end=b"bulk0")).header.revision
    client.call(client.kv.Compact, rpc.CompactionRequest(revision=revision))

    def write_again():
        cluster.administer("alarm disarm")
        client.put(bulk(0))

    insist(write_again, (grpc.RpcError,))
    say("it takes writes again after a delete and a compaction")


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def scanning_crowd(cluster):
    """Each job is a transaction that compares many keys."""
    Client(cluster.leader()).put_many(b"scanned/", SCANNED_KEYS)
    all_exist = {"key": encoded("scanned/"), "range_end": encoded("scanned0"), "target": "VERSION", "result": "GREATER", "version": 0}

    def request(job):
        return post("/v3/kv/txn", {"compare": [all_exist], "success": [{"request_put": {"key": encoded(f"job/{job}")}}]})

    return Crowd(cluster.ports(), request, HTTP_OK, refusal=rb"HTTP/1.1 429.*too many requests", in_doubt=rb"HTTP/1.1 503")


def finished_jobs(member):
    return [int(key.removeprefix(b"job/")) for key in Client(member).get(b"job/")]


def renew(client, lease):
    return next(client.leases.LeaseKeepAlive(iter([rpc.LeaseKeepAliveRequest(ID=lease)]))).TTL > 0


def overload(cluster):
    crowd = scanning_crowd(cluster)
    client = Client(cluster.members[0])
    with bystander("lease", partial(renew, client, client.grant(BYSTANDER_TTL)), (grpc.RpcError,)):
        crowd.run()
    crowd.audit(finished_jobs(cluster.leader()))
