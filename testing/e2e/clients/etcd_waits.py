"""Generated calls that stay open, on etcd and on Althing's members: locks, elections, observers, and watchers that come and go.

Usage: etcd_waits.py DESCRIPTOR_SET SEED COUNT ETCD_PORT MEMBER_PORT...

Both servers start empty, so revisions are compared as they are. No step waits for a fixed time: the keys say who must get an answer.
A waiter's key is deleted only by cancelling its call (D83 of docs/reference/etcd-compatibility.md).
"""

import collections
import queue
import random
import sys
import time
from pathlib import Path

import grpc
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)

TIMEOUT_SECONDS = 30
STEPS_PER_STREAM = 200
LOCK, ELECTION = b"lock", b"vote"
LEASES = [1, 2, 3, 26]
# A watcher of this key tells when its stream has caught up.
MARK_KEY, MARK_ID = b"~", 1000


def load_methods(path):
    pool, methods = descriptor_pool.DescriptorPool(), {}
    for file in descriptor_pb2.FileDescriptorSet.FromString(Path(path).read_bytes()).file:
        if file.package in ("mvccpb", "authpb", "etcdserverpb", "v3lockpb", "v3electionpb"):
            for service in pool.AddSerializedFile(file.SerializeToString()).services_by_name.values():
                methods |= service.methods_by_name
    return methods


def plain(message):
    fields = json_format.MessageToDict(message)
    return fields | {"header": fields.get("header", {}).get("revision")}


def outcome(call):
    try:
        return plain(call.result(TIMEOUT_SECONDS))
    except grpc.RpcError as error:
        # D85.
        is_uncoded = error.code() == grpc.StatusCode.UNKNOWN and error.details().endswith("requested lease not found")
        return grpc.StatusCode.NOT_FOUND if is_uncoded else error.code(), error.details()


def until(condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.002)


def prefix(name):
    return {"key": name + b"/", "range_end": name + b"0"}


def key_of(name, lease):
    return b"%s/%x" % (name, lease)


class Server:
    def __init__(self, methods, ports, seed):
        self.methods, self.rng = methods, random.Random(seed)
        self.channels = [grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) for port in ports]
        self.waiters = {}
        self.open_streams()

    def stub(self, name, kind):
        method = self.methods[name]
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        path = f"/{method.containing_service.full_name}/{name}"
        return getattr(self.rng.choice(self.channels), kind)(path, lambda fields: request(**fields).SerializeToString(), response.FromString)

    def start(self, method, fields):
        return self.stub(method, "unary_unary").future(fields)

    def call(self, method, fields):
        return outcome(self.start(method, fields))

    def line(self, name):
        """The holder and the waiters, in order."""
        found = self.stub("Range", "unary_unary")(prefix(name), TIMEOUT_SECONDS)
        return {pair.key: pair for pair in sorted(found.kvs, key=lambda pair: pair.create_revision)}

    def open_streams(self):
        self.observer, self.observed = self.stub("Observe", "unary_stream")({"name": ELECTION}, 10 * TIMEOUT_SECONDS), None
        self.requests = queue.SimpleQueue()
        self.responses = self.stub("Watch", "stream_stream")(iter(self.requests.get, None), 10 * TIMEOUT_SECONDS)
        self.requests.put({"create_request": {"key": MARK_KEY, "watch_id": MARK_ID}})
        assert next(self.responses).created

    def close_streams(self):
        self.requests.put(None)
        self.responses.cancel()
        self.observer.cancel()

    def reopen_streams(self):
        self.close_streams()
        self.open_streams()

    def enqueue(self, method, fields):
        call, key = self.start(method, fields), key_of(fields["name"], fields["lease"])
        until(lambda: call.done() or key in self.line(fields["name"]))
        self.waiters[key] = call

    def cancel(self, name, key):
        self.waiters.pop(key).cancel()
        until(lambda: key not in self.line(name))

    def settle(self):
        """The answers to the calls that have ended or must end, the candidates, and what the observer has learnt."""
        heads = [key for name in (LOCK, ELECTION) for key in list(self.line(name))[:1]] if self.waiters else []
        ended = {key: outcome(self.waiters.pop(key)) for key, call in list(self.waiters.items()) if key in heads or call.done()}
        line, news = list(self.line(ELECTION).values()), None
        if line and line[0] != self.observed:
            news = self.observed = next(self.observer).kv
        return ended, line, news

    def control_watchers(self, request):
        """What each watcher has been told since the last call, and the answer to this request, which may be none."""
        told = collections.defaultdict(list)
        self.call("Put", {"key": MARK_KEY})
        while (response := next(self.responses)).watch_id != MARK_ID:
            told[response.watch_id] += response.events or [plain(response)]
        last = MARK_ID + 1
        for message in (request, {"create_request": {"key": b"none", "watch_id": last}}, {"cancel_request": {"watch_id": last}}):
            self.requests.put(message)
        while not ((response := next(self.responses)).watch_id == last and response.canceled):
            told[response.watch_id] += response.events or [plain(response)]
        return dict(told)


