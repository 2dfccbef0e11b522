# mypy: disallow-untyped-defs
"""Gives random configurations to nginx and, imported, to a gateway, and sends both the same random requests.

The gateway must never admit what nginx refuses, with or without `--keep-going`. If the import refuses nothing, the two must also answer
alike, except for what `althing route import` says of every configuration. A failure is shrunk to a small case.
"""

import argparse
import json
import re
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection
from io import BufferedIOBase
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import unquote_to_bytes

import random_requests
import random_responses
import random_sites
from nginx_site import Directive, walk, write
from processes import reserve_port, start, start_member, until
from random_requests import Header, Request
from random_sites import Machine

REQUESTS_PER_SITE = 120
ADMITS, DIFFERS = "the gateway admits what nginx refuses", "the gateway differs from nginx, and the import does not say so"
# The gateway's reasons for a 400 that the import announces, each with what a request must look like to get it.
ANNOUNCED = {
    "'.' or '..' segment": r"(\.|%2e)(/|%2f|\\|%5c|;|%3b| |\?)",
    "is ambiguous": r"^\S+ [^?\s]*([A-Z;\\%]|//)|f=/",
    "Host is missing or malformed": r"Host: (\.|:|\S*\.\.)",
    "repeats a header that a rule reads": r"(?s)\n(x.debug|api.key|user-agent|referer):.*\n(x.debug|api.key|user-agent|referer):",
}
# A backend must get none of these from the gateway that it does not get from nginx.
IDENTITY = re.compile(r"x.user|x.real.ip|x.debug|api.key")
# Each server writes these by itself.
OWN_HEADERS = {"connection", "content-length", "transfer-encoding", "date", "server", "via", "x-request-id", "traceparent"}
VALID_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
CONTROL = r"[\x01-\x08\x7f]"
# What the gateway's parser refuses in a request's head, as the import announces.
MALFORMED = re.compile(rf'^\S+ (\S*["\xe9]|[^?\s]*`)|\n[\w-]*\[|{CONTROL}')


@dataclass(frozen=True)
class Call:
    """A request as the application saw it."""

    method: str
    path: bytes
    query: bytes
    headers: tuple[Header, ...]
    identity: frozenset[tuple[str, str]]
    body_bytes: int


@dataclass(frozen=True)
class Answer:
    # 0 if the connection was refused or closed.
    status: int
    # Of a file, a `return` or the application. The servers' own pages differ.
    content: bytes = b""
    location: bytes = b""
    headers: tuple[Header, ...] = ()
    calls: tuple[Call, ...] = ()
    own_page: bytes = field(default=b"", compare=False)


@dataclass(frozen=True)
class Failure:
    kind: str
    request: Request
    theirs: Answer
    ours: Answer


def plain(url: bytes) -> bytes:
    """Without any encoding, since the gateway encodes again what it copies from the decoded path."""
    while (decoded := unquote_to_bytes(url)) != url:
        url = decoded
    return url


def read_headers(stream: BufferedIOBase) -> list[Header]:
    """As they are written. Python's own parser drops odd names."""
    lines = iter(lambda: stream.readline().decode("latin-1").rstrip("\r\n"), "")
    return [(name, value.strip(" \t")) for name, _, value in (line.partition(":") for line in lines)]


def lowered(headers: list[Header]) -> list[Header]:
    return [(name.lower(), value) for name, value in headers]


def comparable(headers: list[Header], ignored: set[str]) -> tuple[Header, ...]:
    """Only the lines of one name have an order. The import announces what becomes of names and values that HTTP forbids."""
    kept = [(name, re.sub(CONTROL, " ", value)) for name, value in headers if name.lower() not in ignored and VALID_NAME.fullmatch(name)]
    return tuple(sorted(kept, key=lambda header: header[0].lower()))


