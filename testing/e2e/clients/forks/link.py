"""A TCP link that holds chosen messages back: the clients' load balancer, or the cluster's way to a database."""

import random
import select
import socket
import threading
import time
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer


class Link(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports: list[int], connect_seconds: float = 0) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.port = self.server_address[1]
        self.ports = ports
        self.connect_seconds = connect_seconds
        # The different messages that have waited since the last `hold`.
        self.caught: set[bytes] = set()
        self.cuts = 0
        self._texts: tuple[bytes, ...] = ()
        self._changed = threading.Condition()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def hold(self, *texts: bytes) -> None:
        """From now on, exactly the messages that contain one of these wait, in both directions."""
        with self._changed:
            self._texts, self.caught = texts, set()
            self._changed.notify_all()

    def cut(self) -> None:
        """The open connections deliver nothing more, not even what waits. New ones work."""
        with self._changed:
            self.cuts += 1
            self.hold()

    def wait_while_held(self, message: bytes) -> None:
        with self._changed:
            while any(text in message for text in self._texts):
                self.caught.add(message)
                self._changed.wait()


class Handler(BaseRequestHandler):
    server: Link

    def handle(self) -> None:
        link, cuts = self.server, self.server.cuts
        time.sleep(link.connect_seconds)
        with suppress(OSError), socket.create_connection(("127.0.0.1", random.choice(link.ports))) as target:
            other = {self.request: target, target: self.request}
            for end in other:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select(other, [], [])[0]:
                    message = source.recv(65536)
                    link.wait_while_held(message)
                    if not message or link.cuts != cuts:
                        return
                    other[source].sendall(message)