def watch_request(rng):
    if rng.random() < 0.5:
        return {"cancel_request": {"watch_id": rng.randrange(-1, 8)}}
    keys = rng.choice([prefix(LOCK), prefix(ELECTION), {"key": key_of(LOCK, 1)}, {"key": b"a", "range_end": b"z"}, {"key": b"z", "range_end": b"a"}])
    options = {"watch_id": rng.choice([0, rng.randrange(6)]), "prev_kv": rng.random() < 0.5, "filters": rng.choice([[], [], [0], [1]])}
    return {"create_request": keys | options}


def draw_step(rng, etcd):
    """A method of Server, and its arguments."""
    name, lease, value = rng.choice([LOCK, ELECTION]), rng.choice(LEASES), rng.choice([b"", b"a", b"b"])
    key = key_of(name, lease)
    steps = [(Server.control_watchers, watch_request(rng))] * 2
    steps += [(Server.call, "LeaseGrant", {"ID": lease, "TTL": 9000}), (Server.call, "Leader", {"name": name})]
    if not any(key_of(other, lease) in etcd.waiters for other in (LOCK, ELECTION)) and rng.random() < 0.3:
        steps += [(Server.call, "LeaseRevoke", {"ID": lease})]
    if key in etcd.waiters:
        steps += [(Server.cancel, name, key)]
    elif name == LOCK:
        steps += [(Server.enqueue, "Lock", {"name": name, "lease": lease}), (Server.call, "Unlock", {"key": key})] * 4
    else:
        pair = etcd.line(name).get(key)
        leader = {"name": name, "key": key, "lease": lease, "rev": pair.create_revision if pair and rng.random() < 0.8 else 1}
        claim = {"leader": leader} if rng.random() < 0.95 else {}
        steps += [(Server.enqueue, "Campaign", {"name": name, "lease": lease, "value": value})] * 4
        steps += [(Server.call, "Proclaim", claim | {"value": value}), (Server.call, "Resign", claim)] * 3
    return rng.choice(steps)


def main():
    methods = load_methods(sys.argv[1])
    seed, count, etcd_port, *member_ports = map(int, sys.argv[2:])
    servers = [Server(methods, ports, seed) for ports in ([etcd_port], member_ports)]
    rng, counts = random.Random(seed), collections.Counter()
    for number in range(1, count + 1):
        step, *arguments = draw_step(rng, servers[0]) if number % STEPS_PER_STREAM else (Server.reopen_streams,)
        theirs, ours = ((step(server, *arguments), *server.settle()) for server in servers)
        assert theirs == ours, f"step {number} of seed {seed}: {step.__name__} {arguments}\netcd:    {theirs}\nAlthing: {ours}"
        counts.update({step.__name__: 1, "handovers": len(theirs[1]) * (step != Server.enqueue), "observed": theirs[3] is not None})
    for server in servers:
        server.close_streams()
    print(f"{count} steps with locks, elections and watchers got the same answers: {dict(counts)}")


if __name__ == "__main__":
    main()
