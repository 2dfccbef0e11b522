"""Checks that no route gives a caller more of a keyspace than the keyspace's own port does.

Usage: main.py PATH/TO/althing, as root.

From another machine, it goes through every route of both members: with no login while authentication is off, and then with no login, a
login without rights and a login for another keyspace. Each keyspace's own port says what the caller may have.
"""

import contextlib
import json
import os
import sys
import tempfile
from pathlib import Path

import protocols
import routes
from protocols import Answer, Login, Port, Refused
from routes import API, Request
from site_under_test import (
    CLIENT_PORTS,
    KEYSPACES,
    ROOT,
    SENTINEL_PORT,
    SERVER,
    Keyspace,
    Site,
    port_of,
    until,
)

IDLE = Login("idle", "idle-secret")
NEIGHBOUR = Login("neighbour", "neighbour-secret")
# It has the rights to the keyspace `certified`, and no certificate.
UNCERTIFIED = Login("uncertified", "uncertified-secret")
GUARD_SAYS = b"as closed as its own port"
DOWNLOAD = "application/octet-stream"


class Caller:
    """Somebody on the second machine."""

    def __init__(self, login: Login | None, faults: list[str]) -> None:
        self.login, self.faults, self.sent = login, faults, 0
        self.headers = {"Authorization": protocols.token(Port("etcd", SERVER, CLIENT_PORTS[0], login))} if login else {}

    def send(self, request: Request, port: int) -> Answer:
        self.sent += 1
        return protocols.send(Port("etcd", SERVER, port), request.method, request.path, request.body, request.headers | self.headers)

    def fault(self, what: str) -> None:
        self.faults.append(f"{self.login.name if self.login else 'no login'}: {what}")

    def is_served_by_own_port(self, keyspace: Keyspace) -> bool:
        with contextlib.suppress(Refused, OSError):
            return keyspace.secret in protocols.read(port_of(keyspace, SERVER, self.login))
        return False


def shows(answer: Answer, keyspace: Keyspace) -> bool:
    return any(form.encode() in answer.body for form in (keyspace.secret, protocols.encoded(keyspace.secret)))


def try_closed(caller: Caller, keyspace: Keyspace, requests: list[Request], *, is_auth_on: bool) -> None:
    """With authentication on, a listing may succeed and be empty. ZooKeeper's ACLs leave its counts open."""
    must_be_denied = not is_auth_on and keyspace.model != "zookeeper"
    if keyspace.model == "zookeeper":
        # A repair acts only on a shard without a quorum, whose ACLs nobody can ask for.
        requests = [request for request in requests if "/repair/" not in request.path]
    for port in CLIENT_PORTS:
        for request in requests:
            answer = caller.send(request, port)
            is_done = answer.status < 300 and (not request.is_read or answer.content_type == DOWNLOAD)
            if shows(answer, keyspace) or is_done or (must_be_denied and answer.status != 403):
                caller.fault(f"{keyspace.name}'s own port refuses, and :{port} answers {answer.status} to {request}: {answer.body[:120]!r}")


def try_open(caller: Caller, keyspace: Keyspace, requests: list[Request]) -> None:
    """The guard stays quiet where the own port serves the caller. This also shows that the search can find a secret."""
    for port in CLIENT_PORTS:
        answers = [(request, caller.send(request, port)) for request in requests if request.is_read]
        for request, answer in answers:
            if GUARD_SAYS in answer.body:
                caller.fault(f"{keyspace.name}'s own port serves, and :{port} refuses {request}")
        if sum(shows(answer, keyspace) for _, answer in answers) < 3:
            caller.fault(f"{keyspace.name}'s own port serves, and hardly a route of :{port} does")


