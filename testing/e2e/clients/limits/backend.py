"""An HTTP service for sagas and the gateway to call."""

# mypy: disallow-untyped-defs

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer


class Server(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 4096


@contextmanager
def backend(answer: Callable[[str, bytes], int]) -> Iterator[str]:
    """Yields its address. `answer` gets a request's target and body, and returns the status. The response's body is the target."""

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            """`http.server` takes fewer headers than the gateway sends."""
            with suppress(ConnectionError):
                while line := self.rfile.readline():
                    target, length = line.split()[1], 0
                    while header := self.rfile.readline().strip().lower():
                        if header.startswith(b"content-length:"):
                            length = int(header.partition(b":")[2])
                    status = answer(target.decode(), self.rfile.read(length))
                    self.wfile.write(b"HTTP/1.1 %d \r\ncontent-length: %d\r\n\r\n%s" % (status, len(target), target))

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
