"""A tree that fills its share of a member's memory, with the largest node and ACL, and the most connections."""

import itertools
import socket
import struct
from contextlib import ExitStack, contextmanager, suppress

from crowd import BYSTANDER_TTL, Crowd, bystander
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NodeExistsError, QuotaExceededError
from kazoo.protocol.serialization import Connect, Create, SetData, Transaction
from kazoo.security import OPEN_ACL_UNSAFE, make_acl
from rig import KIB, MIB, WAIT_SECONDS, insist, refused, say, value

KEYSPACE, LISTEN, FLAGS = "zookeeper", ["zookeeper"], ["--memory-limit=1GiB"]
SHARE_BYTES = 420 * MIB
PACKET_BYTES = 32 * MIB
CONNECTIONS = 10_000
CHILDREN = 100_000
BULK_BYTES = 1000 * KIB
JOB_OPERATIONS = 500
# The length of the reply to a handshake, and of the next reply up to its error code.
HANDSHAKE_BYTES, HEADER_BYTES = 41, 16


@contextmanager
def session(members, timeout=WAIT_SECONDS):
    hosts = ",".join(f"127.0.0.1:{it.ports['zookeeper']}" for it in members)
    client = KazooClient(hosts, timeout, connection_retry={"max_tries": -1, "max_delay": 1}, command_retry={"max_tries": 5})
    client.start(WAIT_SECONDS)
    try:
        yield client
    finally:
        client.stop()


def framed(data):
    return struct.pack(">i", len(data)) + data


def handshake(seconds):
    return framed(Connect(0, 0, 1000 * seconds, 0, bytes(16), False).serialize())


def most_connections(member):
    with ExitStack() as held:

        def connect():
            link = held.enter_context(socket.create_connection(("127.0.0.1", member.ports["zookeeper"]), WAIT_SECONDS))
            link.sendall(handshake(WAIT_SECONDS))
            return link

        def session_id(link):
            if not (reply := link.recv(HANDSHAKE_BYTES)):
                raise ConnectionResetError
            return reply[12:20]

        links = [connect() for _ in range(CONNECTIONS)]
        assert len(set(map(session_id, links))) == CONNECTIONS
        with refused(f"connection {CONNECTIONS + 1}", "ConnectionResetError"):
            session_id(connect())


def create(client, *node, **options):
    with suppress(NodeExistsError):
        client.retry(client.create, *node, **options)


def fill(client):
    client.create("/children")
    for first in range(0, CHILDREN, 1000):
        batch = client.transaction()
        for number in range(first, first + 1000):
            batch.create(f"/children/{number}")
        batch.commit()
    for count in itertools.count():
        stored = PACKET_BYTES + count * BULK_BYTES
        assert stored < SHARE_BYTES, "the share is not enforced"
        try:
            create(client, f"/bulk{count}", value(count, BULK_BYTES))
        except QuotaExceededError:
            say(f"full with {stored // MIB} MiB of values, and {CHILDREN} children of one node")
            assert stored > 0.9 * SHARE_BYTES
            return count


def size(cluster):
    cluster.administer(f"keyspace update zookeeper --set max-packet-bytes={PACKET_BYTES} --set max-session-timeout-ms={1000 * WAIT_SECONDS}")
    largest = value(0, PACKET_BYTES - 32 * KIB)
    acl = OPEN_ACL_UNSAFE + [make_acl("digest", f"user{it}:hash", read=True) for it in range(1000)]
    with session(cluster.members) as owner:
        create(owner, "/largest", largest, acl[:1000], ephemeral=True)
        with refused("a longer ACL", "InvalidACL"):
            owner.set_acls("/largest", acl)
        with refused("a larger packet", "ConnectionLoss"):
            owner.set("/largest", value(1, PACKET_BYTES))
        most_connections(next(it for it in cluster.members if owner.retry(owner.exists, "/") and not it.metric("althing_zookeeper_connections")))
        count = fill(owner)

        def audit(member):
            with session([member]) as client:
                client.sync("/")
                assert client.get("/largest")[0] == largest
                assert client.get_acls("/largest")[0] == acl[:1000]
                assert sorted(map(int, client.get_children("/children"))) == list(range(CHILDREN))
                for number in range(count):
                    assert client.get(f"/bulk{number}")[0] == value(number, BULK_BYTES)
                with refused("a write above the share", "QuotaExceeded"):
                    client.create(f"/bulk{count}", value(count, BULK_BYTES))

        cluster.survives(audit)
        owner.retry(owner.delete, "/largest")
        insist(lambda: owner.create(f"/bulk{count}", value(count, BULK_BYTES)), (QuotaExceededError,))
        say("its first session is alive, and writes again after a delete")


def overload(cluster):
    """Each job is a session with one long `multi`. A connection that is closed before the handshake's reply has been refused."""
    rest = Transaction([SetData("/jobs", b"", -1)] * JOB_OPERATIONS).serialize()
    end = Transaction([]).serialize()

    def request(job):
        first = Transaction([Create(f"/jobs/{job}-", b"", OPEN_ACL_UNSAFE, flags=2)]).serialize().removesuffix(end)
        return handshake(BYSTANDER_TTL) + framed(struct.pack(">ii", 1, Transaction.type) + first + rest)

    # No error, and then the result of a create.
    success = rb".{%d}\x00{7}\x01" % (HANDSHAKE_BYTES + HEADER_BYTES)
    closed = rb".{%d}\Z" % HANDSHAKE_BYTES
    crowd = Crowd(cluster.ports("zookeeper"), request, success, rb"\Z", closed, is_enough=lambda reply: len(reply) > HANDSHAKE_BYTES)
    with session(cluster.members, BYSTANDER_TTL) as client:
        client.create("/jobs")
        client.create("/bystander", ephemeral=True)
        with bystander("session", lambda: client.exists("/bystander"), (ConnectionLoss,)):
            crowd.run()
        client.sync("/")
        children, stat = client.get_children("/jobs", include_data=True)
    assert stat.version == len(children) * JOB_OPERATIONS, "a multi was applied in part"
    crowd.audit(int(it.partition("-")[0]) for it in children)
