# mypy: disallow-untyped-defs
"""Compares how nginx and an imported site treat backends on another host: their connections, their certificates and the end of a body.

Usage: nginx_backends.py ALTHING
"""

import json
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path

from processes import start, start_member, until
from veth import FAR, FarHost

NGINX, GATEWAY = "127.0.0.2", "127.0.0.3"
PORT, PLAIN_PORT, TLS_PORT = 8080, 9000, 9443
LOCAL_PORTS = 100
REQUESTS = 3 * LOCAL_PORTS
BODY = b"x" * 5000
RESPONSES = {
    "length": b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5000\r\n\r\n" + BODY,
    "until-close": b"HTTP/1.0 200 OK\r\n\r\n" + BODY,
    "short-length": b"HTTP/1.1 200 OK\r\nContent-Length: 500000\r\n\r\n" + BODY,
    "short-chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1388\r\n" + BODY + b"\r\n",
}
# nginx would otherwise resume the session of a location that does not verify.
VERIFIED = "proxy_ssl_session_reuse off; proxy_ssl_verify on; proxy_ssl_trusted_certificate {directory}/app.crt;"
LOCATIONS = {
    "plain": f"proxy_pass http://{FAR}:{PLAIN_PORT};",
    "tls": f"proxy_pass https://{FAR}:{TLS_PORT};",
    "common-name": f"proxy_pass https://{FAR}:{TLS_PORT}; proxy_ssl_name app; {VERIFIED}",
    "other-name": f"proxy_pass https://{FAR}:{TLS_PORT}; proxy_ssl_name other; {VERIFIED}",
}
EXPECTED = {
    "/tls/until-close": "whole",
    "/tls/short-length": "cut short",
    "/tls/short-chunks": "cut short",
    "/plain/until-close": "whole",
    "/plain/short-chunks": "cut short",
    "/common-name/length": "whole",
    "/other-name/length": "status 502",
}


def answer(stream: socket.socket, tls: ssl.SSLContext | None) -> None:
    """Closes without close_notify. If the request does not ask to close, a complete response leaves that to the proxy."""
    with suppress(OSError, IndexError), tls.wrap_socket(stream, server_side=True) if tls else stream as connection:
        head = connection.recv(65536)
        kind = head.split()[1].decode().rsplit("/", 1)[1]
        connection.sendall(RESPONSES[kind])
        if kind == "length" and b"\r\nConnection: close\r\n" not in head:
            connection.recv(1)


def serve(listener: socket.socket, tls: ssl.SSLContext | None) -> None:
    while True:
        threading.Thread(target=answer, args=(listener.accept()[0], tls), daemon=True).start()


def fetch(connection: HTTPConnection, path: str) -> str:
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read()
    except (IncompleteRead, ConnectionError):
        connection.close()
        return "cut short"
    return "whole" if body == BODY else f"status {response.status}"


def site(address: str, directory: Path) -> str:
    locations = "".join(f"location /{name}/ {{ proxy_http_version 1.1; {text.format(directory=directory)} }}" for name, text in LOCATIONS.items())
    return f"server {{ listen {address}:{PORT}; {locations} }}"


def configuration(http: str, directory: Path) -> str:
    temporary = "".join(f"{kind}_temp_path {directory}/{kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    return f"daemon off; master_process off; user root; pid {directory}/pid; events {{}} http {{ access_log off; {temporary} {http} }}"


def start_proxies(cleanup: ExitStack, althing: str, directory: Path, site_at: Callable[[str], str]) -> None:
    client = start_member(cleanup, althing)
    for address in [NGINX, GATEWAY]:
        (directory / f"{address}.conf").write_text(configuration(site_at(address), directory))
    start(cleanup, directory / "nginx.log", ["nginx", "-e", "stderr", "-c", f"{directory}/{NGINX}.conf"])
    importing = [*client, "route", "import", f"{directory}/{GATEWAY}.conf"]
    routes, described = (subprocess.run(importing + flags, check=True, capture_output=True).stdout for flags in [[], ["--json"]])
    subprocess.run([*client, "route", "apply", "-"], input=routes, check=True, stdout=subprocess.DEVNULL)
    flags = [f"--data-dir={directory}/gateway", "--threads=1", *json.loads(described)["gateway_flags"]]
    start(cleanup, directory / "gateway.log", [*client, "gateway", *flags])


def ports_in_time_wait() -> int:
    return len(subprocess.run(["ss", "-Htan", "state", "time-wait", "dst", FAR], check=True, capture_output=True).stdout.splitlines())


def main(althing: str) -> None:
    far = FarHost()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory())).resolve()
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=app -keyout app.key -out app.crt"
        subprocess.run(request.split(), cwd=directory, check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "app.crt", directory / "app.key")
        listeners = far.run(lambda: [socket.create_server((FAR, port)) for port in [PLAIN_PORT, TLS_PORT]])
        for arguments in zip(listeners, [None, tls], strict=True):
            threading.Thread(target=serve, args=arguments, daemon=True).start()
        start_proxies(cleanup, althing, directory, lambda address: site(address, directory))
        connections = {name: cleanup.enter_context(closing(HTTPConnection(address, PORT, timeout=60))) for name, address in [("nginx", NGINX), ("the gateway", GATEWAY)]}
        until("both serve", lambda: all(fetch(it, "/plain/until-close") == "whole" for it in connections.values()))
        for name, connection in connections.items():
            found = {path: fetch(connection, path) for path in EXPECTED}
            assert found == EXPECTED, f"{name}: {found}"
        # nginx itself often closes first when a backend is slow to close, so only the gateway is held to few ports.
        Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"40000 {40000 + LOCAL_PORTS - 1}")
        before = ports_in_time_wait()
        results = [fetch(connections["the gateway"], "/plain/length") for _ in range(REQUESTS)]
        time.sleep(0.2)
        held = ports_in_time_wait() - before
        assert set(results) == {"whole"}, f"{results.count('whole')} of {REQUESTS} requests were served, and {held} ports are in TIME-WAIT"
        print(f"{len(EXPECTED)} kinds of response and certificate fare as in nginx; {REQUESTS} requests left {held} of {LOCAL_PORTS} ports in TIME-WAIT")


if __name__ == "__main__":
    main(sys.argv[1])
