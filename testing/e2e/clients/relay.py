"""Forwards TCP connections on the loopback interface, for all suites in Python. Each directory that needs it has a link to it.

As a program, `relay.py FROM TO` relays one port to another. Stopping that process cuts its clients off.
"""

# mypy: disallow-untyped-defs

import random
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

# It gets each piece of data, and whether the client has sent it. It returns what is passed on, or ends the connection with an `OSError`.
Filter = Callable[[bytes, bool], bytes]


class Relay(ThreadingTCPServer):
    """As with a Kubernetes Service, an open connection stays with its target."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports: list[int], each_piece: Filter = lambda data, _: data, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.port = self.server_address[1]
        self.url = f"http://127.0.0.1:{self.port}"
        # New connections go to one of these.
        self.ports = ports
        self.each_piece = each_piece
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def filter_for(self, client_port: int) -> Filter:
        """Called before the target is dialled. A subclass may keep state for each connection."""
        return self.each_piece

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        each_piece = self.server.filter_for(self.client_address[1])
        with suppress(OSError), socket.create_connection(("127.0.0.1", random.choice(self.server.ports))) as target:
            # Each direction has a thread, so that two full buffers cannot wait for each other.
            replies = threading.Thread(target=copy, args=(target, self.request, lambda data: each_piece(data, False)), daemon=True)
            replies.start()
            copy(self.request, target, lambda data: each_piece(data, True))
            replies.join()


def copy(source: socket.socket, target: socket.socket, alter: Callable[[bytes], bytes]) -> None:
    try:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 20):
            target.sendall(alter(data))
        target.shutdown(socket.SHUT_WR)
    except OSError:
        # This also wakes the other direction's thread.
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


if __name__ == "__main__":
    Relay([int(sys.argv[2])], port=int(sys.argv[1]))
    threading.Event().wait()
