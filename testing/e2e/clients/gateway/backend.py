"""A backend for the gateway's tests: `backend.py PORT`.

It answers every request with its port. `/control/STATUS` sets the status of later answers, and returns how many
requests have come since the last such call. After an upgrade it echoes bytes.
"""

import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# Keeps requests in flight, so that a kill hits some.
WORK_SECONDS = 0.01


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    lock = threading.Lock()
    status = 200
    count = 0

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", "0")))
        if self.path.startswith("/control/"):
            with Handler.lock:
                count, Handler.count = Handler.count, 0
                Handler.status = int(self.path.removeprefix("/control/"))
            self.answer(200, str(count))
        elif "Upgrade" in self.headers:
            self.echo()
        else:
            with Handler.lock:
                Handler.count += 1
            time.sleep(WORK_SECONDS)
            self.answer(Handler.status, sys.argv[1])

    do_POST = do_PUT = do_GET

    def answer(self, status: int, body: str) -> None:
        self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def echo(self) -> None:
        self.wfile.write(b"HTTP/1.1 101 -\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n")
        while data := self.connection.recv(4096):
            self.wfile.write(data)
        self.close_connection = True


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 1024
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
