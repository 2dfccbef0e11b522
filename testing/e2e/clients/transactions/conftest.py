import os
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support import MARIA, PG, Database, Subscriber, cli, until


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--deadlines", action="store_true", help="also collect the tests that wait for time-outs")
    parser.addoption("--conformance", action="store_true", help="also collect the scenarios for the Rust, Python and Go libraries")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    option = {"test_deadlines.py": "deadlines", "conformance": "conformance"}.get(collection_path.name)
    return True if option and not config.getoption(option) else None


@pytest.fixture(params=[PG, MARIA], ids=repr)
def db(request: pytest.FixtureRequest) -> Database:
    return request.param


@pytest.fixture
def subscriber() -> Iterator[Subscriber]:
    subscriber = Subscriber()
    with subscriber.server:
        yield subscriber
        subscriber.server.shutdown()


@pytest.fixture(autouse=True)
def nothing_stays_prepared() -> Iterator[None]:
    yield
    until(lambda: not PG.prepared() and not MARIA.prepared())


@pytest.fixture
def add_other() -> Iterator[Callable[..., str]]:
    """Registers the resource `other`, and returns what the command said."""
    yield lambda *arguments: cli("resource", "add", "other", *arguments, "--replace")
    cli("resource", "remove", "other", "--force")


@pytest.fixture
def pgbouncer() -> Iterator[int]:
    url = PG.engine.url
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        os.chmod(directory, 0o755)
        Path(directory, "users").write_text(f'"app" "{url.password}"\n')
        Path(directory, "ini").write_text(
            f"[databases]\nbank = host=127.0.0.1 port={url.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
            "unix_socket_dir =\nauth_type = md5\nauth_file = users\npool_mode = transaction\ndefault_pool_size = 3\n"
        )
        with subprocess.Popen(["/usr/sbin/pgbouncer", "-q", "ini"], cwd=directory, user=os.geteuid() or "nobody") as process:
            yield port
            process.kill()
