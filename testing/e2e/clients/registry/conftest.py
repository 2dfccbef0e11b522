"""Replaces the root conftest.py of py-consul, which needs Docker: each test gets a fresh server.

SERVER is "consul" or "althing", and SERVER_PROGRAM its path. Run it in a network namespace of its own.
"""

import os
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
import requests

PORT = 8501
# The tests point HTTP checks at this port, and expect 200 from "/".
PROBED_PORT = 8500
URL = f"http://127.0.0.1:{PORT}"
ACL_TOKEN = "management"
START_SECONDS = 60


class Instance(NamedTuple):
    port: int
    version: str


class Healthy(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()


def command(directory: Path, *, has_acls: bool) -> list[str]:
    program = os.environ["SERVER_PROGRAM"]
    if os.environ["SERVER"] == "althing":
        return [
            program,
            "serve",
            f"--data-dir={directory}/data",
            f"--listen-client-urls={URL}",
            f"--advertise-client-urls={URL}",
            "--listen=dns=127.0.0.1:8600",
            "--allow-outbound=127.0.0.1",
        ]
    acls = f'-hcl=primary_datacenter="dc1" acl {{ enabled=true tokens {{ master="{ACL_TOKEN}" }} }}'
    options = ["-dev", "-bind=127.0.0.1", f"-http-port={PORT}", "-hcl=disable_update_check=true"]
    return [program, "agent", *options] + [acls] * has_acls


def is_ready() -> bool:
    """Whether a registration reaches the catalog."""
    try:
        requests.put(f"{URL}/v1/agent/service/register", json={"name": "ready"}, timeout=10)
        found = requests.get(f"{URL}/v1/health/service/ready", timeout=10)
        return found.ok and bool(found.json())
    except requests.RequestException:
        return False


@contextmanager
def server(directory: Path, *, has_acls: bool) -> Iterator[Instance]:
    with (directory / "server.log").open("w") as log:
        process = subprocess.Popen(command(directory, has_acls=has_acls), stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + START_SECONDS
        while not is_ready():
            assert time.monotonic() < deadline, (directory / "server.log").read_text()
            time.sleep(0.1)
        requests.put(f"{URL}/v1/agent/service/deregister/ready", timeout=10)
        yield Instance(PORT, requests.get(f"{URL}/v1/agent/self", timeout=10).json()["Config"]["Version"])
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="session", autouse=True)
def _probed_server() -> Iterator[None]:
    with ThreadingHTTPServer(("127.0.0.1", PROBED_PORT), Healthy) as web:
        threading.Thread(target=web.serve_forever, daemon=True).start()
        yield
        web.shutdown()


@pytest.fixture
def consul_instance(tmp_path: Path) -> Iterator[Instance]:
    with server(tmp_path, has_acls=False) as instance:
        yield instance


@pytest.fixture
def acl_consul_instance(tmp_path: Path) -> Iterator[tuple[Instance, str]]:
    with server(tmp_path, has_acls=True) as instance:
        yield instance, ACL_TOKEN


@pytest.fixture
def consul_port(consul_instance: Instance) -> Instance:
    return consul_instance
