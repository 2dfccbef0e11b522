"""grpcio and websockets, unmodified, on both sides of a gateway that terminates TLS.

Usage: stock_clients.py ALTHING ENDPOINT GATEWAY_PORT CA_FILE
"""

import asyncio
import queue
import ssl
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from websockets.asyncio.client import connect
from websockets.exceptions import InvalidStatus
from websockets.sync.server import serve

ALTHING, ENDPOINT, PORT, CA_FILE = sys.argv[1:]
TIMEOUT = 30


def althing(line):
    subprocess.run([ALTHING, "--endpoints", ENDPOINT, *line.split()], check=True, stdout=subprocess.DEVNULL)


def grpc_backend(name):
    def fail(_request, context):
        context.set_trailing_metadata([("detail", "kept")])
        context.abort(grpc.StatusCode.NOT_FOUND, "no such thing")

    methods = {
        "Name": grpc.unary_unary_rpc_method_handler(lambda _request, _context: name.encode()),
        "Chat": grpc.stream_stream_rpc_method_handler(lambda requests, _context: requests),
        "Fail": grpc.unary_unary_rpc_method_handler(fail),
    }
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test.Echo", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    althing(f"service register rpc --id {name} --address 127.0.0.1 --port {port}")
    return server


def status_of(call):
    try:
        call(b"", timeout=TIMEOUT)
    except grpc.RpcError as error:
        return error
    raise AssertionError("the call succeeded")


def check_grpc():
    servers = [grpc_backend("a"), grpc_backend("b")]
    althing("route add rpc --host localhost --path /test.Echo --service rpc --policy round-robin")
    channel = grpc.secure_channel(f"localhost:{PORT}", grpc.ssl_channel_credentials(Path(CA_FILE).read_bytes()))
    # The route has reached the gateway once the backend's own error comes back.
    deadline = time.monotonic() + TIMEOUT
    while (error := status_of(channel.unary_unary("/test.Echo/Fail"))).code() == grpc.StatusCode.UNIMPLEMENTED:
        assert time.monotonic() < deadline, error
    assert (error.code(), error.details()) == (grpc.StatusCode.NOT_FOUND, "no such thing"), error
    assert ("detail", "kept") in [tuple(item) for item in error.trailing_metadata()]

    name = channel.unary_unary("/test.Echo/Name")
    assert Counter(name(b"", timeout=TIMEOUT) for _ in range(10)) == {b"a": 5, b"b": 5}, "balanced for each call"

    outgoing = queue.Queue()
    replies = channel.stream_stream("/test.Echo/Chat")(iter(outgoing.get, None), timeout=TIMEOUT)
    for message in [b"one", b"two", b"x" * 3_000_000]:
        outgoing.put(message)
        assert next(replies) == message
    outgoing.put(None)
    assert (list(replies), replies.code()) == ([], grpc.StatusCode.OK)

    servers[0].stop(grace=5).wait()
    assert {name(b"", timeout=TIMEOUT) for _ in range(10)} == {b"b"}, "a stopped backend fails no call"


async def connect_once_routed():
    context = ssl.create_default_context(cafile=CA_FILE)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return await connect(f"wss://localhost:{PORT}/chat", ssl=context, subprotocols=["chat"], proxy=None)
        except InvalidStatus as error:
            if error.response.status_code != 404 or time.monotonic() > deadline:
                raise


async def chat():
    # The threaded client reports spurious time-outs when it closes over TLS.
    async with await connect_once_routed() as socket:
        assert socket.subprotocol == "chat"
        for message in ["héllo", bytes(range(256)) * 2000]:
            await socket.send(message)
            assert await socket.recv() == message
        await (await socket.ping())
    assert socket.close_code == 1000


def check_websocket():
    def echo(socket):
        for message in socket:
            socket.send(message)

    with serve(echo, "127.0.0.1", 0, subprotocols=["chat"]) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        althing(f"service register chat --address 127.0.0.1 --port {server.socket.getsockname()[1]}")
        althing("route add chat --host localhost --path /chat --service chat")
        asyncio.run(asyncio.wait_for(chat(), 2 * TIMEOUT))


check_grpc()
check_websocket()
