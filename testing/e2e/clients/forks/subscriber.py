"""A logical subscriber of all PostgreSQL's tables, such as a reporting copy. It is another database of the same server."""

import re

import books
from sites import Site
from sqlalchemy import NullPool, create_engine


def administer(database: str, sql: str) -> list[str]:
    """Returns the last column."""
    url = books.ENGINES["pg"].url.set(username="postgres", password="", database=database)
    with create_engine(url, isolation_level="AUTOCOMMIT", poolclass=NullPool).connect() as connection:
        result = connection.exec_driver_sql(sql)
        return [row[-1] for row in result] if result.returns_rows else []


def attach() -> None:
    """The server must run with `wal_level = logical`."""
    administer("bank", "CREATE DATABASE reports")
    administer("reports", "CREATE TABLE orders (attempt VARCHAR(32), amount INT)")
    administer("reports", "CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)")
    administer("bank", "CREATE PUBLICATION everything FOR ALL TABLES")
    # A subscription that created its slot on its own server would wait for itself.
    administer("bank", "SELECT pg_create_logical_replication_slot('reports', 'pgoutput')")
    source = f"host=127.0.0.1 port={books.URLS['pg'].port} user=postgres dbname=bank"
    administer("reports", f"CREATE SUBSCRIPTION reports CONNECTION '{source}' PUBLICATION everything WITH (create_slot = false)")


def add_resource(site: Site, name: str, url: str) -> None:
    """Does what the refusal of `resource add` says."""
    refused = site.attempt("resource", "add", name, url)
    advice = re.search(r"publication everything .* run (.*) at each subscriber", refused.stderr)
    assert refused.returncode and advice, refused.stdout + refused.stderr
    assert not administer("bank", "SELECT nspname FROM pg_namespace WHERE nspname = 'althing'"), "the refusal has left a schema"
    administer("reports", advice[1])
    site.run("resource", "add", name, url, "--subscribers-ready")


def missing_orders() -> set[str]:
    return set(books.placed("pg")) - set(administer("reports", "SELECT attempt FROM orders"))
