# mypy: disallow-untyped-defs
"""The soak's applications on the HTTP API."""

import base64
import functools
import itertools
import json
import secrets
import threading
import time
from collections import defaultdict
from contextlib import AbstractContextManager, closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar
from urllib.parse import urlsplit

from application import Application
from parts import exchange
from starter import Member, wait_until
from tally import WrongAnswer, expect

API = "/althing/v1"


class Backend(BaseHTTPRequestHandler):
    """Records each call of /NAME/STEP, and refuses the step "refuse"."""

    steps: ClassVar[defaultdict[str, set[str]]] = defaultdict(set)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _, name, step = urlsplit(self.path).path.split("/")
        self.steps[name].add(step)
        self.send_response_only(409 if step == "refuse" else 200)
        self.send_header("Cache-Control", "max-age=5")
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_POST


@functools.cache
def backend_port() -> int:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Backend)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def backend_url(name: str, step: str) -> str:
    return f"http://127.0.0.1:{backend_port()}/{name}/{step}"


def expect_calls(name: str, steps: set[str]) -> None:
    try:
        wait_until(lambda: Backend.steps[name] == steps)
    except AssertionError as error:
        raise WrongAnswer(f"{name} was accepted, but has called {Backend.steps[name]} instead of {steps}") from error


class OverHttp(Application):
    def connect(self, member: Member) -> AbstractContextManager[HTTPConnection]:
        return closing(self.cluster.connect(member.client_port))

    def call(self, client: HTTPConnection, request: str, body: object = None, *, despite: str | None = None) -> Any:
        """A refusal whose text contains `despite` is no error."""
        method, path = request.split()
        headers = {"Authorization": f"Bearer {self.cluster.token}", "Content-Type": "application/json"}
        response = exchange(client, method, path, None if body is None else json.dumps(body), headers)
        if response.status >= 300 and not (despite and despite in response.text):
            raise HTTPException(f"{request}: {response.status} {response.text}")
        return json.loads(response.text or "null")

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        """By default, a retention does it."""


class Locks(OverHttp):
    seconds_per_job = 0.7
    kinds = itertools.cycle(["consensus", "ticket", "token", "write"])
    fence = 0

    def work(self, client: HTTPConnection, name: str) -> None:
        grant = self.call(client, f"POST {API}/locks/acquire", {"name": name, "kind": next(self.kinds), "request_id": name})
        earlier, self.fence = self.fence, int(grant["fence"])
        expect(self.fence > earlier, True)

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"POST {API}/locks/release", {"name": name, "request_id": name}, despite='"lost"')


class Messages(OverHttp):
    seconds_per_job = 2

    def work(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"POST {API}/subscriptions/{name}/{name}", {"url": backend_url(name, "deliver")})
        operations = [{"keyspace": "default", "put": name, "value": name}, {"publish": name, "message": name, "key": name}]
        self.call(client, f"POST {API}/transactions", {"id": name, "operations": operations})
        expect_calls(name, {"deliver"})

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"DELETE {API}/subscriptions/{name}/{name}?discard=true", despite="not_found")
        self.call(client, f"POST {API}/transactions", {"operations": [{"keyspace": "default", "delete": name}]})


class Sagas(OverHttp):
    seconds_per_job = 1.5
    last_steps = itertools.cycle(["pay", "pay", "refuse"])

    def work(self, client: HTTPConnection, name: str) -> None:
        actions = ["reserve", next(self.last_steps)]
        steps = [{"action": backend_url(name, it), "compensate": backend_url(name, f"undo-{it}")} for it in actions]
        self.call(client, "POST /api/dtmsvr/submit", {"gid": name, "trans_type": "saga", "steps": steps, "payloads": ["{}", "{}"]})
        expect_calls(name, {*actions, *(f"undo-{it}" for it in actions if "refuse" in actions)})


class Routes(OverHttp):
    seconds_per_job = 3

    def work(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"POST {API}/registry/instances", {"Name": name, "Address": "127.0.0.1", "Port": backend_port()})
        self.call(client, f"PUT {API}/routes/{name}", {"path": f"/{name}", "service": name, "cache": True, "rate_limit": "100/s"})
        gateway = self.cluster.members[0].ports["gateway"]
        wait_until(lambda: self.cluster.request(gateway, "GET", f"/{name}/page").status == 200, 10, what="a new route serves")
        expect_calls(name, {"page"})

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"DELETE {API}/routes/{name}", despite="not_found")
        self.call(client, f"DELETE {API}/registry/instances?id={name}", despite="not_found")


class Spans(OverHttp):
    seconds_per_job = 0.3
    # Unset, and an error, whose trace is kept for longer.
    status_codes = itertools.cycle([0, 2])

    def work(self, client: HTTPConnection, name: str) -> None:
        ids = {"traceId": secrets.token_hex(16), "spanId": secrets.token_hex(8)}
        times = {"startTimeUnixNano": str(time.time_ns()), "endTimeUnixNano": str(time.time_ns())}
        span = {"name": name, "status": {"code": next(self.status_codes)}, **ids, **times}
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": name}}]}
        self.call(client, "POST /v1/traces", {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]})


class Users(OverHttp):
    seconds_per_job = 6

    def work(self, client: HTTPConnection, name: str) -> None:
        key = base64.b64encode(name.encode()).decode()
        self.call(client, "POST /v3/auth/role/add", {"name": name})
        self.call(client, "POST /v3/auth/role/grant", {"name": name, "perm": {"permType": "READ", "key": key}})
        self.call(client, "POST /v3/auth/user/add", {"name": name, "password": name})
        self.call(client, "POST /v3/auth/user/grant", {"user": name, "role": name})
        login = {"Authorization": self.call(client, "POST /v3/auth/authenticate", {"name": name, "password": name})["token"]}
        for path, wanted in [("/v3/kv/range", 200), ("/v3/kv/put", 403)]:
            response = exchange(client, "POST", path, json.dumps({"key": key}), login)
            if response.status >= 500:
                raise HTTPException(response.text)
            expect(response.status, wanted)

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        self.call(client, "POST /v3/auth/user/delete", {"name": name}, despite="not found")
        self.call(client, "POST /v3/auth/role/delete", {"role": name}, despite="not found")


class Keyspaces(OverHttp):
    seconds_per_job = 15
    models = itertools.cycle(["etcd", "redis", "zookeeper", "eventual"])

    def work(self, client: HTTPConnection, name: str) -> None:
        model = next(self.models)
        self.call(client, f"POST {API}/keyspaces", {"name": name, "model": model})
        if model in ("etcd", "eventual"):
            self.cluster.run("put", f"--keyspace={name}", name, name)
        if model == "etcd":
            self.call(client, f"POST {API}/transactions", {"operations": [{"keyspace": name, "delete": name}]})

    def clean_up(self, client: HTTPConnection, name: str) -> None:
        self.call(client, f"DELETE {API}/keyspaces/{name}", despite="not_found")


class Monitoring(OverHttp):
    # A member closes a connection that is idle for much longer.
    seconds_per_job = 8

    def work(self, client: HTTPConnection, name: str) -> None:
        for page in ["status", "doctor", "work", "anomalies", "dashboard/cluster", f"traces?service={name}"]:
            self.call(client, f"GET {API}/{page}")
