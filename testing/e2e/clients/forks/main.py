"""Three forced promotions, a restore and three starts from copied disks, each by its runbook, while 16 customers order.

`e2e fork-drill` runs this, with the databases in URL_PG and URL_MARIA. The books are audited after each step.
"""

# mypy: disallow-untyped-defs

import argparse
import itertools
import os
import select
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import books
from link import Link
from sites import FLAGS, Site, until
from starter import Member

# How far a customer's order has come when the cluster is lost. Each fate has a load balancer of its own.
FATES = ["any", "committed", "half committed", "prepared"]
STYLES = ["enlisting", "submitting"]
CUSTOMERS_PER_FATE = books.CUSTOMERS // len(FATES)

COMMIT_REQUESTS = (b"/commit", b"POST /althing/v1/transactions ")
COMMIT_ANSWER = b'"committed"'
# The library connects anew for each retry, so this paces the retries.
CONNECT_SECONDS = 0.7
# Time for a copy to scan the databases, and to do harm.
TWIN_SECONDS = 15


class Drill:
    def __init__(self, program: str, stack: ExitStack) -> None:
        self.program, self.stack = program, stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="althing-e2e-")))
        self.book = books.Book(self.directory / "book")
        self.faults: dict[str, set[str]] = {}
        self.customers: list[subprocess.Popen[str]] = []
        self.balancers = {fate: Link([], CONNECT_SECONDS) for fate in FATES}
        self.to_database = {name: Link([url.port]) for name, url in books.URLS.items() if url.port}
        self.move_clients(self.new_site(3))
        books.create_tables()
        self.primary.run("keyspace", "create", "system")
        for name, url in books.URLS.items():
            # The relay reads the statements.
            relayed = url.set(port=self.to_database[name].port, query={"sslmode": "disable"})
            self.primary.run("resource", "add", name, relayed.render_as_string(hide_password=False))

    def new_site(self, size: int, *flags: str) -> Site:
        site = Site(self.stack.enter_context(Member.cluster(self.program, size, flags=[*FLAGS, *flags])))
        site.await_serving()
        return site

    def move_clients(self, site: Site) -> None:
        self.primary = site
        for balancer in self.balancers.values():
            balancer.ports = [it.client_port for it in site.members]

    def start_customers(self, libraries: list[Path]) -> None:
        """Each of the two libraries gets a customer of every style and fate."""
        numbers = itertools.count()
        for library in libraries:
            customers = [f"{next(numbers)}:{style}:{self.balancers[fate].port}" for style in STYLES for fate in FATES]
            command = [sys.executable, "-B", str(Path(__file__).with_name("customers.py")), str(self.book.path), *customers]
            environment = os.environ | {"PYTHONPATH": str(library)}
            process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            self.customers.append(self.stack.enter_context(process))
            self.stack.callback(process.kill)

    def tell_customers(self, command: str) -> None:
        for process in self.customers:
            print(command, file=process.stdin, flush=True)
        for process in self.customers:
            assert process.stdout
            assert select.select([process.stdout], [], [], 120)[0] and process.stdout.readline(), f"the customers do not {command}"

    def await_orders(self) -> None:
        """Waits until every customer has begun and committed another order."""
        earlier = self.book.attempts("begun")

        def have_all() -> bool:
            assert all(it.poll() is None for it in self.customers), "a customer has failed"
            return len({it.customer for it in self.book.lines("committed") if it.attempt not in earlier}) == books.CUSTOMERS

        until("every customer places an order", have_all)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        print(name)
        self.tell_customers("work")
        self.await_orders()
        yield
        self.await_orders()
        self.tell_customers("rest")
        give_up = time.monotonic() + 30
        until("the last commits are applied", lambda: not books.prepared() or time.monotonic() > give_up)
        for kind, cases in books.audit(self.book).items():
            self.report(kind, cases)

    def report(self, kind: str, cases: set[str]) -> None:
        if new := cases - self.faults.get(kind, set()):
            print(f"    FAULT  {kind}: {', '.join(sorted(new))}")
            self.faults.setdefault(kind, set()).update(new)

    def await_unanswered(self, fate: str, databases: list[str]) -> None:
        """Waits until each customer of this fate has an order in these databases, and does not know."""

        def have_all() -> bool:
            latest = {it.customer: it.attempt for it in self.book.lines("begun") if FATES[it.customer % len(FATES)] == fate}
            unanswered = set(latest.values()).intersection(*map(books.placed, databases)) - self.book.attempts("committed")
            return len(unanswered) == CUSTOMERS_PER_FATE

        until(f"orders are {fate}", have_all)

    def lose_primary(self) -> set[str]:
        """Kills the primary when every fate has come about. Returns the branches that it leaves prepared."""
        before = len(self.book.lines("committed"))
        self.await_orders()
        self.balancers["committed"].hold(COMMIT_ANSWER)
        for fate in ("half committed", "prepared"):
            self.balancers[fate].hold(*COMMIT_REQUESTS)
        self.await_unanswered("committed", ["pg", "maria"])
        self.to_database["maria"].hold(b"XA COMMIT")
        self.balancers["half committed"].hold(COMMIT_ANSWER)
        self.await_unanswered("half committed", ["pg"])
        self.to_database["pg"].hold(b"COMMIT PREPARED")
        self.balancers["prepared"].hold(COMMIT_ANSWER)
        until("orders are prepared", lambda: len(self.to_database["pg"].caught) >= CUSTOMERS_PER_FATE)
        self.primary.kill()
        for link in [*self.balancers.values(), *self.to_database.values()]:
            link.cut()
        lost, branches = len(self.book.lines("committed")) - before, books.prepared()
        halves = (Counter(books.placed("pg")) - Counter(books.placed("maria"))).total()
        assert halves and branches, "the loss has interrupted no commit"
        print(f"    lost: {lost} acknowledged commits; {halves} orders are half committed, and {len(branches)} branches prepared")
        return branches

    def take_over(self, site: Site, branches: set[str]) -> None:
        last = self.book.lines("committed")[-1].transaction
        self.move_clients(site)
        site.read("fork", "list")
        assert site.attempt("tx", "show", last).returncode, f"the record of {last} was not lost"
        # The customers repeat their requests before the operator decides, as well as afterwards.
        time.sleep(4 * CONNECT_SECONDS)
        site.resume_work(self.book, branches)

    def promotions(self, count: int) -> None:
        """docs/operating/recovery.md: "Fail over to the mirror", and then "Fail back"."""
        mirror = self.new_site(3)
        mirror.run("mirror", "start", "--from", self.primary.endpoints)
        for number in range(1, count + 1):
            with self.step(f"forced promotion {number}"):
                mirror = self.promote(mirror, self.directory / f"lost-writes-{number}")
        mirror.kill()

    def promote(self, mirror: Site, lost_writes: Path) -> Site:
        """Returns the new mirror."""
        source = self.primary
        with mirror.frozen():
            branches = self.lose_primary()
        mirror.await_serving()
        mirror.run("mirror", "promote", "--force")
        self.take_over(mirror, branches)
        source.start()
        source.await_serving()
        until("the old source is superseded", lambda: source.read("mirror", "status")["role"] == "superseded")
        source.run("mirror", "start", "--from", mirror.endpoints, "--save", lost_writes)
        return source

    def restore(self) -> None:
        """docs/operating/recovery.md: "Restore a backup or a moment that you choose".

        The new cluster has one member, so that a copy of its disk has a quorum at another address.
        """
        backup, site = self.directory / "backup", self.new_site(1)
        with self.step("restore"):
            self.primary.run("snapshot", "save", "--all", backup)
            branches = self.lose_primary()
            site.run("snapshot", "restore", backup)
            self.take_over(site, branches)

    def start_copy(self, *, is_repaired: bool) -> None:
        """docs/concepts/old-disks.md: "Start a copy of the disks". Without the repair, the copy has to notice production by itself."""
        [original] = self.primary.members
        member = Member(self.program, Path(tempfile.mkdtemp(dir=self.directory)), original.name, [])
        member.serve += FLAGS
        copy, data = Site([member]), member.directory / member.name
        with self.step(f"a copy of the disks beside production, {'by the runbook' if is_repaired else 'started as it is'}"):
            aborted, fork = self.book.attempts("aborted"), self.primary.read("fork", "list")["fork"]
            with self.primary.frozen():
                shutil.copytree(original.directory / original.name, data)
            if is_repaired:
                copy.run("repair-quorum", "--data-dir", data, "--i-accept-data-loss")
            self.balancers["prepared"].hold(*COMMIT_REQUESTS)
            until("production has prepared branches", lambda: any(b"/commit" in it for it in [*self.balancers["prepared"].caught]))
            copy.start()
            self.stack.callback(copy.kill)
            copy.read("fork", "list")
            time.sleep(TWIN_SECONDS)
            self.balancers["prepared"].hold()
            cause = copy.read("fork", "list")["fork"]["cause"]
            print(f"    the cause of the copy's last fork: {cause}")
            self.report("the copy has recorded no fork since the", {cause} - {"repair" if is_repaired else "copy"})
        self.report("aborted beside a copy", self.book.attempts("aborted") - aborted)
        self.report("production has forked", {self.primary.read("fork", "list")["fork"]["id"]} - {fork["id"]})
        copy.kill()

    def start_old_disk(self) -> None:
        """Production dies right after its only commit since the copy, which then takes its place."""
        print("a copy of the disks in place of production")
        [member] = self.primary.members
        data, copy = member.directory / member.name, self.directory / "old-disk"
        commit = ["tx", "run", "--id=last", "--sql=pg: CREATE TABLE last_commit (id int)", "--put=last=1"]
        with self.primary.frozen():
            shutil.copytree(data, copy)
        self.primary.run(*commit)
        self.primary.kill()
        shutil.rmtree(data)
        shutil.move(copy, data)
        self.primary.start()
        self.report("the old disk has recorded no fork since the", {self.primary.read("fork", "list")["fork"]["cause"]} - {"copy"})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the server's binary")
    parser.add_argument("promotions", type=int)
    parser.add_argument("libraries", type=Path, nargs=2, help="directories that hold the package althing")
    options = parser.parse_args()
    with ExitStack() as stack:
        drill = Drill(options.althing, stack)
        drill.start_customers(options.libraries)
        drill.promotions(options.promotions)
        drill.restore()
        drill.start_copy(is_repaired=False)
        drill.start_copy(is_repaired=True)
        drill.start_old_disk()
        told = ", ".join(f"{len(drill.book.attempts(it))} {it}" for it in ("committed", "aborted", "unknown"))
        print(f"{len(books.placed('pg'))} orders; the customers were told: {told}")
    if drill.faults:
        sys.exit("the audit has found faults")
    print("the money adds up, no order exists twice, every answer was true, and nothing is prepared")


if __name__ == "__main__":
    main()
