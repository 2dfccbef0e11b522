"""One of two backends freezes behind the gateway and HAProxy at once. Usage: frozen.py ALTHING

Neither has health checks, so only the policies are compared: the gateway's default, and `leastconn`.
"""

import asyncio
import os
import signal
import subprocess
import sys
import time
import urllib.request
from contextlib import ExitStack, closing
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from processes import start, until
from starter import Member, free_port

REQUESTS = 100
EXCESS_MAX = 5
HAPROXY = """
listen web
    mode http
    maxconn 500
    timeout connect 2s
    timeout client 5m
    timeout server 5m
    balance leastconn
    bind 127.0.0.1:{}
    server a 127.0.0.1:{}
    server b 127.0.0.1:{}
"""


def serve(port: int, latency_ms: int) -> None:
    class Page(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            time.sleep(latency_ms / 1000)
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    # The kernel keeps accepting for a frozen process.
    ThreadingHTTPServer.request_queue_size = 1024
    ThreadingHTTPServer(("127.0.0.1", port), Page).serve_forever()


async def is_served(port: int, path: str) -> bool:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(f"GET {path} HTTP/1.1\r\nHost: web\r\n\r\n".encode())
        return b" 200" in await reader.readline()


async def unanswered(ports: list[int], path: str, count: int, rate: int) -> list[int]:
    visits: list[list[asyncio.Task[bool]]] = [[] for _ in ports]
    for _ in range(count):
        for port, sent in zip(ports, visits, strict=True):
            sent.append(asyncio.create_task(is_served(port, path)))
        await asyncio.sleep(1 / rate)
    await asyncio.wait([it for sent in visits for it in sent], timeout=5)
    return [sum(not (it.done() and it.result()) for it in sent) for sent in visits]


def compare(member: Member, latency_ms: int, rate: int) -> None:
    name = f"web-{latency_ms}-{rate}"
    backends = [free_port(), free_port()]
    balancers = [member.ports["gateway"], free_port()]
    log = member.directory / "others.log"
    with ExitStack() as cleanup:
        processes = [start(cleanup, log, [sys.executable, "-B", __file__, "serve", str(it), str(latency_ms)]) for it in backends]
        config = member.directory / "haproxy.cfg"
        config.write_text(HAPROXY.format(balancers[1], *backends))
        start(cleanup, log, ["haproxy", "-db", "-n", "500", "-f", str(config)])
        route = [member.program, f"--endpoints={member.url}", "route", "add", name, f"--path=/{name}"]
        route += [f"--backends=127.0.0.1:{it}" for it in backends]
        until("the route is added", partial(subprocess.run, route, check=True, capture_output=True))
        for port in backends + balancers:
            until(f"port {port} answers", partial(urllib.request.urlopen, f"http://127.0.0.1:{port}/{name}"))
        assert asyncio.run(unanswered(balancers, f"/{name}", 40, rate)) == [0, 0], "requests fail while both backends run"
        processes[0].send_signal(signal.SIGSTOP)
        ours, theirs = asyncio.run(unanswered(balancers, f"/{name}", REQUESTS, rate))
    print(f"{latency_ms} ms, {rate} a second: {ours} of {REQUESTS} requests hung behind Althing, and {theirs} behind HAProxy", flush=True)
    assert theirs > 0, "the backend did not freeze"
    assert ours <= theirs + EXCESS_MAX


def main(althing: str) -> None:
    os.environ["PATH"] += ":/usr/sbin"
    with Member.cluster(althing, listen=["gateway"], flags=["--allow-outbound=127.0.0.1"]) as (member,):
        for latency_ms in (1, 20, 200):
            for rate in (10, 50):
                compare(member, latency_ms, rate)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(int(sys.argv[2]), int(sys.argv[3]))
    else:
        main(sys.argv[1])
