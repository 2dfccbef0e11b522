"""Wrong clocks, old disks, a forced promotion, a failover of each database and a pause of six days, while 16 customers repeat
their orders and a logical subscriber follows PostgreSQL. With --released, the last release stores the orders instead, and is upgraded.

`e2e once-drill` runs this, with the databases in URL_PG and URL_MARIA. It obeys the printed lines that start with "> ", and
confirms each on standard input. The books are audited after each step.
"""

# mypy: disallow-untyped-defs

import argparse
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import books
import subscriber
from link import Link
from sites import FLAGS, Site, until
from starter import Member

SERVERS = {"pg": "postgres", "maria": "mariadb"}
# Time for a cluster to act on a wrong clock, or on a database that it cannot see.
HARM_SECONDS = 10
# A new leader keeps every record for 30 s, whatever its clock says.
EXPIRY_SECONDS = 30 + HARM_SECONDS
MARKER_TABLES = {"pg": "althing.branches", "maria": "althing_branches"}


def tell_database(command: str, database: str) -> None:
    print(f"> {command} {SERVERS[database]}", flush=True)
    input()


def with_clock(offset: str, command: list[str]) -> list[str]:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return ["env", f"LD_PRELOAD={library}", f"FAKETIME={offset}", "DONT_FAKE_MONOTONIC=1", *command]


def rows(prefix: str) -> set[tuple[str, str]]:
    """Some of Althing's rows, each with its database."""
    select = "SELECT xid FROM {} WHERE xid LIKE '{}%%'"
    return {(name, row) for name, table in MARKER_TABLES.items() for row in books.query(name, select.format(table, prefix))}


