"""Replaces a gateway several times under HTTP, gRPC and WebSocket load. No request may fail, and no client retries.

Usage: replace.py ALTHING
"""

import http.client
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc
from processes import start, start_member, until
from starter import free_port
from websockets.sync.client import connect
from websockets.sync.server import ServerConnection, serve

TIMEOUT = 60
# Each client completes this many requests between two replacements.
REQUESTS_MIN = 30
ADDRESS = f"127.0.0.1:{free_port()}"
DONE = threading.Event()
COUNTS: Counter[str] = Counter()


class App(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(0.005)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


def echo(socket: ServerConnection) -> None:
    for message in socket:
        socket.send(message)


def start_backends(cleanup: ExitStack) -> dict[str, int]:
    methods = {
        "Call": grpc.unary_unary_rpc_method_handler(lambda request, _: request),
        "Chat": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests),
    }
    rpc = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("rpc", methods)])
    rpc_port = rpc.add_insecure_port("127.0.0.1:0")
    rpc.start()
    cleanup.callback(rpc.stop, None)
    web, chat = ThreadingHTTPServer(("127.0.0.1", 0), App), cleanup.enter_context(serve(echo, "127.0.0.1", 0))
    for run in [web.serve_forever, chat.serve_forever]:
        threading.Thread(target=run, daemon=True).start()
    return {"web": web.server_port, "rpc": rpc_port, "chat": chat.socket.getsockname()[1]}


def turns(name: str) -> Iterator[bytes]:
    while not DONE.wait(0.005):
        yield name.encode()
        COUNTS[name] += 1


def post(connection: http.client.HTTPConnection, body: bytes) -> bool:
    connection.request("POST", "/web", body)
    return connection.getresponse().read() == body


def new_connections(name: str) -> None:
    for body in turns(name):
        with closing(http.client.HTTPConnection(ADDRESS, timeout=TIMEOUT)) as connection:
            assert post(connection, body)


def kept_connection(name: str) -> None:
    with closing(http.client.HTTPConnection(ADDRESS, timeout=TIMEOUT)) as connection:
        assert all(post(connection, body) for body in turns(name))


def grpc_calls(name: str) -> None:
    with grpc.insecure_channel(ADDRESS, [("grpc.enable_http_proxy", 0)]) as channel:
        assert all(channel.unary_unary("/rpc/Call")(body, timeout=TIMEOUT) == body for body in turns(name))


def grpc_stream(name: str) -> None:
    with grpc.insecure_channel(ADDRESS, [("grpc.enable_http_proxy", 0)]) as channel:
        assert sum(1 for _ in channel.stream_stream("/rpc/Chat")(turns(name))) == COUNTS[name]


def websocket(name: str) -> None:
    with connect(f"ws://{ADDRESS}/chat", proxy=None) as socket:
        for message in turns(name):
            socket.send(message)
            assert socket.recv(TIMEOUT) == message


CLIENTS: list[Callable[[str], None]] = [new_connections, kept_connection, grpc_calls, grpc_stream, websocket]


def successors(log: Path) -> list[int]:
    return [int(pid) for pid in re.findall(r"replaced by process (\d+)", log.read_text())]


def main(cleanup: ExitStack, althing: str) -> None:
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    client, log, access = start_member(cleanup, althing), directory / "gateway.log", directory / "access.log"
    for name, port in start_backends(cleanup).items():
        subprocess.run([*client, "route", "add", name, f"--path=/{name}", f"--backends=127.0.0.1:{port}"], check=True, capture_output=True)
    flags = [f"--listen={ADDRESS}", f"--admin=127.0.0.1:{free_port()}", f"--data-dir={directory}/gateway", f"--access-log={access}"]
    command = [*client, "gateway", "--allow-outbound=127.0.0.1", *flags]
    first = start(cleanup, log, command)
    until("the gateway serves", lambda: post(http.client.HTTPConnection(ADDRESS), b"ready"))

    def end_successors() -> None:
        for pid in successors(log)[-1:]:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    cleanup.callback(end_successors)
    pool = cleanup.enter_context(ThreadPoolExecutor(len(CLIENTS)))
    cleanup.callback(DONE.set)
    runs = [pool.submit(run, run.__name__) for run in CLIENTS]

    def keep_load(replacements: int) -> None:
        until("the gateway is replaced", lambda: len(successors(log)) == replacements)
        wanted = {run.__name__: COUNTS[run.__name__] + REQUESTS_MIN for run in CLIENTS}
        until("every client goes on", lambda: any(run.done() for run in runs) or all(COUNTS[name] >= it for name, it in wanted.items()))

    keep_load(0)
    assert start(cleanup, log, [*command, "--replace", f"--cert-dir={directory}/missing"]).wait() != 0, "a broken successor gives up"
    keep_load(0)
    start(cleanup, log, [*command, "--replace"])
    for replacements in range(1, 4):
        keep_load(replacements)
        os.kill(successors(log)[-1], signal.SIGUSR2)
    keep_load(4)
    access.rename(directory / "access.log.1")
    os.kill(successors(log)[-1], signal.SIGUSR1)
    until("SIGUSR1 reopens the access log", access.read_text)
    assert first.poll() is None, "the first gateway still has the stream and the WebSocket"
    DONE.set()
    for run in runs:
        run.result()
    assert first.wait(TIMEOUT) == 0
    print(f"a gateway was replaced 4 times, and no request failed: {', '.join(f'{name} {count}' for name, count in COUNTS.items())}")


if __name__ == "__main__":
    with ExitStack() as stack:
        main(stack, sys.argv[1])
