"""Forwards TCP connections: a load balancer in front of members, or a link between them that can be cut."""

# mypy: disallow-untyped-defs

import random
import select
import socket
import subprocess
import threading
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer


class Relay(ThreadingTCPServer):
    """As with a Kubernetes Service, an open connection stays with its target."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        # Where new connections go.
        self.ports = [port]
        # Connections from these processes carry nothing.
        self.blocked_pids: list[int] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseRequestHandler):
    server: Relay
    owner: str | None = None

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", random.choice(self.server.ports))) as target:
            other = {self.request: target, target: self.request}
            for end in other:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select(other, [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    if not self.is_blocked():
                        other[source].sendall(data)

    def is_blocked(self) -> bool:
        if not self.server.blocked_pids:
            return False
        if self.owner is None:
            ports = f"sport = :{self.client_address[1]} and dport = :{self.server.server_address[1]}"
            self.owner = subprocess.check_output(["ss", "-Htnp", ports], text=True)
        return any(f"pid={pid}," in self.owner for pid in self.server.blocked_pids)
