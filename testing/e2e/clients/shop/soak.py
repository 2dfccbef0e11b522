# mypy: disallow-untyped-defs
"""Runs the shop and stock clients on a secured cluster through routine faults, audits them, and restores the archive.

`e2e soak` installs the clients and runs this. docs/internals/soak.md has the method.
"""

import argparse
import functools
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from api_clients import (
    Keyspaces,
    Locks,
    Messages,
    Monitoring,
    Routes,
    Sagas,
    Spans,
    Users,
)
from customers import Customers, subscriber
from parts import started
from report import JUDGED_SECONDS_MIN, report
from run import PROGRAMS, build, read_stores, wait_for_instances
from samples import Journal, sample_archive, sample_member
from secured import FAULTS, PORTS, Secrets, SecuredCluster, SecuredMember
from starter import wait_until
from stock_clients import Consul, Etcd, Memcached, Redis, ZooKeeper
from tally import expect

# Retentions pass and caches fill within the first third of an hour.
SETTINGS = [
    "--auto-compaction-retention=1m",
    "--transaction-retention=1m",
    "--saga-retention=1m",
    "--id-retention=1m",
    "--auth-token-ttl=60",
    "--archive-retention=2m",
    "--archive-verify-interval=5m",
    "--backup-interval=1m",
    "--snapshot-count=1000",
    "--snapshot-catchup-entries=500",
    "--memory-limit=256MiB",
    "--trace-memory=2MiB",
    "--bcrypt-cost=4",
    "--election-timeout=2000",
    "--allow-outbound=127.0.0.1",
]
# The leaders of these run the services and the archive. A new leader starts afresh, which would hide a leak as a restart does.
SERVICE_KEYSPACES = ["default", "system"]
DATA_KEYSPACES = ["redis", "memcached", "zookeeper", "shop-orders", "shop-stock"]
SECONDS_BETWEEN_ROUNDS = 3
# The shop's stock must last.
MINUTES_MAX = 300
# The archive's interval, and time for an upload.
ARCHIVED_WITHIN_SECONDS = 15