class Drill:
    def __init__(self, program: str, stack: ExitStack, *, has_subscriber: bool) -> None:
        self.program, self.stack, self.has_subscriber = program, stack, has_subscriber
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="althing-e2e-")))
        self.book = books.Book(self.directory / "book")
        self.faults: dict[str, set[str]] = defaultdict(set)
        # The orders that a database has lost, and that the cluster has reported.
        self.reported: set[str] = set()
        self.balancer = Link([])
        self.move_clients(self.new_site(3))
        books.create_tables()
        if has_subscriber:
            subscriber.administer("bank", "ALTER SYSTEM SET wal_level = logical")
            tell_database("crash", "pg")
            tell_database("start", "pg")
            subscriber.attach()
        self.site.run("keyspace", "create", "system")
        for name, url in books.URLS.items():
            if has_subscriber and name == "pg":
                subscriber.add_resource(self.site, name, url.render_as_string(hide_password=False))
            else:
                self.site.run("resource", "add", name, url.render_as_string(hide_password=False))
        command = [sys.executable, "-B", Path(__file__).with_name("repeating_customers.py"), self.book.path, self.balancer.port]
        self.customers = subprocess.Popen([*map(str, command)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(self.customers)
        stack.callback(self.customers.kill)

    def new_site(self, size: int) -> Site:
        site = Site(self.stack.enter_context(Member.cluster(self.program, size, flags=FLAGS)))
        site.await_serving()
        return site

    def move_clients(self, site: Site) -> None:
        self.site = site
        self.balancer.ports = [it.client_port for it in site.members]

    def tell_customers(self, command: str) -> None:
        print(command, file=self.customers.stdin, flush=True)
        replies = self.customers.stdout
        assert replies
        is_confirmed = select.select([replies], [], [], 120)[0] and replies.readline()
        assert is_confirmed, f"the customers do not {command}; the last errors: {self.book.lines('unknown')[-5:]}"

    def await_orders(self) -> None:
        """Waits until every customer has begun and committed another order."""
        earlier = self.book.attempts("begun")

        def have_all() -> bool:
            assert self.customers.poll() is None, "a customer has failed"
            return len({it.customer for it in self.book.lines("committed") if it.attempt not in earlier}) == books.CUSTOMERS

        until("every customer places an order", have_all)

    @contextmanager
    def step(self, name: str, losing: str | None = None) -> Iterator[None]:
        """`losing` is a database that may lose commits."""
        print(name)
        started = time.monotonic()
        self.tell_customers("work")
        self.await_orders()
        yield
        self.await_orders()
        self.tell_customers("repeat")
        self.tell_customers("rest")
        with suppress(AssertionError):
            until("the last commits are applied", lambda: not books.prepared(), 30)
        if losing:
            self.repair(losing)
        self.audit()
        print(f"    {len(books.placed('pg'))} orders so far; {time.monotonic() - started:.0f} s")

    def audit(self) -> None:
        found = books.audit(self.book)
        found["called damaged"] -= self.reported
        results = {(it.attempt, it.transaction) for it in self.book.lines("committed") if it.transaction != "-"}
        found["given two results"] = {attempt for attempt, count in Counter(attempt for attempt, _ in results).items() if count > 1}
        if self.has_subscriber:
            with suppress(AssertionError):
                until("the subscriber has every order", lambda: not subscriber.missing_orders(), 60)
            found["not at the subscriber"] = subscriber.missing_orders()
        for kind, cases in found.items():
            self.report(kind, cases)

    def report(self, kind: str, cases: set[str]) -> None:
        if new := cases - self.faults[kind]:
            print(f"    FAULT  {kind}: {', '.join(sorted(new))}")
            self.faults[kind] |= new

    def fork(self) -> object:
        return self.site.read("fork", "list").get("fork")

    def wrong_clock(self, offset: str) -> None:
        """After a power cut, two members return. The one with the wrong clock leads."""
        wrong, right, late = self.site.members
        usual = wrong.serve
        with self.step(f"a clock at {offset}"):
            self.site.kill()
            wrong.serve = with_clock(offset, [*usual, "--leader-priority=9"])
            wrong.start()
            right.start()
            Site([wrong, right]).await_serving()
            time.sleep(HARM_SECONDS)
            self.tell_customers("repeat")
            self.await_orders()
            late.start()
            self.site.await_serving()
            wrong.stop()
            wrong.serve = usual
            wrong.start()
            self.site.await_serving()

    def days_later(self) -> None:
        """It leaves the clocks ahead, so no step can follow."""
        usual = {it: it.serve for it in self.site.members}

        def restart_at(offset: str) -> None:
            self.site.kill()
            for member, command in usual.items():
                member.serve = with_clock(offset, command)
            self.site.start()
            self.site.await_serving()

        with self.step("retries after six days"):
            keys = rows("once-")
            restart_at("+6d")
            time.sleep(EXPIRY_SECONDS)
            earlier = len(self.book.lines("committed"))
            self.report("a key is gone after six days", {str(it) for it in keys - rows("once-")})
        # Otherwise the step would also pass on a cluster that ignores the clocks, or never removes a row.
        assert any(it.transaction == "-" for it in self.book.lines("committed")[earlier:]), "no result has expired"
        early = keys | rows("pack-")
        restart_at("+14d")
        until("the keys and markers expire", lambda: not early & (rows("once-") | rows("pack-")))

    def replace_members(self, program: str) -> None:
        """One at a time, while the customers order."""
        for member in self.site.members:
            member.stop(signal.SIGTERM)
            member.program = member.serve[0] = program
            member.start()
            self.site.await_serving()
            self.await_orders()

    def upgrade(self, program: str) -> None:
        with self.step("an upgrade and its roll-back"):
            self.replace_members(program)
            self.tell_customers("repeat")
            self.replace_members(self.program)
        # The cluster loses its records of the last orders, so only the rows that the release has left in the databases refuse them.
        self.old_disks(program)
        with self.step("the upgrade is finalized"):
            assert not rows("pack-"), "markers are packed while the last release may take over"
            self.site.run("upgrade", "finalize")
            until("markers are packed", lambda: rows("pack-"))

    def old_disks(self, program: str | None = None) -> None:
        """All machines are rebuilt from snapshots, and run `program` if it is given. The databases have all their data, and start later."""
        disks = {it.directory / it.name: self.directory / it.name for it in self.site.members}
        with self.step("old disks, with the databases late"):
            fork = self.fork()
            with self.site.frozen():
                for disk, snapshot in disks.items():
                    shutil.copytree(disk, snapshot)
            self.await_orders()
            self.site.kill()
            branches = books.prepared()
            for database in SERVERS:
                tell_database("crash", database)
            for disk, snapshot in disks.items():
                shutil.rmtree(disk)
                shutil.move(snapshot, disk)
            for member in self.site.members:
                member.program = member.serve[0] = program or member.program
            self.site.start()
            self.site.await_serving()
            self.tell_customers("repeat")
            time.sleep(HARM_SECONDS)
            for database in SERVERS:
                tell_database("start", database)
            until("the cluster notices its old disks", lambda: self.fork() != fork)
            self.site.resume_work(self.book, branches)

    def forced_promotion(self) -> None:
        mirror = self.new_site(1)
        mirror.run("mirror", "start", "--from", self.site.endpoints)
        with self.step("a forced promotion of a mirror that is behind"):
            with mirror.frozen():
                self.await_orders()
                self.site.kill()
            branches = books.prepared()
            mirror.await_serving()
            mirror.run("mirror", "promote", "--force")
            self.move_clients(mirror)
            # The customers repeat their requests before the operator decides, as well as afterwards.
            self.tell_customers("repeat")
            time.sleep(HARM_SECONDS / 2)
            mirror.resume_work(self.book, branches)

    def failover(self, database: str) -> None:
        with self.step(f"a failover of {database} to a replica that is behind", losing=database):
            tell_database("copy", database)
            self.await_orders()
            tell_database("fail-over", database)
            self.tell_customers("repeat")

    def repair(self, database: str) -> None:
        """Makes up for each loss that the cluster reports, as an operator would. The audit finds the others."""
        [other] = SERVERS.keys() - {database}
        lost = set(books.placed(other)) - set(books.placed(database))
        assert lost, "the failover has lost no order"
        ids = {it.attempt: it.transaction for it in self.book.lines("begun")}

        def are_reported() -> bool:
            self.reported |= {it for it in lost - self.reported if self.site.call(f"transactions/{ids[it]}")["heuristic"]}
            return lost <= self.reported

        with suppress(AssertionError):
            until("every loss is reported", are_reported, 60)
        print(f"    {len(lost)} orders are lost, and {len(lost & self.reported)} of them reported")
        for attempt in lost & self.reported:
            [amount] = books.query(other, f"SELECT amount FROM orders WHERE attempt = '{attempt}' LIMIT 1")
            books.query(database, f"INSERT INTO orders VALUES ('{attempt}', {amount})")
            books.query(database, f"UPDATE accounts SET balance = balance + {books.SIGNS[database] * amount} WHERE id = 0")
            self.site.call(f"transactions/{ids[attempt]}/resolve", {"action": "forget"})

        def still_damaged() -> set[str]:
            return {it["id"] for it in self.site.call("transactions?open")["transactions"] if it["heuristic"]}

        with suppress(AssertionError):
            until("the repaired transactions have ended", lambda: not still_damaged(), 10)
        self.report("damaged without a loss", still_damaged())


def main() -> None:
    steps: dict[str, Callable[[Drill], None]] = {
        "ahead": lambda drill: drill.wrong_clock("+2h"),
        "behind": lambda drill: drill.wrong_clock("-2h"),
        "old-disks": Drill.old_disks,
        "pg": lambda drill: drill.failover("pg"),
        "promotion": Drill.forced_promotion,
        "maria": lambda drill: drill.failover("maria"),
        "days-later": Drill.days_later,
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the server's binary")
    parser.add_argument("only", nargs="*", help=f"some of the steps: {', '.join(steps)}")
    parser.add_argument("--released", help="the last release's binary, from which to upgrade; it replaces the other steps")
    options = parser.parse_args()
    if unknown := set(options.only) - steps.keys():
        parser.error(f"there is no step {min(unknown)}")
    if options.released:
        steps = {"upgrade": lambda drill: drill.upgrade(options.althing)}
    with ExitStack() as stack:
        # The last release stops a subscriber.
        drill = Drill(options.released or options.althing, stack, has_subscriber=not options.released)
        for name, step in steps.items():
            if name in (options.only or steps):
                step(drill)
        answers = drill.book.lines("committed")
        without_result = sum(it.transaction == "-" for it in answers)
        print(f"{len(books.placed('pg'))} orders; {len(answers)} requests were answered with a commit, {without_result} without its result")
    if any(drill.faults.values()):
        sys.exit("the audit has found faults")
    print("no order exists twice, the money adds up once the reported losses are repaired, and nothing is prepared")


if __name__ == "__main__":
    main()
