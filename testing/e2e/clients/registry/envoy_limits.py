"""Envoy obeys each service's timeouts and upgrades.

    envoy_limits.py ALTHING_PORT ENVOY_PORT
"""

import json
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, IncompleteRead
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAUSE_SECONDS = 3
WAIT_SECONDS = 60
SERVICES = {
    "usual": {},
    "hasty": {"envoy_timeout": "1s", "envoy_upgrades": "derp"},
    "restless": {"envoy_idle_timeout": "1s", "envoy_upgrades": "none"},
}


class Backend(BaseHTTPRequestHandler):
    """Pauses before the head for `/late`, and before the body for `/stream`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.close_connection = True
        with suppress(ConnectionError):
            if "Upgrade" in self.headers:
                self.wfile.write(f"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: {self.headers['Upgrade']}\r\n\r\n".encode())
                self.rfile.read(1)
                return
            time.sleep(PAUSE_SECONDS if self.path == "/late" else 0)
            self.wfile.write(b"HTTP/1.1 200 -\r\nConnection: close\r\nContent-Length: 2\r\n\r\n")
            time.sleep(PAUSE_SECONDS if self.path == "/stream" else 0)
            self.wfile.write(b"ok")


def status(port: int, path: str, headers: dict[str, str], body: str | None = None) -> int:
    """0 if the response is cut."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)) as connection:
        connection.request("PUT" if body else "GET", path, body, headers)
        response = connection.getresponse()
        try:
            response.read()
        except (IncompleteRead, ConnectionError):
            return 0
        return response.status


def main(althing: int, envoy: int) -> None:
    backend = ThreadingHTTPServer(("127.0.0.1", 0), Backend)
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    deadline = time.monotonic() + WAIT_SECONDS
    for name, meta in SERVICES.items():
        definition = {"Name": name, "Address": "127.0.0.1", "Port": backend.server_port, "Meta": meta}
        assert status(althing, "/v1/agent/service/register", {}, json.dumps(definition)) == 200
    while any(status(envoy, "/", {"Host": name}) != 200 for name in SERVICES):
        assert time.monotonic() < deadline, "Envoy has not learnt the services"
        time.sleep(0.2)

    for name, path, expected in [("usual", "/late", 200), ("hasty", "/late", 504), ("hasty", "/stream", 200), ("restless", "/stream", 0)]:
        assert (found := status(envoy, path, {"Host": name})) == expected, (name, path, found)
    print("ok   Envoy ends a late head and a silent stream only for the services that ask for it")
    upgrades = [("usual", "websocket", 101), ("usual", "derp", 403), ("hasty", "derp", 101), ("restless", "websocket", 403)]
    for name, upgrade, expected in upgrades:
        found = status(envoy, "/", {"Host": name, "Connection": "upgrade", "Upgrade": upgrade})
        assert found == expected, (name, upgrade, found)
    print("ok   Envoy passes on each service's own upgrades")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
