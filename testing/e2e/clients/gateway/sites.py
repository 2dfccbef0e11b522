"""Two HTTPS sites on two gateways, judged by Pebble, HAProxy and http-cache-tests.

Usage: sites.py ALTHING NODE_MODULES
"""

import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from processes import until
from starter import Member, free_port

ALTHING, MODULES = (Path(argument).resolve() for argument in sys.argv[1:])
SITES = ["shop.test", "blog.test"]
CERTIFICATE_SECONDS = 60
RENEWALS = 2
REQUIRED_CACHE_TESTS_MIN = 131
CLEANUP = ExitStack()
PORT = {name: free_port() for name in ["http1", "https1", "http2", "https2", "ca", "ca_admin", "dns", "dns_admin", "front", "app", "origin"]}
AT = {name: f"127.0.0.1:{port}" for name, port in PORT.items()}


class App(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = f"{self.headers['Host']} {self.headers['X-Forwarded-For']}".encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    do_POST = do_GET


def start(name: str, program: str | Path, arguments: str, **variables: str) -> None:
    with open(f"{name}.log", "w") as log:
        process = subprocess.Popen([program, *arguments.split()], stdout=log, stderr=log, env=os.environ | variables)
    CLEANUP.enter_context(process)
    CLEANUP.callback(process.kill)


def althing(arguments: str) -> bytes:
    return subprocess.check_output([ALTHING, "--endpoints", AT["client"], *arguments.split()], stderr=subprocess.STDOUT)


def start_authority() -> ssl.SSLContext:
    """Returns what trusts the certificates that it issues."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -addext subjectAltName=IP:127.0.0.1 -keyout ca.key -out ca.crt"
    subprocess.run(request.split(), check=True, capture_output=True)
    settings = {
        "listenAddress": AT["ca"],
        "managementListenAddress": AT["ca_admin"],
        "certificate": "ca.crt",
        "privateKey": "ca.key",
        "httpPort": PORT["front"],
        "certificateValidityPeriod": CERTIFICATE_SECONDS,
    }
    Path("pebble.json").write_text(json.dumps({"pebble": settings}))
    only_dns = "-http01= -https01= -tlsalpn01= -defaultIPv6="
    start("dns", "pebble-challtestsrv", f"{only_dns} -dns01={AT['dns']} -management={AT['dns_admin']}")
    start("pebble", "pebble", f"-config pebble.json -dnsserver {AT['dns']}", PEBBLE_VA_NOSLEEP="1")

    def root() -> str:
        trust = ssl.create_default_context(cafile="ca.crt")
        return urllib.request.urlopen(f"https://{AT['ca_admin']}/roots/0", context=trust).read().decode()

    until("Pebble answers", root)
    return ssl.create_default_context(cadata=root())


def start_gateways() -> None:
    """One in a member and one alone. HAProxy deals the CA's challenges to both, by both versions of the PROXY protocol."""
    flags = f"--acme-directory=https://{AT['ca']}/dir --acme-ca-file=ca.crt --acme-email=ops@shop.test --proxy-protocol=127.0.0.2"
    own = f"--allow-outbound=127.0.0.1 --listen=gateway={AT['http1']},gateway=tls://{AT['https1']} {flags.replace('--', '--gateway-')}"
    (member,) = CLEANUP.enter_context(Member.cluster(str(ALTHING), flags=own.split()))
    AT["client"] = member.url
    until("the member serves", lambda: althing(f"service register app --address 127.0.0.1 --port {PORT['app']}"))
    listen = f"--listen={AT['http2']},tls://{AT['https2']}"
    start("gateway", ALTHING, f"gateway --endpoints={AT['client']} --allow-outbound=127.0.0.1 {listen} {flags}")
    Path("haproxy.cfg").write_text(
        f"listen front\n bind {AT['front']}\n source 127.0.0.2\n balance roundrobin\n"
        f" server one {AT['http1']} send-proxy\n server two {AT['http2']} send-proxy-v2\n"
    )
    start("haproxy", "haproxy", "-db -n 100 -f haproxy.cfg")


def connect(trust: ssl.SSLContext, site: str, port: int) -> tuple[http.client.HTTPConnection, bytes | None]:
    connection = http.client.HTTPConnection(site)
    connection.auto_open = 0
    connection.sock = trust.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname=site)
    return connection, connection.sock.getpeercert(binary_form=True)


