"""Sends the same requests to ZooKeeper and to Althing, and compares every reply and event.

Times and the servers in /zookeeper/config are masked, and session ids are replaced by their order.
Both servers start empty, so zxids are compared too. The manual lists one difference: a create of a node that exists, or a delete
of one that does not, may take no zxid. ZooKeeper's numbers are counted without those.
Usage: differential.py ZOOKEEPER_HOST SEED COUNT
"""

import bisect
import collections
import itertools
import sys
from typing import Any

import control
import jute
from generator import CONNECTIONS, Generator, Request

REQUESTS_PER_SUBTREE = 150
CLOSING_ERRORS = (-6, -115)
NO_AUTH = -102
NO_NODE = -101
NODE_EXISTS = -110
CREATES = (jute.CREATE, jute.CREATE2, jute.CREATE_CONTAINER, jute.CREATE_TTL)
# The opcodes and errors of the writes that may take no zxid.
UNLOGGED = {(jute.DELETE, NO_NODE), *((opcode, NODE_EXISTS) for opcode in CREATES)}


class Server:
    def __init__(self, hosts: list[str]) -> None:
        # Each connection goes to the next member, also when it resumes a session.
        self.hosts = itertools.cycle(hosts)
        self.sessions = {0: 0}
        self.connections = [self.connect() for _ in range(CONNECTIONS)]
        # The zxids that only this server has taken, in order.
        self.extra_zxids: list[int] = []

    def common_zxid(self, own: int) -> int:
        return own - bisect.bisect_right(self.extra_zxids, own)

    def own_zxid(self, common: int) -> int:
        own = common
        for extra in self.extra_zxids:
            if extra <= own:
                own += 1
        return own

    def connect(self, session: int = 0, password: bytes = bytes(16), timeout_ms: int = 40_000) -> jute.Connection:
        connection = jute.Connection(next(self.hosts), session, password, timeout_ms)
        self.sessions.setdefault(connection.session, len(self.sessions))
        return connection

    def handshakes(self) -> list[Any]:
        outcomes: list[Any] = []
        for timeout_ms in (1, 10_000, 100_000):
            first = self.connect(timeout_ms=timeout_ms)
            outcomes += [first.timeout_ms, first.call(jute.CLOSE_SESSION), first.receive()]
            late = self.connect(first.session, first.password)
            outcomes += [late.timeout_ms, late.session, late.password, late.receive()]
        old = self.connect()
        # In an ensemble too, only the same server closes the old connection at once.
        new = jute.Connection("{}:{}".format(*old.socket.getpeername()), old.session, old.password, timeout_ms=30_000)
        return [*outcomes, new.timeout_ms, new.session == old.session, old.receive(), new.call(jute.CLOSE_SESSION)]

    def exchange(self, index: int, request: Request) -> dict[str, Any]:
        """The reply, and the events that each connection has got by the time its member has caught up."""
        connection, opcode = self.connections[index], request[0]
        if opcode in (jute.SET_WATCHES, jute.SET_WATCHES2):
            last_seen = self.own_zxid(int.from_bytes(request[1][:8], signed=True))
            request = opcode, last_seen.to_bytes(8, signed=True) + request[1][8:]
        reply = connection.call(*request)
        reader = jute.Reader(reply.body)
        body = None if reply.error else self.body(opcode, reader)
        outcome = {"xid": reply.xid, "zxid": self.common_zxid(reply.zxid), "error": reply.error, "body": body, "rest": reader.rest}
        if opcode == jute.CLOSE_SESSION or reply.error in CLOSING_ERRORS:
            outcome["after"] = connection.receive()
            connection.close()
            self.connections[index] = self.connect(*(() if opcode == jute.CLOSE_SESSION else (connection.session, connection.password)))
        outcome["events before the reply"] = self.renumbered(connection.events) if opcode != jute.CLOSE_SESSION else None
        outcome["events"] = [self.events(other, is_ordered=opcode != jute.CLOSE_SESSION) for other in self.connections]
        return outcome

    def renumbered(self, events: list[tuple[int, str, int]]) -> list[tuple[int, str, int]]:
        return [(kind, path, self.common_zxid(zxid)) for kind, path, zxid in events]

    def events(self, connection: jute.Connection, is_ordered: bool) -> list[tuple[int, str, int]]:
        """A session's nodes are deleted in no fixed order."""
        connection.call(jute.SYNC, jute.buffer("/"))
        events, connection.events = self.renumbered(connection.events), []
        return events if is_ordered else sorted(events)

    def stat(self, reader: jute.Reader) -> tuple[Any, ...]:
        czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, size, children, pzxid = reader.take("qqqqiiiqiiq")
        is_config = (czxid, aversion) == (0, -1)
        zxids = tuple(map(self.common_zxid, (czxid, mzxid, pzxid)))
        return (zxids, ctime > 0, mtime > 0, version, cversion, aversion, self.sessions[owner], 0 if is_config else size, children)

    def body(self, opcode: int, reader: jute.Reader) -> Any:
        match opcode:
            case jute.CREATE | jute.SYNC:
                return reader.buffer()
            case jute.CREATE2 | jute.CREATE_CONTAINER | jute.CREATE_TTL | jute.GET_DATA:
                data = reader.buffer()
                return b"" if data and data.startswith(b"server.") else data, self.stat(reader)
            case jute.EXISTS | jute.SET_DATA | jute.SET_ACL:
                return self.stat(reader)
            case jute.GET_ACL:
                return reader.vector(lambda: (reader.int32(), reader.buffer(), reader.buffer())), self.stat(reader)
            case jute.GET_CHILDREN | jute.GET_EPHEMERALS:
                return sorted(reader.vector(reader.buffer))
            case jute.GET_CHILDREN2:
                return sorted(reader.vector(reader.buffer)), self.stat(reader)
            case jute.WHO_AM_I:
                return sorted(reader.vector(lambda: (reader.buffer(), reader.buffer())))
            case jute.MULTI | jute.MULTI_READ:
                results = []
                while not (header := reader.take("i?i"))[1]:
                    results.append((header, self.body(header[0], reader)))
                return results, header
            case jute.COUNT_DESCENDANTS | jute.ADD_WATCH | -1:
                return reader.int32()
        return None


