"""Applications on the HTTP services: `services.py CLIENT ADDRESSES KEY`. They print the events of `books.py`."""

import itertools
import json
import queue
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

from applications import repeat, say
from promises import COUNTERS, TRACES_PER_SECOND
from systems import BACKEND_PORT

sys.path.insert(0, str(Path(__file__).parents[4] / "clients/python/src"))


def serve(members: list[str], answer: Callable[[str], object], port: int = 0) -> str:
    """Returns the address of a service that answers each POST by its path."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            body = json.dumps(answer(self.path.split("?")[0])).encode()
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    # This machine, as the members reach it.
    host = members[0].rpartition(".")[0] + ".254"
    server = ThreadingHTTPServer((host, port), Handler)
    threading.Thread(target=server.serve_forever).start()
    return f"{host}:{server.server_port}"


def lock(members: list[str], key: str) -> None:
    import althing

    def hold(client: althing.Client) -> None:
        with althing.lock(key, client=client) as held:
            for _ in range(4):
                held.check()
                say(f"holds {held.fence}")
                time.sleep(0.05)

    for first in range(len(members)):
        repeat(partial(hold, althing.Client(members[first:] + members[:first])), 0)


def transact(members: list[str], key: str) -> None:
    """Each transaction raises a counter and publishes its value. The reader of the messages counts too."""
    import althing
    from redis import Sentinel

    client = althing.Client(members)
    redis = Sentinel([(it.split(":")[0], 6379) for it in members]).master_for("redis")
    committed = received = value = 0

    def work(tx: althing.Transaction) -> None:
        nonlocal value
        value = int(tx.get(key) or 0) + 1
        tx.put(key, str(value))
        tx.publish(key, value, to="list")

    def increment() -> None:
        nonlocal committed
        with suppress(althing.AlreadyCommitted):
            althing.transact(work, client=client, id=f"{key}-{committed}")
        committed += 1
        say(f"counted key {value}")

    def receive() -> None:
        nonlocal received
        for message in redis.lrange(key, received, -1):
            received += 1
            say(f"counted messages {int(message)}")

    repeat(increment, 0.1)
    repeat(receive, 0.2)


def dtmcli(members: list[str], key: str) -> None:
    """One saga at a time, which is not submitted again once it has been acknowledged. So a lost saga stops the application."""
    from dtmcli import saga

    calls: queue.SimpleQueue[str] = queue.SimpleQueue()
    service = serve(members, calls.put)
    turns = itertools.cycle(members)
    finished = 0

    def order() -> None:
        nonlocal finished
        steps = [f"/{finished}/pay", f"/{finished}/ship"]
        transaction = saga.Saga(f"http://{next(turns)}/api/dtmsvr", f"{key}-{finished}")
        for step in steps:
            transaction.add({}, f"http://{service}{step}", f"http://{service}/undo")
        transaction.submit()
        for step in steps:
            # A step may be called again, which its barrier would ignore.
            while calls.get() != step:
                pass
        finished += 1
        say(f"counted sagas {finished}")

    repeat(order, 0.1)


def opentelemetry(members: list[str], key: str) -> None:
    """An exporter takes one address, so each member has its own. Each exports failed spans, and looks for its newest ones."""
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
    from opentelemetry.sdk.trace.export import SpanExportResult
    from opentelemetry.trace import StatusCode

    def start(member: str) -> None:
        service = f"{key}-{members.index(member)}"
        tracer = TracerProvider(resource=Resource.create({"service.name": service})).get_tracer(key)
        exporter = OTLPSpanExporter(f"http://{member}/v1/traces")
        # Other applications' errors may replace older ones.
        newest: deque[str] = deque(maxlen=3 * TRACES_PER_SECOND)
        numbers = itertools.count(1)

        def step() -> None:
            span = tracer.start_span("job")
            span.set_status(StatusCode.ERROR)
            span.end()
            assert isinstance(span, ReadableSpan)
            if exporter.export([span]) is not SpanExportResult.SUCCESS:
                raise ConnectionError("the exporter has given up")
            newest.append(f"{span.get_span_context().trace_id:032x}")
            say(f"counted {service} {next(numbers)}")

        def audit() -> None:
            wanted = set(newest.copy())
            with urlopen(f"http://{member}/althing/v1/traces?service={service}&limit=500", timeout=30) as response:
                found = json.load(response)
            for trace_id in wanted - {it["trace_id"] for it in found["traces"]} - reported:
                reported.add(trace_id)
                say(f"lost {trace_id}")

        reported: set[str] = set()
        repeat(step, 1 / TRACES_PER_SECOND)
        repeat(audit, 0.5)

    for member in members:
        start(member)


def py_consul(_: list[str], key: str) -> None:
    """It talks to the local agent."""
    from consul import Consul

    def increment(client: Consul, name: str) -> None:
        entry = client.kv.get(name)[1] or {"Value": 0, "ModifyIndex": 0}
        value = int(entry["Value"]) + 1
        if client.kv.put(name, str(value), cas=entry["ModifyIndex"]):
            say(f"counted {name} {value}")

    for number in range(COUNTERS):
        repeat(partial(increment, Consul(), f"{key}-{number}"), 0.1)


def gateway(members: list[str], key: str, has_route: bool = False) -> None:
    """The backend has the counters. The clients take the members' gateways in turn."""
    counts: Counter[str] = Counter()

    def count(path: str) -> int:
        counts[path] += 1
        return counts[path]

    route = json.dumps({"host": key, "backends": serve(members, count, BACKEND_PORT)}).encode()
    if not has_route:
        urlopen(Request(f"http://{members[0]}/althing/v1/routes/{key}", route, {"Content-Type": "application/json"}, method="PUT")).close()
    turns = itertools.cycle(it.split(":")[0] for it in members)

    def increment(name: int) -> None:
        with urlopen(Request(f"http://{next(turns)}:8080/{name}", b"", {"Host": key}), timeout=5) as response:
            say(f"counted {name} {int(response.read())}")

    for number in range(COUNTERS):
        repeat(partial(increment, number), 0.1)


if __name__ == "__main__":
    library, servers, key_name = sys.argv[1:]
    applications = {"lock": lock, "transact": transact, "dtmcli": dtmcli, "py-consul": py_consul, "gateway": gateway}
    applications["opentelemetry"] = opentelemetry
    applications["nginx"] = partial(gateway, has_route=True)
    applications[library](servers.split(","), key_name)
    threading.Event().wait()
