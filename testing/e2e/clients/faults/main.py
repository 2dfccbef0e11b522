# mypy: disallow-untyped-defs
"""Applications on stock clients keep books while each machine in turn is restarted, killed, frozen and cut off.

It runs as root in network and PID namespaces of its own, so every process that it starts ends with it.
"""

import argparse
import datetime
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import books
import page
import promises
from starter import wait_until
from systems import Althing, Command, Etcd, Machine, System, Valkey

HERE = Path(__file__).parent
# How long applications get to resume once the system is healthy again.
RESUME_SECONDS = 20


@dataclass(frozen=True)
class Row:
    client: str
    job: str
    # It gets one more argument, a name for its keys.
    command: Command


class Application:
    """A running program, and the events that it has printed."""

    def __init__(self, row: Row, key: str, log_path: Path) -> None:
        self.row = row
        self.events: list[books.Event] = []
        with log_path.open("a") as log:
            self.process = subprocess.Popen([*row.command, key], stdout=subprocess.PIPE, stderr=log, text=True, start_new_session=True)
        threading.Thread(target=self.record, daemon=True).start()

    def record(self) -> None:
        for line in self.process.stdout or ():
            self.events.append((time.monotonic(), line.split()))

    def works_since(self, since: float) -> bool:
        assert self.process.poll() is None, f"the application on {self.row.client} has ended"
        return books.works_since(self.events, since)

    def stop(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def restart(system: System, machine: Machine) -> None:
    machine.stop(signal.SIGTERM)
    machine.start(system.commands(machine))


def kill(system: System, machine: Machine) -> None:
    machine.stop(signal.SIGKILL)
    time.sleep(10)
    machine.start(system.commands(machine))


def freeze(_: System, machine: Machine) -> None:
    machine.send(signal.SIGSTOP)
    time.sleep(20)
    machine.send(signal.SIGCONT)


def partition(system: System, machine: Machine) -> None:
    """It outlasts a session of `consul lock`, which expires after 30 s."""
    others = [it for it in system.machines if it is not machine]
    with ExitStack() as rules:
        rules.enter_context(machine.dropping(others))
        for other in others:
            rules.enter_context(other.dropping([machine]))
        time.sleep(40)


Fault = Callable[[System, Machine], None]
# Each column's fault, and how often it hits every machine. A leader stays until it is hit, so every column hits one.
COLUMNS: dict[str, tuple[Fault, int]] = {
    promises.ROLLING_RESTART: (restart, 5),
    "Kill": (kill, 1),
    "Freeze": (freeze, 1),
    "Partition": (partition, 1),
}


def run_column(system: System, rows: list[Row], column: str) -> list[books.Cell]:
    """New applications run side by side, so that one that is stuck spoils only its own cell."""
    fault, rounds = COLUMNS[column]
    applications = [Application(row, f"{fault.__name__}{number}", system.directory / "applications.log") for number, row in enumerate(rows)]
    for application in applications:
        wait_until(partial(application.works_since, 0), what=f"{application.row.client} works on {system.name}")
    time.sleep(3)
    start = time.monotonic()
    for machine in system.machines * rounds:
        fault(system, machine)
        system.await_health()
        time.sleep(2)
    healed = time.monotonic()
    for _ in range(RESUME_SECONDS):
        time.sleep(1)
        if all(it.works_since(healed + 1) for it in applications):
            break
    end = time.monotonic()
    records = [list(it.events) for it in applications]
    for application in applications:
        application.stop()
    return [books.audit(events, start, healed, end) for events in records]


def run_system(system: System, rows: list[Row]) -> list[page.Result]:
    results = [page.Result(client=row.client, job=row.job, server=system.name, cells={}, broken_promises=[]) for row in rows]
    try:
        system.start()
        for column in COLUMNS:
            for result, cell in zip(results, run_column(system, rows, column), strict=True):
                result["cells"][column] = cell
                if isinstance(system, Althing):
                    result["broken_promises"] += promises.broken(result["client"], result["job"], column, cell)
                print(f"{column}, {result['client']} on {system.name}: {cell}", flush=True)
    except Exception:
        for log in [*system.directory.glob("*.log"), *system.directory.glob("*/servers.log")]:
            print(f"the end of {log}:", *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
        raise
    return results


def rows_of(system: System, flags: argparse.Namespace) -> list[Row]:
    python = [sys.executable, "-B", str(HERE / "applications.py")]
    services = [sys.executable, "-B", str(HERE / "services.py")]
    node = ["node", str(HERE / "queues.js")]
    sentinels = system.addresses(26379 if isinstance(system, Valkey) else 6379)
    redis = [
        Row("redis-py", "queue", [*python, "redis-py", sentinels]),
        Row("ioredis", "queue", [*node, "ioredis", sentinels]),
        Row("node-redis", "queue", [*node, "node-redis", sentinels]),
    ]
    etcd = [Row("etcd's Go client", "counters", [flags.etcd_counters, system.addresses(2379)])]
    if not isinstance(system, Althing):
        return redis if isinstance(system, Valkey) else etcd
    return [
        *redis,
        Row("ioredis, with settings", "queue", [*node, "ioredis-with-settings", sentinels]),
        Row("pymemcache", "counters", [*python, "pymemcache", system.addresses(11211)]),
        Row("pymemcache, with settings", "counters", [*python, "pymemcache-with-settings", system.addresses(11211)]),
        Row("kazoo", "counters", [*python, "kazoo", system.addresses(2181)]),
        Row("Curator", "lock", ["java", "Mutex", system.addresses(2181)]),
        *etcd,
        Row("`consul lock`", "lock", ["bash", HERE / "consul_lock.sh", flags.consul]),
        Row("py-consul", "counters", [*services, "py-consul", system.addresses(2379)]),
        Row("urllib, through the gateway", "counters", [*services, "gateway", system.addresses(2379)]),
        Row("`althing.lock`", "lock", [*services, "lock", system.addresses(2379)]),
        Row("`althing.transact`", "transactions", [*services, "transact", system.addresses(2379)]),
        Row("dtmcli", "sagas", [*services, "dtmcli", system.addresses(2379)]),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for program in ("althing", "valkey", "etcd", "consul", "etcd-counters"):
        parser.add_argument(f"--{program}", type=Path, required=True)
    parser.add_argument("--save", action="store_true", help="save the results, and write them into the manual")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="althing-e2e-", ignore_cleanup_errors=True) as directory, ThreadPoolExecutor() as threads:
        systems = [Althing(flags.althing, Path(directory)), Valkey(flags.valkey, Path(directory)), Etcd(flags.etcd, Path(directory))]
        runs = threads.map(lambda it: run_system(it, rows_of(it, flags)), systems)
        rows = [row for run in runs for row in run]
    results = page.Results(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        versions=[it.version() for it in systems],
        cores=len(os.sched_getaffinity(0)),
        load_average=round(os.getloadavg()[1], 1),
        rows=rows,
    )
    print(page.table(results))
    if flags.save:
        page.save(results)
    broken = {row["client"]: row["broken_promises"] for row in rows if row["broken_promises"]}
    assert not broken, f"the manual promises more: {broken}"


if __name__ == "__main__":
    main()
