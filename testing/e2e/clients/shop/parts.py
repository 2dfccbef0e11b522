# mypy: disallow-untyped-defs
"""The processes of a run, and the faults that they can suffer."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from email.message import Message
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from starter import Member, wait_until


@dataclass
class Response:
    status: int
    headers: Message
    text: str


def exchange(connection: HTTPConnection, method: str, path: str, body: str | None, headers: dict[str, str]) -> Response:
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    return Response(response.status, response.headers, response.read().decode())


def request(port: int, method: str, path: str, body: str | None = None, **headers: str) -> Response:
    with closing(HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        return exchange(connection, method, path, body, headers)


@contextmanager
def frozen(*pids: int) -> Iterator[None]:
    def send(number: signal.Signals) -> None:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


class Cluster:
    def __init__(self, members: Sequence[Member]) -> None:
        self.members = members
        self.healthy = members
        self.environment = {"ALTHING_ENDPOINTS": ",".join(it.url for it in members)}
        self.wait_until_ready()

    def request(self, port: int, method: str, path: str, body: str | None = None, **headers: str) -> Response:
        return request(port, method, path, body, **headers)

    def wait_until_ready(self) -> None:
        paths = ["/readyz", "/althing/v1/gateway/ready", "/althing/v1/transactions"]
        wait_until(
            lambda: all(self.request(it.client_port, "GET", path).status == 200 for it in self.members for path in paths),
            what="every member is ready",
            despite=(OSError,),
        )

    def api(self, path: str, body: object = None) -> Any:
        """Repeats the request while the cluster is unavailable."""
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
        responses: list[Response] = []

        def is_answered() -> bool:
            responses.append(self.request(self.healthy[0].client_port, method, path, text))
            return responses[-1].status < 500

        wait_until(is_answered, what=f"{path} is answered", despite=(OSError,))
        assert responses[-1].status == 200, (path, responses[-1])
        return json.loads(responses[-1].text)

    def keys(self, keyspace: str, prefix: str = "") -> dict[str, str]:
        command = [self.members[0].program, "get", "--keyspace", keyspace, "--prefix", prefix]
        _heading, *rows = subprocess.check_output(command, env=self.environment, text=True).splitlines()
        return {key.removeprefix(prefix): value for key, value, *_ in map(str.split, rows)}

    def find(self, name: str) -> Member:
        """Takes a member's name, or "coordinator"."""
        while name == "coordinator":
            if leader := self.api("/althing/v1/keyspaces/system")["groups"][0]["leader"]:
                name = leader["name"]
            else:
                self.wait_until_ready()
        return next(it for it in self.members if it.name == name)

    @contextmanager
    def fault(self, kind: str, name: str) -> Iterator[None]:
        member = self.find(name)
        self.healthy = [it for it in self.members if it is not member]
        if kind == "freeze":
            with frozen(member.process.pid):
                yield
        else:
            member.stop()
            yield
            member.start()
        self.wait_until_ready()
        self.healthy = self.members


@dataclass
class Program:
    """An example program that has been started."""

    process: subprocess.Popen[bytes]
    log: Path

    def printed(self, pattern: str) -> str:
        """Waits for output that matches, and returns the last match."""
        wait_until(lambda: self.process.poll() is not None or re.search(pattern, self.log.read_text()), what=f"it prints {pattern}")
        matches: list[str] = re.findall(pattern, self.log.read_text())
        assert matches, f"it ended without printing {pattern}"
        return matches[-1]

    def output(self) -> str:
        assert self.process.wait(120) == 0, self.process
        return self.log.read_text()


@contextmanager
def started(cluster: Cluster, program: Path, arguments: Sequence[str] = ()) -> Iterator[Program]:
    log = cluster.members[0].directory / f"{program.name}.log"
    with log.open("w") as file:
        process = subprocess.Popen([program, *arguments], env=cluster.environment, stdout=file, stderr=file)
    try:
        yield Program(process, log)
    except Exception:
        print(f"the end of the output of {program.name}:", *log.read_text().splitlines()[-30:], sep="\n")
        raise
    finally:
        process.kill()
        process.wait()


@dataclass
class Instances:
    supervisor: Program

    def pid(self, name: str) -> int:
        return int(self.supervisor.printed(rf"{name} serves .* pid (\d+)\n"))

    @contextmanager
    def fault(self, kind: str, name: str) -> Iterator[None]:
        pid = self.pid(name)
        if kind == "freeze":
            with frozen(pid):
                yield
            return
        # The instance stays dead for as long as the fault lasts.
        with frozen(self.supervisor.process.pid):
            os.kill(pid, signal.SIGKILL)
            yield
        wait_until(lambda: self.pid(name) != pid, what=f"{name} has restarted")


class Databases:
    """The servers of a process of `e2e databases`."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin and process.stdout
        self.commands = process.stdin
        self.reports = (json.loads(line) for line in process.stdout if line.startswith("{"))
        self.servers = next(self.reports)

    def flags(self) -> list[str]:
        return ["--postgres", self.servers["postgres"]["url"], "--mysql", self.servers["mariadb"]["url"]]

    def rows(self, name: str, sql: str) -> list[list[str]]:
        url = self.servers[name]["url"]
        if name == "postgres":
            command = ["psql", "--no-psqlrc", "-qAt", "-F\t", url, "-c", sql]
        else:
            address = urlsplit(url)
            command = ["mariadb", "--no-defaults", "-uroot", "-h127.0.0.1", f"-P{address.port}", address.path[1:], "-Ne", sql]
        return [line.split("\t") for line in subprocess.check_output(command, text=True).splitlines()]

    def send(self, command: str) -> None:
        print(command, file=self.commands, flush=True)
        self.servers = next(self.reports)

    @contextmanager
    def fault(self, kind: str, name: str) -> Iterator[None]:
        if kind == "freeze":
            pid = self.servers[name]["pid"]
            with frozen(pid), frozen(*children(pid)):
                yield
        else:
            self.send(f"crash {name}")
            yield
            self.send(f"start {name}")


def children(parent: int) -> Iterator[int]:
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(OSError):
            if f"\nPPid:\t{parent}\n" in status.read_text():
                yield int(status.parent.name)
