# mypy: disallow-untyped-defs
"""The five systems and Althing on the loopback interface, each with the little of a client that the checks need."""

import base64
import http.client
import json
import os
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import jute
import resp
import starter
from starter import free_port

Acl = tuple[int, str, str]
OPEN: Acl = (31, "world", "anyone")


def program(name: str) -> str:
    """The driver names each program in a variable, such as ETCD or REDIS_SERVER."""
    return os.environ[name.upper().replace("-", "_")]


def wait_until(condition: Callable[[], object], seconds: float = 90) -> None:
    starter.wait_until(condition, seconds, despite=(OSError, http.client.HTTPException, AssertionError))


@contextmanager
def running(command: Sequence[str], files: dict[str, str] | None = None) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name, open(f"{name}/log", "w") as log:
        for file, text in (files or {}).items():
            Path(name, file).write_text(text)
        with subprocess.Popen(command, cwd=name, stdout=log, stderr=log) as process:
            try:
                yield Path(name)
            finally:
                process.kill()


class Http:
    def __init__(self, port: int) -> None:
        self.port = port
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)

    def send(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        try:
            self.connection.request(method, path, body if body is None or isinstance(body, bytes) else json.dumps(body))
            response = self.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            raise

    def call(self, method: str, path: str, body: Any = None) -> Any:
        status, answer = self.send(method, path, body)
        assert status in (200, 201), f"{path:.100}: {status} {answer[:200]!r}"
        return json.loads(answer or "null")


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Etcd(Http):
    """The JSON gateway of etcd, or of Althing."""

    @property
    def source(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def put(self, key: str, value: str | bytes, lease: int = 0) -> int:
        body = {"key": encode(key), "value": encode(value), "lease": lease}
        return int(self.call("POST", "/v3/kv/put", body)["header"]["revision"])

    def put_all(self, pairs: Sequence[tuple[str, bytes]]) -> None:
        for start in range(0, len(pairs), 100):
            puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in pairs[start : start + 100]]
            self.call("POST", "/v3/kv/txn", {"success": puts})

    def delete(self, key: str) -> int:
        return int(self.call("POST", "/v3/kv/deleterange", {"key": encode(key)})["header"]["revision"])

    def revision(self) -> int:
        return int(self.call("POST", "/v3/kv/range", {"key": encode("\0")})["header"]["revision"])


class Consul(Http):
    """Consul's API, or Althing's."""

    @property
    def source(self) -> str:
        return f"consul://127.0.0.1:{self.port}"

    def put_all(self, pairs: Sequence[tuple[str, bytes]]) -> None:
        for start in range(0, len(pairs), 64):
            sets = [{"KV": {"Verb": "set", "Key": key, "Value": encode(value)}} for key, value in pairs[start : start + 64]]
            self.call("PUT", "/v1/txn", sets)


class Lines:
    def __init__(self, port: int) -> None:
        self.port = port
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.input = self.socket.makefile("rb")


class Redis(resp.Stream):
    def __init__(self, port: int) -> None:
        super().__init__(socket.create_connection(("127.0.0.1", port), timeout=60))
        self.port = port

    @property
    def source(self) -> str:
        return f"redis://127.0.0.1:{self.port}"

    def call(self, *words: object) -> Any:
        return self.pipeline([words])[0]

    def pipeline(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        return [reply for start in range(0, len(commands), 500) for reply in self.exchange(commands[start : start + 500])]

    def info(self, name: str) -> str:
        return str(self.call("info", "everything").split(f"\n{name}:")[1].split()[0])


class Memcached(Lines):
    @property
    def source(self) -> str:
        return f"memcached://127.0.0.1:{self.port}"

    def call(self, line: str) -> str:
        self.socket.sendall(f"{line}\r\n".encode())
        return self.input.readline().decode().strip()

    def put_all(self, pairs: Sequence[tuple[str, bytes]]) -> None:
        for start in range(0, len(pairs), 500):
            batch = pairs[start : start + 500]
            self.socket.sendall(b"".join(b"set %s 0 0 %d\r\n%s\r\n" % (key.encode(), len(value), value) for key, value in batch))
            assert all(self.input.readline() == b"STORED\r\n" for _ in batch)


class Zookeeper(jute.Connection):
    def __init__(self, port: int, directory: Path | None = None) -> None:
        super().__init__(f"127.0.0.1:{port}")
        assert self.timeout_ms, "the server gave no session"
        self.port = port
        self.directory = directory
        self.source = f"zookeeper://127.0.0.1:{port}"

    def create(self, pairs: Sequence[tuple[str, bytes]], acl: Sequence[Acl] = (OPEN,)) -> list[int]:
        """Returns the error codes."""
        errors = []
        for start in range(0, len(pairs), 200):
            batch = pairs[start : start + 200]
            self.send(*((jute.CREATE, jute.create(path, data, entries=acl)) for path, data in batch))
            for _ in batch:
                reply = self.receive()
                assert reply, "the server closed the connection"
                errors.append(reply.error)
        return errors

    def put_all(self, pairs: Sequence[tuple[str, bytes]], acl: Sequence[Acl] = (OPEN,)) -> None:
        assert not any(self.create(pairs, acl))

    def set(self, path: str, data: bytes) -> None:
        assert self.call(jute.SET_DATA, jute.buffer(path) + jute.buffer(data) + jute.int32(-1)).error == 0


@contextmanager
def etcd(*flags: str) -> Iterator[Etcd]:
    client, peer = Etcd(free_port()), f"http://127.0.0.1:{free_port()}"
    urls = [f"--{it}-client-urls={client.source}" for it in ("listen", "advertise")]
    urls += [f"--{it}-peer-urls={peer}" for it in ("listen", "initial-advertise")]
    with running([program("etcd"), *urls, f"--initial-cluster=default={peer}", *flags]):
        wait_until(client.revision)
        yield client


@contextmanager
def redis(*flags: str, name: str = "redis-server") -> Iterator[Redis]:
    port = free_port()
    with running([program(name), "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--repl-diskless-sync-delay", "0", *flags]):
        wait_until(lambda: Redis(port))
        yield Redis(port)


@contextmanager
def memcached(*flags: str) -> Iterator[Memcached]:
    port = free_port()
    with running([program("memcached"), "-u", "root", "-l", "127.0.0.1", "-p", str(port), "-m", "256", *flags]):
        wait_until(lambda: Memcached(port))
        yield Memcached(port)


@contextmanager
def zookeeper(*properties: str) -> Iterator[Zookeeper]:
    port = free_port()
    settings = f"tickTime=2000\ndataDir=./data\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\nforceSync=no\n"
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx600m", "-cp", os.environ["ZOOKEEPER_CLASS_PATH"]]
    main = ["org.apache.zookeeper.server.ZooKeeperServerMain", "./zoo.cfg"]
    with running([*java, *(f"-D{it}" for it in properties), *main], {"zoo.cfg": settings}) as directory:
        # While it starts, ZooKeeper may leave a connection unanswered.
        wait_until(lambda: "Mode:" in jute.word(f"127.0.0.1:{port}", "srvr", seconds=5))
        yield Zookeeper(port, directory / "data")


@contextmanager
def consul(*settings: str) -> Iterator[Consul]:
    client = Consul(free_port())
    command = [program("consul"), "agent", "-dev", "-bind=127.0.0.1", "-node=app1", "-log-level=warn", f"-http-port={client.port}"]
    command += [f"-{it}-port={free_port()}" for it in ("server", "serf-lan", "serf-wan")] + ["-dns-port=-1", "-grpc-port=-1"]
    with running(command + [f"-hcl={it}" for it in ("disable_update_check=true", *settings)]):
        wait_until(lambda: client.call("GET", "/v1/status/leader"))
        yield client


def althing(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program("althing"), *words], capture_output=True, text=True, check=False, timeout=300)


class Member:
    """A cluster of one."""

    def __init__(self, server: starter.Member) -> None:
        self.process, self.ports, port = server.process, server.ports, server.client_port
        self.etcd, self.consul = Etcd(port), Consul(port)
        self.endpoints, self.login = f"--endpoints=127.0.0.1:{port}", list[str]()

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        return althing(*words, self.endpoints, *self.login)

    def enable_authentication(self) -> None:
        for line in ("user add root:admin", "user grant-role root root", "auth enable"):
            self.must(*line.split())
        self.login = ["--user=root:admin"]

    def must(self, *words: str) -> subprocess.CompletedProcess[str]:
        done = self.run(*words)
        assert done.returncode == 0, done
        return done


@contextmanager
def member(*keyspaces: str) -> Iterator[Member]:
    """Has a port for each of these keyspaces."""
    with starter.Member.cluster(program("althing-server"), listen=keyspaces) as (server,):
        started = Member(server)
        wait_until(lambda: started.etcd.send("GET", "/readyz")[0] == 200)

        def are_ready() -> bool:
            listed = started.etcd.call("GET", "/althing/v1/keyspaces")["keyspaces"]
            return set(keyspaces) <= {it["name"] for it in listed if it["state"] == "ready"}

        wait_until(are_ready)
        yield started
