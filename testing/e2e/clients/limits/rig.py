"""Three members, the faults that a full service must survive, and data that can be checked without a copy of it."""

# mypy: disallow-untyped-defs

import http.client
import json
import random
import re
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, TypeVar

import starter

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
QUOTA_BYTES = 2 * GIB
# Only a hang takes this long.
WAIT_SECONDS = 300
# Less than any time-out of a member, so that a request which merely timed out does not pass for refused.
REFUSAL_SECONDS = 5
POOL = random.Random(0).randbytes(64 * MIB)
BEGAN = time.monotonic()

Item = TypeVar("Item")
Result = TypeVar("Result")


class HttpError(Exception):
    """Its text is the status and the body."""


class Unavailable(HttpError):
    """502, 503 or 504."""


OUTAGES = (OSError, Unavailable)


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}")


def value(number: int, size: int) -> bytes:
    """Incompressible, and different for each number."""
    start = number * 1_000_003 % (len(POOL) - size)
    return POOL[start : start + size]


def call(port: int, method: str, path: str, body: object = b"", headers: dict[str, str] | None = None) -> bytes:
    with closing(http.client.HTTPConnection("127.0.0.1", port, WAIT_SECONDS)) as link:
        link.request(method, path, body if isinstance(body, bytes) else json.dumps(body).encode(), headers or {})
        response = link.getresponse()
        answer = response.read()
    if response.status >= 300:
        raise (Unavailable if 502 <= response.status <= 504 else HttpError)(f"{response.status} {answer.decode()}")
    return answer


def insist(attempt: Callable[[], Result], despite: tuple[type[Exception], ...] = OUTAGES) -> Result:
    """Repeats a request through an outage."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            return attempt()
        except despite:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def each(work: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor(32) as pool:
        return list(pool.map(work, items))


@contextmanager
def refused(what: str, pattern: str) -> Iterator[None]:
    """The block must fail at once, with an error whose class and text match."""
    began = time.monotonic()
    try:
        yield
    except Exception as error:
        found = re.search(f"(?:{pattern}).*", f"{type(error).__name__}: {error}")
        if not found:
            raise
        assert time.monotonic() < began + REFUSAL_SECONDS, f"{what} was refused only after {time.monotonic() - began:.0f} s"
        say(f"refused {what}: {found[0][:140]}")
    else:
        raise AssertionError(f"{what} was accepted")


class Member(starter.Member):
    def ask(self, method: str, path: str, body: object = b"") -> Any:
        return json.loads(call(self.client_port, method, path, body) or "null")

    def insist(self, method: str, path: str, body: object = b"") -> Any:
        return insist(lambda: self.ask(method, path, body))

    def metric(self, name: str) -> float:
        metrics = call(self.client_port, "GET", "/metrics").decode()
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)", metrics, re.MULTILINE)))

    def check_ready(self) -> None:
        self.assert_runs()
        call(self.client_port, "GET", "/readyz")

    def peak_bytes(self) -> int:
        self.assert_runs()
        return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[0]) * KIB


class Cluster:
    def __init__(self, members: list[Member], keyspace: str) -> None:
        self.members, self.keyspace = members, keyspace
        self.urls = ",".join(it.url for it in members)
        self.peak_bytes = 0

    def ports(self, name: str | None = None) -> list[int]:
        return [it.ports[name] if name else it.client_port for it in self.members]

    def administer(self, command: str) -> None:
        subprocess.check_output([self.members[0].program, "--endpoints", self.urls, *command.split()])

    def leader(self) -> Member:
        """Waits until the running members are ready, and one leads the service's keyspace."""
        running = [it for it in self.members if it.process.returncode is None]
        for member in running:
            insist(member.check_ready)
        leads = f'althing_group_is_leader{{keyspace="{self.keyspace}",shard="0"}}'
        return insist(lambda: next(it for it in running if it.metric(leads)), (StopIteration,))

    def kill(self, *members: Member) -> None:
        for member in members:
            self.peak_bytes = max(self.peak_bytes, member.peak_bytes())
            member.stop()

    def survives(self, audit: Callable[[Member], None]) -> None:
        """Audits at the next leader after the leader's death, and at the old leader after a crash and restart of all."""
        first = self.leader()
        self.kill(first)
        audit(self.leader())
        say("the audit holds after the leader's death")
        self.kill(*(it for it in self.members if it is not first))
        for member in self.members:
            member.start()
        self.leader()
        audit(first)
        say("the audit holds after a crash of all members")


@contextmanager
def new_cluster(program: str, keyspace: str, listen: Sequence[str], flags: Sequence[str]) -> Iterator[Cluster]:
    """No member may end by itself, or pass its memory limit."""
    # A crowd on the same machine must get its turn before the members that it overloads.
    with Member.cluster(program, 3, listen, flags, launcher=lambda _: ["nice"]) as members:
        cluster = Cluster(members, keyspace)
        limit = int(cluster.leader().metric("althing_memory_limit_bytes"))
        yield cluster
        cluster.kill(*members)
        say(f"a member took at most {cluster.peak_bytes // MIB} of its {limit // MIB} MiB")
        assert cluster.peak_bytes < limit