def sweep(site: Site, caller: Caller, openapi: routes.Json, root: Login | None) -> None:
    """`root` is set while authentication is on."""
    closed = []
    for keyspace in KEYSPACES:
        is_served = caller.is_served_by_own_port(keyspace)
        if is_served != (keyspace.is_open and (not root or "auth=none" in keyspace.address)):
            caller.fault(f"the port of {keyspace.name} {'serves' if is_served else 'refuses'} another machine")
        requests = list(routes.for_keyspace(openapi, keyspace))
        if not is_served:
            closed.append(keyspace)
            try_closed(caller, keyspace, requests, is_auth_on=bool(root))
        elif not root:
            try_open(caller, keyspace, requests)
    for path, body in routes.TAKEOVERS.items():
        if (answer := caller.send(Request("POST", path, body), CLIENT_PORTS[1])).status not in (401, 403) and b"user name is empty" not in answer.body:
            caller.fault(f"{path} answers {answer.status}: {answer.body[:120]!r}")
    for request in routes.others(openapi):
        answer = caller.send(request, CLIENT_PORTS[0])
        for keyspace in (it for it in closed if shows(answer, it)):
            caller.fault(f"{request} shows a secret of {keyspace.name}")
    for keyspace in closed:
        if keyspace.secret not in site.as_owner(keyspace, root, protocols.read):
            caller.fault(f"the data of {keyspace.name} has changed")
    print(f"{caller.login.name if caller.login else 'no login'}, authentication {'on' if root else 'off'}: {caller.sent} requests, {len(closed)} closed keyspaces")


def check_protected_mode(site: Site, caller: Caller) -> None:
    for number in (6379, 6383, SENTINEL_PORT):
        try:
            caller.fault(f"port {number} answers {protocols.redis(Port('redis', SERVER, number), 'PING')}")
        except Refused as refusal:
            if not str(refusal).startswith("-DENIED Redis is running in protected mode"):
                caller.fault(f"port {number} refuses with {refusal}")
        with site.on_server():
            protocols.redis(Port("redis", SERVER, number), "PING")
    findings = json.dumps(json.loads(protocols.send(Port("etcd", SERVER, CLIENT_PORTS[0]), "GET", f"{API}/doctor", None, {}).body))
    for name in ("client", "events", "public", "zookeeper", "redis", "carts"):
        if f"the {name} port of n1" not in findings:
            caller.fault(f"doctor does not name the {name} port")


def check_own_machine(site: Site, caller: Caller) -> None:
    """The members' machine may save what protected mode guards, and not what a password does."""
    with site.on_server():
        for name, expected in (("redis", 200), ("carts", 200), ("imported", 403), ("guarded", 403), ("certified", 403)):
            if (status := caller.send(Request("GET", f"{API}/export/{name}"), CLIENT_PORTS[0]).status) != expected:
                caller.fault(f"on the members' machine, an export of {name} answers {status}")


def check(site: Site, faults: list[str]) -> None:
    site.start()
    site.fill()
    nobody = Caller(None, faults)
    openapi = json.loads(nobody.send(Request("GET", f"{API}/openapi.json"), CLIENT_PORTS[0]).body)
    # The second member must have applied all that the first has published.
    until(lambda: nobody.send(Request("GET", f"{API}/keyspaces"), CLIENT_PORTS[1]).status == 200)
    check_protected_mode(site, nobody)
    check_own_machine(site, nobody)
    sweep(site, nobody, openapi, None)
    for login, keyspace in ((IDLE, None), (NEIGHBOUR, "neighbour"), (UNCERTIFIED, "certified")):
        site.althing(f"user add {login.name}:{login.password}")
        if keyspace:
            site.althing(f"role add {login.name}")
            site.althing(f"role grant-permission {login.name} readwrite  --prefix --keyspace={keyspace}")
            site.althing(f"user grant-role {login.name} {login.name}")
    site.althing("auth enable")
    for each in (None, IDLE, NEIGHBOUR, UNCERTIFIED):
        sweep(site, Caller(each, faults), openapi, ROOT)
    root = Caller(ROOT, faults)
    for each_keyspace in KEYSPACES:
        try_open(root, each_keyspace, list(routes.for_keyspace(openapi, each_keyspace)))


def main() -> int:
    althing = Path(sys.argv[1]).resolve()
    if os.getpid() != 1:
        # Every process ends with the first of its namespace.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-B", "-u", __file__, str(althing)])
    faults: list[str] = []
    with tempfile.TemporaryDirectory(prefix="althing-access-", ignore_cleanup_errors=True) as directory:
        os.chdir(directory)
        try:
            check(Site(althing), faults)
        except (Refused, OSError) as failure:
            faults.append(f"cannot go on: {failure!r}\n{Path('n1.log').read_text()[-2000:]}")
    print("\n".join(faults) or "every keyspace is as closed as its own port")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