class Application(socketserver.StreamRequestHandler):
    """Answers with what the request's X-Mock header says, in the manner of its X-Manner. It keeps a connection if it may."""

    disable_nagle_algorithm = True
    calls: list[Call]
    counts: Counter[str]

    def handle(self) -> None:
        with suppress(OSError, ValueError):
            for earlier in count():
                start, version = self.rfile.readline().rsplit(b" ", 1)
                method, target = start.split(b" ", 1)
                headers = read_headers(self.rfile)
                named = dict(lowered(headers))
                body = self.rfile.read(int(named.get("content-length", "0")))
                seed, status, lines = self.answer(method.decode(), target, headers, len(body))
                may_keep = b"1.1" in version and named.get("connection") != "close"
                response = random_responses.generate(seed, status, lines, method == b"HEAD", may_keep)
                # Only the gateway sends this.
                if "x-request-id" in named:
                    self.counts.update({"reused": earlier > 0, "sloppy": seed > 0})
                self.wfile.writelines(response.parts)
                if response.closes:
                    return

    def answer(self, method: str, target: bytes, headers: list[Header], body_bytes: int) -> tuple[int, str, list[str]]:
        """The seed of the response, its status, and lines for its head."""
        path, _, query = target.partition(b"?")
        identity = frozenset(header for header in lowered(headers) if IDENTITY.fullmatch(header[0]))
        # After an internal redirect to a path, nginx sends the body with its GET, and the gateway does not.
        body_bytes *= method != "GET"
        self.calls.append(Call(method, unquote_to_bytes(path), plain(query), comparable(headers, OWN_HEADERS), identity, body_bytes))
        # Only the first call of a request redirects it, so that there is no cycle.
        named = dict(lowered(headers))
        mock = named.get("x-mock", "200") if len(self.calls) == 1 else "200"
        return (int(named.get("x-manner", "0")), mock, []) if mock.isdigit() else (0, "200", [f"X-Accel-Redirect: {mock}"])


class Authenticator(Application):
    def answer(self, method: str, target: bytes, headers: list[Header], body_bytes: int) -> tuple[int, str, list[str]]:
        return 0, "200" if ("authorization", random_requests.LOGIN[1]) in lowered(headers) else "401", []


def read_response(stream: BufferedIOBase, is_head: bool) -> tuple[int, list[Header], bytes]:
    status, headers, body = int(stream.readline()[9:].lstrip()[:3]), read_headers(stream), b""
    named = dict(lowered(headers))
    if is_head:
        return status, headers, body
    if "transfer-encoding" not in named:
        return status, headers, stream.read(int(named.get("content-length", "-1")))
    while size := int(stream.readline(), 16):
        body += stream.read(size + 2)[:-2]
    return status, headers, body


def loses_its_body(http: list[Directive], request: Request, theirs: Answer, ours: Answer) -> bool:
    """The path of an error page or an X-Accel-Redirect gets no body from the gateway, so only nginx can find the body too large there."""
    has_page = any(it.arg(-1).startswith("/") for it in walk(http, "error_page"))
    may_redirect = has_page or dict(request.headers).get("X-Mock", "").startswith("/")
    return theirs.status == 413 and may_redirect and all(call.method == "GET" for call in ours.calls[len(theirs.calls) :])


def judge(request: Request, theirs: Answer, ours: Answer, is_complete: bool) -> str | None:
    """`is_complete` says that the import has refused nothing."""
    is_refused = theirs.status == 0 or theirs.status >= 400
    gets_more = 200 <= ours.status < 300 or (ours.calls and not theirs.calls)
    forges = any(not mine.identity <= other.identity for mine, other in zip(ours.calls, theirs.calls, strict=False))
    if (is_refused and gets_more) or forges:
        return ADMITS
    if not is_complete or theirs == ours:
        return None
    # These get no error page, and their headers no variables.
    if (ours.status == theirs.status == 400) or (request.method == "TRACE" and ours.status == 405):
        return None
    # A relative URL cannot begin with two slashes.
    if replace(theirs, location=re.sub(rb"^/[/\\]+", b"/", theirs.location)) == ours:
        return None
    # nginx ends the header at a line break that it has decoded, and the gateway encodes that again.
    if ours.status == theirs.status and ours.calls == theirs.calls and re.match(re.escape(theirs.location) + rb"\s*[\r\n]", ours.location):
        return None
    head = request.encode().split(b"\r\n\r\n")[0].decode("latin-1")
    if ours.status == 400 and not ours.calls[len(theirs.calls) :]:
        # A response to HEAD has no reason, and neither has one from the parser.
        reasons = [reason for reason in ANNOUNCED if reason.encode() in ours.own_page or not ours.own_page]
        if MALFORMED.search(head) or any(re.search(ANNOUNCED[reason], head, 0 if "ambiguous" in reason else re.IGNORECASE) for reason in reasons):
            return None
    return DIFFERS


