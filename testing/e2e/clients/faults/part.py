# mypy: disallow-untyped-defs
"""Runs some rows of the table side by side: `part.py DIRECTORY`. It reads a `Plan` there, and leaves `Measurements`.

It runs as root in network and PID namespaces of its own, so every process that it starts ends with it.
"""

import json
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypedDict

import books
import verdicts
from rows import Row, all_rows
from starter import wait_until
from systems import SYSTEMS, Althing, System, compile_slow_disk, timestamp
from troubles import COLUMNS, OversizedTrouble

PLAN_FILE, MEASUREMENTS_FILE = "plan.json", "measurements.json"
# How long applications get to resume once the system is healthy again.
RESUME_SECONDS = 20
COLUMN_TRIES = 4


class Plan(TypedDict):
    # By the names of their flags.
    programs: dict[str, str]
    clients: list[str]
    troubles: list[str]


class Measurements(TypedDict):
    versions: list[str]
    load_average: float
    rows: list[verdicts.Result]


class Application:
    """A running program, and the events that it has printed."""

    def __init__(self, row: Row, system: System, key: str) -> None:
        self.row = row
        self.events: list[books.Event] = []
        with (system.directory / "applications.log").open("a") as log:
            # On a small machine the applications fill the CPUs. They would slow a server's restart, which is what is compared.
            command = ["nice", *row.command(system), key]
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, process_group=0)
        threading.Thread(target=self.record, args=[system.directory / f"{key}.log"], daemon=True).start()

    def record(self, path: Path) -> None:
        with path.open("w") as log:
            print(self.row.client, file=log)
            for line in self.process.stdout or ():
                self.events.append((time.monotonic(), line.split()))
                log.write(f"{timestamp()} {line}")

    def works_since(self, since: float) -> bool:
        assert self.process.poll() is None, f"the application on {self.row.client} has ended"
        return books.works_since(self.events, since)

    def close(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def run_column(system: System, rows: list[Row], trouble: str) -> list[books.Cell]:
    """Only the size of the trouble decides whether it is run again, never what the applications saw."""
    for attempt in range(1, COLUMN_TRIES):
        with suppress(OversizedTrouble):
            return try_column(system, rows, trouble, f"{trouble}-{attempt}-")
    return try_column(system, rows, trouble, f"{trouble}-{COLUMN_TRIES}-")


def try_column(system: System, rows: list[Row], trouble: str, key_prefix: str) -> list[books.Cell]:
    """New applications run side by side, so that one that is stuck spoils only its own cell."""
    with ExitStack() as running:
        applications = [running.enter_context(closing(Application(row, system, f"{key_prefix}{number}"))) for number, row in enumerate(rows)]
        for application in applications:
            wait_until(partial(application.works_since, 0), what=f"{application.row.client} works on {system.name}")
        column = COLUMNS[trouble]
        if column.preparation:
            column.preparation(system)
        time.sleep(3)
        start = time.monotonic()
        column.trouble(system)
        healed = time.monotonic()
        for _ in range(RESUME_SECONDS):
            time.sleep(1)
            if all(it.works_since(healed + 1) for it in applications):
                break
        end = time.monotonic()
        records = [list(it.events) for it in applications]
    return [books.audit(events, start, healed, end) for events in records]


def run_system(system: System, rows: list[Row], troubles: list[str]) -> list[verdicts.Result]:
    """A trouble that breaks off leaves its cells out. The next one runs if the system is healthy."""
    rows = [it for it in rows if system.name in (Althing.name, it.original)]
    results = [verdicts.Result(client=it.client, job=it.job, server=system.name, cells={}, broken_promises=[]) for it in rows]
    with printing_failure(system.name):
        system.start()
        for trouble in troubles:
            column = COLUMNS[trouble].title
            system.await_health()
            with printing_failure(f"{column} on {system.name}"):
                for result, cell in zip(results, run_column(system, rows, trouble), strict=True):
                    result["cells"][column] = cell
                    print(f"{column}, {result['client']} on {system.name}: {cell}\n", end="", flush=True)
        # The systems that take longer get the CPU.
        for machine in system.machines:
            machine.stop(signal.SIGKILL)
    return results


@contextmanager
def printing_failure(what: str) -> Iterator[None]:
    try:
        yield
    except (AssertionError, OSError, subprocess.SubprocessError):
        print(f"{what} broke off: {traceback.format_exc()}", file=sys.stderr)


def main(directory: Path) -> None:
    plan: Plan = json.loads((directory / PLAN_FILE).read_text())
    programs = {name: Path(it) for name, it in plan["programs"].items()}
    rows = [it for it in all_rows(programs["consul"], programs["etcd-counters"]) if it.client in plan["clients"]]
    needed = {Althing.name, *(it.original for it in rows)}
    slow_disk = compile_slow_disk(directory)
    systems = [it(programs[it.name.lower()], directory, slow_disk) for it in SYSTEMS if it.name in needed]
    versions = [it.version() for it in systems]
    with ThreadPoolExecutor(len(systems)) as threads:
        measured = [result for run in threads.map(lambda it: run_system(it, rows, plan["troubles"]), systems) for result in run]
    measurements = Measurements(versions=versions, load_average=round(os.getloadavg()[1], 1), rows=measured)
    (directory / MEASUREMENTS_FILE).write_text(json.dumps(measurements))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
