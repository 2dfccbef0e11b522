"""What one scenario works with: drivers of one library, proxies, and a name of its own in every store."""

import json
import os
import subprocess
import uuid
from contextlib import ExitStack, closing
from functools import cached_property
from typing import Any
from urllib.request import urlopen

from libraries import Bug, driver_command
from lossy_proxy import Proxy
from programs import Driver, Step, step
from starter import Member, wait_until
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


def administer(member: Member, *arguments: str) -> str:
    return subprocess.check_output([member.program, *arguments], env={"ALTHING_ENDPOINTS": member.url}, text=True)
