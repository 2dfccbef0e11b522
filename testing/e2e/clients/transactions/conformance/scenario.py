"""What one scenario works with: drivers of one library, proxies, and a name of its own in every store."""

import json
import os
import subprocess
import uuid
from contextlib import ExitStack, closing
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from libraries import Bug, driver_command
from lossy_proxy import Proxy
from programs import Driver, Step, step
from starter import Member, free_port, wait_until
from support import ENDPOINT, MARIA, PG, Database, Subscriber, api

CLEANUP_SECONDS = 30


class Scenario(ExitStack):
    def __init__(self, library: str, bug: Bug | None = None) -> None:
        super().__init__()
        self.name = uuid.uuid4().hex
        self._command = driver_command(library, bug)
        self._tables: dict[Database, str] = {}

    def driver(self, *endpoints: str, **environment: str) -> Driver:
        environment["ALTHING_ENDPOINTS"] = ",".join(endpoints or [ENDPOINT])
        return self.enter_context(closing(Driver(self._command, environment)))

    @cached_property
    def proxy(self) -> Proxy:
        return self.enter_context(closing(Proxy(ENDPOINT)))

    @cached_property
    def subscriber(self) -> Subscriber:
        subscriber = Subscriber()
        self.callback(self.enter_context(subscriber.server).shutdown)
        return subscriber

    def secure_member(self, directory: Path, cert: str, key: str, *flags: str) -> tuple[Member, str]:
        """Starts a cluster of one with the login `root:secret`. Also returns its second client address, which has TLS."""
        secure = f"127.0.0.1:{free_port()}"
        member = Member(os.environ["ALTHING"], directory, "n1", [])
        member.serve = [f"{it},https://{secure}" if it.startswith("--listen-client") else it for it in member.serve]
        member.serve += [f"--initial-cluster=n1={member.peer_url}", f"--cert-file={cert}", f"--key-file={key}", *flags]
        member.start()
        self.callback(member.stop)
        wait_until(lambda: leads(member), despite=(OSError,))
        for command in ["keyspace create system", "user add root:secret", "user grant-role root root", "auth enable"]:
            administer(member, *command.split())
        return member, secure

    def key(self, number: int) -> str:
        return f"{self.name}-{number}"

    def insert(self, db: Database, number: int) -> Step:
        if db not in self._tables:
            self._tables[db] = db.table("n int PRIMARY KEY")
        return step("sql", db.name, f"INSERT INTO {self._tables[db]} VALUES ({number})")

    def order(self, number: int, databases: tuple[Database, ...] = (PG, MARIA)) -> list[Step]:
        """A row in each database, a key and a message."""
        rows = [self.insert(db, number) for db in databases]
        return [*rows, step("put", self.key(number), str(number)), step("publish", self.subscriber.topic, str(number))]

    def assert_orders(self, *numbers: int) -> None:
        """Every store must have exactly these orders."""
        messages = [int(text) for _, text in dict.fromkeys(self.subscriber.received())]
        assert messages == [*numbers], "wrong messages"
        values = subprocess.check_output([os.environ["ALTHING"], "get", "--prefix", f"{self.name}-", "--print-value-only"])
        assert [*map(int, values.split())] == [*numbers], "wrong keys"
        for db, table in self._tables.items():
            assert [n for (n,) in db.query(f"SELECT n FROM {table} ORDER BY n")] == [*numbers], f"wrong rows in {db}"

    def queue(self, url: str = f"http://{ENDPOINT}") -> list[Any]:
        """The holders and waiters of the scenario's lock."""
        with urlopen(f"{url}/althing/v1/locks?name={self.name}") as response:
            return [entry for it in json.load(response)["locks"] for entry in it["holders"] + it["waiters"]]

    def await_queue(self, length: int, url: str = f"http://{ENDPOINT}") -> None:
        wait_until(lambda: len(self.queue(url)) == length, CLEANUP_SECONDS, what=f"the lock's queue has {length} entries")


def final_state(driver: Driver) -> str:
    """Waits until the driver's last transaction has ended in every participant."""
    path = f"transactions/{driver.seen['began']}"
    wait_until(lambda: api(path)["finished"], CLEANUP_SECONDS, what="the transaction has finished")
    return str(api(path)["state"])


def leads(member: Member) -> bool:
    with urlopen(f"{member.url}/v3/maintenance/status", b"{}") as response:
        status = json.load(response)
    return bool(status.get("leader") == status["header"]["member_id"])


def issue(directory: Path, name: str, *extra: str) -> tuple[str, str]:
    """Returns the paths of a new certificate and its key."""
    cert, key = str(directory / f"{name}.pem"), str(directory / f"{name}.key")
    request = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    subprocess.run([*request, "-subj", f"/CN={name}", "-out", cert, "-keyout", key, *extra], check=True)
    return cert, key


def administer(member: Member, *arguments: str) -> str:
    return subprocess.check_output([member.program, *arguments], env={"ALTHING_ENDPOINTS": member.url}, text=True)