def load(trust: ssl.SSLContext, site: str, port: int) -> tuple[int, set[bytes | None]]:
    """Sends requests on new connections and on one lasting one, until the certificate has been renewed often enough."""
    until(f"{site} has a certificate", lambda: connect(trust, site, port))
    (lasting, first), requests = connect(trust, site, port), 0
    seen, deadline = {first}, time.monotonic() + CERTIFICATE_SECONDS * (RENEWALS + 1)
    while len(seen) <= RENEWALS:
        assert time.monotonic() < deadline, f"{site} is not renewed"
        fresh, certificate = connect(trust, site, port)
        seen.add(certificate)
        for method, connection in [("GET", fresh), ("POST", lasting)]:
            connection.request(method, "/")
            body = connection.getresponse().read().decode()
            assert body == f"{site} 127.0.0.1", body
            requests += 1
        fresh.close()
        time.sleep(0.05)
    return requests, seen


def renew_under_load(trust: ssl.SSLContext) -> None:
    for site in SITES:
        until("the route is taken", lambda site=site: althing(f"route add {site} --host {site} --service app --acme --https-only"))
    with ThreadPoolExecutor(2 * len(SITES)) as pool:
        runs = [pool.submit(load, trust, site, PORT[gateway]) for site in SITES for gateway in ["https1", "https2"]]
        counts, seen = zip(*(run.result() for run in runs), strict=True)
    issued = Path("pebble.log").read_text().count("Issued certificate")
    assert issued == len(set().union(*seen)) == len(SITES) * (RENEWALS + 1), f"{issued} certificates were issued"
    print(f"two sites on two gateways shared {issued} certificates from Pebble; none of {sum(counts)} requests failed")


def run_cache_tests() -> None:
    Path("suite").symlink_to(MODULES / "http-cache-tests")
    port = str(PORT["origin"])
    start("origin", "node", "suite/server/server.mjs", npm_config_protocol="http", npm_config_port=port, npm_config_pidfile="pid")
    althing("route add origin --host 127.0.0.1 --service origin --cache")
    althing(f"service register origin --address 127.0.0.1 --port {port}")
    until("the origin is routed", lambda: urllib.request.urlopen(f"http://{AT['http2']}/pid").read())
    variables = os.environ | {"npm_config_base": f"http://{AT['http2']}", "npm_package_config_id": ""}
    results = json.loads(subprocess.check_output(["node", "--no-warnings", "suite/cli.mjs"], env=variables))
    listing = "import('./suite/tests/index.mjs').then(all => console.log(JSON.stringify(all.default)))"
    tests = [test for group in json.loads(subprocess.check_output(["node", "-e", listing])) for test in group["tests"]]
    required = [results[test["id"]] for test in tests if test.get("kind", "required") == "required" and test["id"] in results]
    print(f"http-cache-tests: {required.count(True)} of {len(required)} required tests pass")
    assert required.count(True) >= REQUIRED_CACHE_TESTS_MIN, {name: why for name, why in results.items() if why is not True}


def main() -> None:
    os.chdir(CLEANUP.enter_context(tempfile.TemporaryDirectory()))
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT["app"]), App).serve_forever, daemon=True).start()
    try:
        trust = start_authority()
        start_gateways()
        renew_under_load(trust)
        run_cache_tests()
    except Exception:
        for log in Path().glob("*.log"):
            print(f"{log}:", *log.read_text().splitlines()[-15:], sep="\n  ", file=sys.stderr)
        raise


if __name__ == "__main__":
    with CLEANUP:
        main()