def drop_unreadable_events(wanted: dict[str, Any], index: int, zookeeper: Server, althing: Server) -> None:
    """Before 3.9.6, ZooKeeper tells a restored watch of nodes that its client may not read. Both are asked, so that their xids stay equal."""
    for path in {path for _, path, _ in wanted["events"][index]}:
        errors = {server.connections[index].call(jute.GET_DATA, jute.buffer(path) + bytes(1)).error for server in (zookeeper, althing)}
        if errors == {NO_AUTH}:
            for events in (wanted["events before the reply"], wanted["events"][index]):
                events[:] = [event for event in events if event[1] != path]


def main() -> None:
    seed, count = int(sys.argv[2]), int(sys.argv[3])
    zookeeper, althing = Server([sys.argv[1]]), Server(control.HOSTS)
    expected, found = zookeeper.handshakes(), althing.handshakes()
    assert expected == found, f"the handshakes differ\nZooKeeper: {expected}\nAlthing:   {found}"
    generator, zxid, events = Generator(seed), 0, 0
    errors: collections.Counter[int] = collections.Counter()
    opcodes = set()
    for number in range(count):
        index = generator.random.randrange(CONNECTIONS)
        if number % REQUESTS_PER_SUBTREE == 0:
            generator.top = f"/top{number}"
            request = jute.CREATE, jute.create(generator.top)
        else:
            request = generator.request(index, zxid)
        wanted, got = zookeeper.exchange(index, request), althing.exchange(index, request)
        if request[0] in (jute.SET_WATCHES, jute.SET_WATCHES2):
            drop_unreadable_events(wanted, index, zookeeper, althing)
        if (request[0], wanted["error"]) in UNLOGGED and wanted["zxid"] == got["zxid"] + 1:
            zookeeper.extra_zxids.append(zookeeper.own_zxid(wanted["zxid"]))
            wanted["zxid"] -= 1
        assert wanted == got, f"request {number} of seed {seed} on connection {index}: {request}\nZooKeeper: {wanted}\nAlthing:   {got}"
        zxid = max(zxid, wanted["zxid"])
        errors[wanted["error"]] += 1
        events += sum(map(len, wanted["events"]))
        opcodes.add(request[0])
    print(f"zookeeper: {count} requests with {len(opcodes)} opcodes got the same replies and the same {events} events")
    print("zookeeper: replies by error code:", dict(sorted(errors.items(), reverse=True)))


if __name__ == "__main__":
    main()