class Soak:
    def __init__(self, cluster: SecuredCluster, archive: Path, journal: Journal) -> None:
        self.cluster = cluster
        self.archive = archive
        self.journal = journal
        self.customers = Customers(cluster)
        self.counting = [it(cluster) for it in (Etcd, Redis, Memcached, ZooKeeper, Consul)]
        others = [it(cluster) for it in (Locks, Messages, Sagas, Routes, Spans, Users, Keyspaces, Monitoring)]
        self.applications = [*self.counting, *others]
        self.stop = threading.Event()

    def say(self, text: str) -> None:
        print(f"{self.journal.seconds() / 60:5.1f} min  {text}")

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """A step that fails makes the run fail, but does not end it."""
        try:
            yield
        except Exception as error:  # noqa: BLE001
            traceback.print_exc()
            self.journal.note(failure=f"{name}: {error!r:.500}")

    @contextmanager
    def audit(self, name: str) -> Iterator[None]:
        with self.step(name):
            yield
            self.journal.note(passed=name)
            self.say(f"ok  the audit of the {name}")

    def order(self) -> None:
        while not self.stop.wait(SECONDS_BETWEEN_ROUNDS):
            self.customers.start_round()

    def jobs(self) -> dict[str, int]:
        return {it.name: it.jobs for it in self.applications} | {"shop": sum(it.is_confirmed() for it in self.customers.orders)}

    def note_progress(self) -> None:
        jobs = self.jobs()
        errors = {it.name: it.errors for it in self.applications}
        errors["shop"] = sum(bool(it.statuses) and not it.is_confirmed() for it in self.customers.orders)
        wrong_answers = sum(it.wrong_answers for it in self.applications)
        self.journal.note(work={"jobs": jobs, "errors": errors, "wrong_answers": wrong_answers})
        self.say(f"{sum(jobs.values())} jobs, {sum(errors.values())} errors, {wrong_answers} wrong answers")

    def show_progress(self) -> None:
        while not self.stop.wait(60):
            self.note_progress()

    def lead(self, name: str, keyspaces: list[str]) -> None:
        for keyspace in keyspaces:
            self.cluster.move_leader(keyspace, name)

    def fault(self, number: int) -> None:
        """The victim leads when the fault begins. After the first cycle, n1 is spared and keeps the services."""
        cycle, turn = divmod(number, len(FAULTS))
        kind = FAULTS[turn]
        victim = "n1" if cycle == 0 and kind in ("freeze", "partition") else ["n2", "n3"][turn % 2]
        self.say(f"{kind} ({victim})")
        self.journal.note(fault=f"{kind} ({victim})")
        with self.step(kind):
            self.lead(victim, DATA_KEYSPACES + (SERVICE_KEYSPACES if cycle == 0 else []))
            self.cluster.suffer(kind, victim)
        for member in self.cluster.members:
            member.assert_runs()
        with self.step(f"after the {kind}"):
            self.lead("n1", SERVICE_KEYSPACES + DATA_KEYSPACES)
            self.journal.note(fault_ended=kind)
            for name, jobs in self.jobs().items():
                self.expect_more_jobs(name, jobs)

    def expect_more_jobs(self, name: str, jobs: int) -> None:
        wait_until(lambda: self.jobs()[name] > jobs, 60, what=f"the application {name} completes a job")

    def load(self, seconds: int) -> None:
        def guarded(task: Callable[[], None]) -> None:
            with self.step("a thread of the harness"):
                task()

        self.lead("n1", SERVICE_KEYSPACES + DATA_KEYSPACES)
        tasks: list[Callable[[], None]] = [self.order, self.show_progress, lambda: sample_archive(self.archive, self.journal, self.stop)]
        tasks += [functools.partial(sample_member, it, self.journal, self.stop) for it in self.cluster.members]
        tasks += [functools.partial(it.run, self.stop, self.journal.note) for it in self.applications]
        threads = [threading.Thread(target=guarded, args=[it], daemon=True) for it in tasks]
        for thread in threads:
            thread.start()
        # Each third has the same number of whole cycles.
        faults = len(FAULTS) * max(1, 3 * (seconds // JUDGED_SECONDS_MIN))
        for number in range(faults):
            self.stop.wait((number + 0.5) * seconds / faults - self.journal.seconds())
            self.fault(number)
        self.stop.wait(seconds - self.journal.seconds())
        self.stop.set()
        with self.step("the end of the load"):
            wait_until(lambda: not any(it.is_alive() for it in threads), what="every application has cleaned up")
        self.note_progress()

    def audit_shop(self, cluster: SecuredCluster, messages: dict[str, tuple[str, str]]) -> None:
        orders, stock = read_stores(cluster, None)
        self.customers.audit(orders, stock, cluster.keys("default", "shop/shipped/"), messages)

    def audit_all(self, messages: dict[str, tuple[str, str]]) -> None:
        secrets = self.cluster.secrets
        with self.audit("answers"):
            expect([it.name for it in self.applications if it.wrong_answers], [])
        with self.audit("counters"):
            for application in self.counting:
                for member in self.cluster.members:
                    application.tally.observe(application.stored_count(member))
        with self.audit("shop"):
            self.customers.finish()
            self.audit_shop(self.cluster, messages)
        time.sleep(ARCHIVED_WITHIN_SECONDS)
        for member in self.cluster.members:
            member.assert_runs()
            member.stop()
        with self.audit("archive"):
            self.say(self.cluster.run("snapshot", "verify", self.archive, secrets.key_flag))
        flags = [*secrets.flags, f"--restore-from={self.archive}"]
        with self.audit("restore"), SecuredMember.cluster(self.cluster.members[0].program, 1, PORTS, flags) as members:
            self.audit_shop(SecuredCluster(members, secrets), messages)
            for application in self.counting:
                expect(application.stored_count(members[0]), application.tally.confirmed)


def soak(althing: Path, seconds: int, output: Path) -> bool:
    output.mkdir(parents=True, exist_ok=True)
    journal = Journal(output / "samples.jsonl")
    version = subprocess.check_output([althing, "--version"], text=True).splitlines()[0]
    journal.note(run={"build": version, "seconds": seconds, "settings": SETTINGS})
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="althing-e2e-")))
        secrets = Secrets(althing, directory / "secrets")
        # Otherwise redis-py parses all of the system's CAs for each connection.
        os.environ["SSL_CERT_FILE"] = secrets.ca
        archive = directory / "archive"
        archive.mkdir()
        flags = [*secrets.flags, *SETTINGS, f"--backup-to={archive}", "--backup-continuous"]
        members = stack.enter_context(SecuredMember.cluster(str(althing), 3, PORTS, flags))
        for member in members:
            stack.callback(shutil.copy, member.log, output)
        cluster = SecuredCluster(members, secrets)
        messages = stack.enter_context(subscriber(cluster))
        stack.enter_context(started(cluster, PROGRAMS / "shop")).printed("The shop is open")
        wait_for_instances(cluster)
        run = Soak(cluster, archive, journal)
        with run.step("the run"):
            run.load(seconds)
            run.audit_all(messages)
    return report(output)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", type=Path, help="the server's binary")
    parser.add_argument("minutes", type=int)
    parser.add_argument("output", type=Path)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not 1 <= options.minutes <= MINUTES_MAX:
        parser.error(f"a run takes from 1 to {MINUTES_MAX} minutes")
    if options.isolated:
        sys.exit(not soak(options.althing.resolve(), 60 * options.minutes, options.output))
    # The build may need the network. The partitions need a packet filter of their own, and no process may outlive the run.
    build(with_databases=False)
    unshare = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-c", 'ip link set lo up && "$@"', "sh"]
    os.execvp("unshare", [*unshare, *sys.orig_argv, "--isolated"])


if __name__ == "__main__":
    main()
