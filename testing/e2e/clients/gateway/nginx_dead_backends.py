# mypy: disallow-untyped-defs
"""Compares what the visitors of a quiet site see of nginx and of its import, when one of four backends is switched off or comes and goes.

Usage: nginx_dead_backends.py ALTHING
"""

import ctypes
import socket
import struct
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path

from nginx_backends import GATEWAY, NGINX, PORT, start_proxies
from processes import until
from veth import FAR, FarHost

PROXIES = {"nginx": NGINX, "the gateway": GATEWAY}
STABLE_PORTS = [9001, 9002, 9003]
CONNECT_SECONDS = 2
VISIT_GAP_SECONDS = 0.3
# Linux's socket options, and a filter whose one instruction is "return 0".
SO_ATTACH_FILTER, SO_DETACH_FILTER = 26, 27
DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))


@dataclass(frozen=True)
class Scenario:
    name: str
    port: int
    server_options: str
    # The seconds for which the fourth backend is off, on, off and so on.
    phases: list[int]


@dataclass
class Visits:
    served_by: Counter[int] = field(default_factory=Counter)
    slow: int = 0


# The first outlasts nginx's default fail_timeout twice. A phase of the second outlasts a probe that began before it, and the next.
SCENARIOS = [Scenario("switched-off", 9004, "", [32]), Scenario("comes-and-goes", 9005, "fail_timeout=1s", [8, 8, 8, 8])]


def serve(listener: socket.socket) -> None:
    """Its port is its answer."""
    while True:
        with suppress(OSError), listener.accept()[0] as connection:
            if connection.recv(65536):
                connection.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\n%d" % listener.getsockname()[1])


def switch(listener: socket.socket, is_on: bool) -> None:
    """A listener that drops every packet looks like a machine without power."""
    if is_on:
        listener.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
    else:
        listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(DROP_ALL)))


def site(address: str) -> str:
    upstreams, locations = "", "location = /ready { return 200; }"
    for it in SCENARIOS:
        servers = "".join(f"server {FAR}:{port} {it.server_options};" for port in [*STABLE_PORTS, it.port])
        upstreams += f"upstream {it.name} {{ {servers} }}"
        locations += f"location /{it.name} {{ proxy_connect_timeout {CONNECT_SECONDS}s; proxy_pass http://{it.name}; }}"
    return f"{upstreams} server {{ listen {address}:{PORT}; {locations} }}"


def fetch(address: str, path: str) -> tuple[int, bytes]:
    with closing(HTTPConnection(address, PORT, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()


def visit(address: str, scenario: Scenario, seconds: int) -> Visits:
    visits, end = Visits(), time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        status, body = fetch(address, f"/{scenario.name}")
        assert status == 200, f"{scenario.name} at {address}: {status} {body!r}"
        visits.served_by[int(body)] += 1
        visits.slow += time.monotonic() - began > 0.9 * CONNECT_SECONDS
        time.sleep(VISIT_GAP_SECONDS)
    return visits


def compare(scenario: Scenario, listener: socket.socket) -> str:
    totals = {name: Visits() for name in PROXIES}
    for number, seconds in enumerate(scenario.phases):
        is_on = number % 2 == 1
        switch(listener, is_on)
        with ThreadPoolExecutor() as visitors:
            running = {name: visitors.submit(visit, address, scenario, seconds) for name, address in PROXIES.items()}
        seen = {name: it.result() for name, it in running.items()}
        for name, visits in seen.items():
            turns = [visits.served_by[port] for port in STABLE_PORTS]
            assert max(turns) - min(turns) <= 3, f"{scenario.name}: {name} gave the stable backends {turns} requests"
            assert (visits.served_by[scenario.port] > 0) == is_on, f"{scenario.name}, phase {number}: {seen}"
            totals[name].served_by += visits.served_by
            totals[name].slow += visits.slow
        assert seen["the gateway"].slow == (0 if is_on else 1) <= seen["nginx"].slow, f"{scenario.name}, phase {number}: {seen}"
    described = [f"{it.slow} of {it.served_by.total()} visitors waited at {name}, turns {[it.served_by[port] for port in STABLE_PORTS]}" for name, it in totals.items()]
    return f"{scenario.name}: {'; '.join(described)}"


def main(althing: str) -> None:
    far = FarHost()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory())).resolve()
        listeners = far.run(lambda: {port: socket.create_server((FAR, port)) for port in STABLE_PORTS + [it.port for it in SCENARIOS]})
        for listener in listeners.values():
            threading.Thread(target=serve, args=[listener], daemon=True).start()
        start_proxies(cleanup, althing, directory, site)
        until("both serve", lambda: all(fetch(address, "/ready")[0] == 200 for address in PROXIES.values()))
        with ThreadPoolExecutor() as scenarios:
            print("\n".join(scenarios.map(lambda it: compare(it, listeners[it.port]), SCENARIOS)))


if __name__ == "__main__":
    main(sys.argv[1])
