"""What the databases hold, what the customers were told, and the audit of both."""

import os
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

from sqlalchemy import create_engine, make_url

CUSTOMERS = 16
# A customer uses its accounts in turn, so that a branch in doubt does not block its next order.
ACCOUNTS_EACH = 50
# An order moves its amount from an account in one database to the same account in the other.
SIGNS = {"maria": 1, "pg": -1}
URLS = {name: make_url(os.environ[f"URL_{name.upper()}"]) for name in SIGNS}
ENGINES = {
    name: create_engine(URLS[name].set(drivername=driver), pool_size=CUSTOMERS, pool_pre_ping=True)
    for name, driver in [("maria", "mysql+pymysql"), ("pg", "postgresql+psycopg")]
}


class Line(NamedTuple):
    # CUSTOMER-ORDER-TRY
    attempt: str
    transaction: str
    # "begun", "committed", "aborted", "unknown" or "damaged"
    told: str

    @property
    def customer(self) -> int:
        return int(self.attempt.partition("-")[0])


class Book:
    """A file to which all customers append."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()

    def add(self, line: Line) -> None:
        with self.path.open("a") as file:
            file.write(" ".join(line) + "\n")

    def lines(self, told: str) -> list[Line]:
        lines = (Line(*text.split()) for text in self.path.read_text().split("\n")[:-1])
        return [line for line in lines if line.told == told]

    def attempts(self, told: str) -> set[str]:
        return {line.attempt for line in self.lines(told)}


def query(database: str, sql: str) -> list[Any]:
    """Returns the last column."""
    with ENGINES[database].begin() as connection:
        result = connection.exec_driver_sql(sql)
        return [row[-1] for row in result] if result.returns_rows else []


def create_tables() -> None:
    for database in SIGNS:
        # It has no unique key, which would hide a second run.
        query(database, "CREATE TABLE orders (attempt VARCHAR(32), amount INT)")
        query(database, "CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)")
        query(database, "INSERT INTO accounts VALUES " + ",".join(f"({it}, 0)" for it in range(CUSTOMERS * ACCOUNTS_EACH)))


def placed(database: str) -> list[str]:
    return query(database, "SELECT attempt FROM orders")


def prepared() -> set[str]:
    return {*query("pg", "SELECT gid FROM pg_prepared_xacts"), *map(repr, query("maria", "XA RECOVER"))}


def audit(book: Book) -> dict[str, set[str]]:
    """Returns the cases of each kind of fault. The customers must be at rest."""
    first, second = map(placed, SIGNS)
    counts = [Counter(attempt.rpartition("-")[0] for attempt in rows) for rows in (first, second)]
    balance = sum(query(database, "SELECT sum(balance) FROM accounts")[0] for database in SIGNS)
    return {
        "the money is off by": {str(balance)} - {"0"},
        "placed twice": {order for count in counts for order in count if count[order] > 1},
        "in one database only": set(first) ^ set(second),
        "called aborted, but placed": book.attempts("aborted") & {*first, *second},
        "called committed, but missing": book.attempts("committed") - (set(first) & set(second)),
        "called damaged": book.attempts("damaged"),
        "still prepared": prepared(),
    }