class Rig:
    """A member, the backends and the files, which all configurations share."""

    def __init__(self, althing: str, cleanup: ExitStack) -> None:
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory())).resolve()
        self.client = start_member(cleanup, althing)
        self.calls: list[Call] = []
        self.stored: list[str] = []
        self.counts: Counter[str] = Counter()
        app, auth = (self.serve(handler, cleanup) for handler in [Application, Authenticator])
        first, second, *self.gateway_ports, self.admin_port = (reserve_port(cleanup) for _ in range(5))
        self.machine = Machine(self.directory / "www", app, auth, (first, second), has_ipv6())
        random_sites.create_files(self.machine.www)

    def serve(self, handler: type[Application], cleanup: ExitStack) -> str:
        server = cleanup.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), type("Handler", (handler,), {"calls": self.calls, "counts": self.counts})))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        cleanup.callback(server.shutdown)
        return f"127.0.0.1:{server.server_address[1]}"

    def first_failure(self, http: list[Directive], requests: list[Request], kinds: list[str]) -> Failure | None:
        # Otherwise a request without a Host may have no `$host`, which the import announces.
        are_named = all(any(it.arg(1) != "_" for it in walk(server, "server_name")) for server in servers(http))
        with self.running(http) as is_complete:
            for request in requests if is_complete is not None else []:
                theirs, ours = self.ask(request, self.machine.ports[request.port]), self.ask(request, self.gateway_ports[request.port])
                self.counts.update({"requests": 1, "refusals": theirs.status >= 400})
                if loses_its_body(http, request, theirs, ours):
                    continue
                if (kind := judge(request, theirs, ours, bool(is_complete) and (are_named or request.host is not None))) in kinds:
                    return Failure(str(kind), request, theirs, ours)
        return None

    @contextmanager
    def running(self, http: list[Directive]) -> Iterator[bool | None]:
        """Yields whether the import has refused nothing, or `None` if one of the two has nothing to serve."""
        path, here = self.directory / "nginx.conf", self.directory
        temporary = "".join(f"{kind}_temp_path {here}/{kind};\n" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        path.write_text(f"daemon off;\nmaster_process off;\npid {here}/pid;\nevents {{}}\nhttp {{\naccess_log off;\n{temporary}{write(http)}}}\n")
        (here / "pid").unlink(missing_ok=True)
        with ExitStack() as cleanup:
            nginx = start(cleanup, here / "nginx.log", ["nginx", "-p", str(self.machine.www), "-e", "/dev/null", "-c", str(path)])
            until("nginx starts or ends", lambda: (here / "pid").exists() or nginx.poll() is not None)
            imported = self.run_import(path) if nginx.poll() is None else None
            if imported is None or not imported["routes"]:
                yield None
                return
            self.apply(imported["routes"])
            self.start_gateway(cleanup, imported["gateway_flags"])
            is_complete = not refusals(imported)
            self.counts["complete" if is_complete else "with --keep-going"] += 1
            yield is_complete

    def run_import(self, path: Path) -> Any:
        command = [*self.client, "route", "import", "--json", f"--prefix={self.machine.www}", str(path)]
        strict, lenient = (subprocess.run(command + flags, capture_output=True, check=False) for flags in [[], ["--keep-going"]])
        imported = json.loads(lenient.stdout)
        if refusals(imported):
            assert strict.returncode == 1 and not json.loads(strict.stdout)["routes"], f"a refusal did not stop the import of\n{path.read_text()}"
        else:
            assert strict.stdout == lenient.stdout, f"--keep-going changes the import of\n{path.read_text()}"
        return imported

    def apply(self, routes: list[Any]) -> None:
        with closing(HTTPConnection(self.client[-1].rsplit("/", 1)[1])) as member:
            for method, name, body in [*(("DELETE", f"/{name}", None) for name in self.stored), ("POST", "", json.dumps({"routes": routes}))]:
                member.request(method, f"/althing/v1/routes{name}", body, {"Content-Type": "application/json"})
                response = member.getresponse()
                answer = response.read()
                assert response.status == 200, f"{answer!r} for the routes of\n{(self.directory / 'nginx.conf').read_text()}"
        self.stored = [route["name"] for route in routes]

    def start_gateway(self, cleanup: ExitStack, flags: list[str]) -> None:
        """Its own ports stand in for nginx's."""
        for theirs, ours in zip(self.machine.ports, self.gateway_ports, strict=True):
            flags = [re.sub(rf"^--listen=(.*):{theirs}\b", rf"--listen={theirs}=\1:{ours}", flag) for flag in flags]
        data = cleanup.enter_context(tempfile.TemporaryDirectory(dir=self.directory))
        own = [f"--admin=127.0.0.1:{self.admin_port}", f"--data-dir={data}", "--threads=1"]
        gateway = start(cleanup, self.directory / "gateway.log", [*self.client, "gateway", *own, *flags])

        def is_ready() -> bool:
            assert gateway.poll() is None, (self.directory / "gateway.log").read_text()[-1000:]
            with closing(HTTPConnection("127.0.0.1", self.admin_port)) as admin:
                admin.request("GET", "/readyz")
                return admin.getresponse().status == 200

        until("the gateway is ready", is_ready)

    def ask(self, request: Request, port: int) -> Answer:
        self.calls.clear()
        server = "::1" if ":" in request.client else "127.0.0.1"
        try:
            with socket.create_connection((server, port), timeout=60, source_address=(request.client, 0)) as stream:
                with suppress(ConnectionError):
                    stream.sendall(request.encode())
                with stream.makefile("rb") as response:
                    status, headers, body = read_response(response, request.method == "HEAD")
        except (ValueError, ConnectionError):
            return Answer(0, calls=tuple(self.calls))
        location = dict(headers).get("Location", "").encode("latin-1")
        # nginx's redirects within a site are absolute, and the gateway's are relative.
        location = plain(re.sub(rb"^http://[^/]*", b"", location)).rstrip(b" ")
        is_own = body.startswith((b"<html>", b'{"error"'))
        # The servers' own pages have types of their own.
        written = comparable(headers, OWN_HEADERS | {"location", "allow"} | ({"content-type"} if status >= 300 else set()))
        return Answer(status, b"" if is_own else body, location, written, tuple(self.calls), body if is_own else b"")


def servers(http: list[Directive]) -> list[list[Directive]]:
    return [it.block or [] for it in http if it.words[0] == "server"]


def refusals(imported: Any) -> list[Any]:
    return [finding for finding in imported["findings"] if finding["severity"] == "refused"]


def has_ipv6() -> bool:
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


def shrink(rig: Rig, http: list[Directive], failure: Failure) -> Failure:
    """Removes from `http` each directive, and from the request each part, that the failure does not need."""

    def prune(block: list[Directive]) -> None:
        nonlocal failure
        for directive in block[::-1]:
            index = next(index for index, other in enumerate(block) if other is directive)
            del block[index]
            # Without a `listen`, a server would take port 80.
            has_ports = all(any(walk(server, "listen")) for server in servers(http))
            # Without its `upstream`, a backend's name would be looked up.
            is_needed = directive.words[0] == "upstream" and f"//{directive.arg(1)}" in write(http)
            if has_ports and not is_needed and (smaller := rig.first_failure(http, [failure.request], [failure.kind])):
                failure = smaller
            else:
                block.insert(index, directive)
                prune(directive.block or [])

    while smaller := rig.first_failure(http, list(failure.request.simpler()), [failure.kind]):
        failure = smaller
    before = ""
    while before != (before := write(http)):
        prune(http)
    return failure


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing")
    parser.add_argument("--seed", type=int, default=0, help="that of the first configuration")
    parser.add_argument("--sites", type=int, help="stop after so many configurations")
    parser.add_argument("--seconds", type=float, default=600, help="stop after this time")
    parser.add_argument("--guards-only", action="store_true", help="look only for what the gateway must not admit")
    options = parser.parse_args()
    kinds = [ADMITS] if options.guards_only else [ADMITS, DIFFERS]
    with ExitStack() as cleanup:
        rig = Rig(options.althing, cleanup)
        deadline = time.monotonic() + options.seconds
        for seed in count(options.seed):
            if time.monotonic() > deadline or seed - options.seed == options.sites:
                break
            rng = Random(seed)
            http = random_sites.generate(rng, rig.machine)
            requests = [random_requests.generate(rng, rig.machine, http) for _ in range(REQUESTS_PER_SITE)]
            random_sites.keep_connections(rng, rig.machine, http)
            requests = [random_requests.vary_heads(rng, request) for request in requests]
            if failure := rig.first_failure(http, requests, kinds):
                failure = shrink(rig, http, failure)
                print(f"{failure.kind}; repeat it with --seed {seed} --sites 1\n{write(http)}{failure.request}\nnginx:   {failure.theirs}\ngateway: {failure.ours}")
                return False
        counts = rig.counts
        print(
            f"{counts['complete']} random configurations behave as in nginx, and {counts['with --keep-going']} with --keep-going admit no more: "
            f"{counts['requests']} requests, of which nginx refused {counts['refusals']}; "
            f"the gateway got {counts['sloppy']} varied responses, and reused a connection {counts['reused']} times{'' if rig.machine.has_ipv6 else '; this machine has no IPv6'}"
        )
        return counts["requests"] > 0


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
