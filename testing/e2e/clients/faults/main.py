# mypy: disallow-untyped-defs
"""Applications on stock clients keep books while Althing, and the systems that it replaces, go through the same faults.

It runs as root in network and PID namespaces of its own, so every process that it starts ends with it.
"""

import argparse
import datetime
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import books
import page
import verdicts
from rows import Row, all_rows
from starter import wait_until
from systems import SYSTEMS, Althing, System, compile_slow_disk, timestamp
from troubles import COLUMNS, OversizedTrouble

# How long applications get to resume once the system is healthy again.
RESUME_SECONDS = 20
COLUMN_TRIES = 4
LOGS = page.ROOT / "target/client-faults"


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


def keep_logs(directory: Path) -> None:
    shutil.rmtree(LOGS, ignore_errors=True)
    for log in [*directory.glob("*/*.log"), *directory.glob("*/*/*.log")]:
        copy = LOGS / log.relative_to(directory)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(log, copy)


def parse_flags() -> tuple[argparse.Namespace, list[Row]]:
    """Also returns the rows that the flags select."""
    parser = argparse.ArgumentParser(description=__doc__)
    for program in (*(it.name.lower() for it in SYSTEMS), "etcd-counters"):
        parser.add_argument(f"--{program}", type=Path, required=True)
    parser.add_argument("--client", action="append", help="only the rows whose client or original has this text in its name")
    parser.add_argument("--trouble", action="append", choices=COLUMNS, help="only this column")
    parser.add_argument("--save", action="store_true", help="save the results, and write them into the manual")
    flags = parser.parse_args()
    rows = all_rows(flags.consul, flags.etcd_counters)
    texts = flags.client or [""]
    matches = {text: [it for it in rows if text.lower() in f"{it.client} {it.original or ''}".lower()] for text in texts}
    if unknown := [text for text in texts if not matches[text]]:
        parser.error(f"no row matches {unknown}; the clients are {[it.client for it in rows]}")
    return flags, [row for row in rows if any(row in it for it in matches.values())]


def main() -> None:
    flags, rows = parse_flags()
    troubles = flags.trouble or list(COLUMNS)
    needed = {Althing.name, *(it.original for it in rows)}
    with (
        tempfile.TemporaryDirectory(prefix="althing-e2e-", ignore_cleanup_errors=True) as directory,
        ThreadPoolExecutor(len(SYSTEMS)) as threads,
    ):
        slow_disk = compile_slow_disk(Path(directory))
        systems = [it(getattr(flags, it.name.lower()), Path(directory), slow_disk) for it in SYSTEMS if it.name in needed]
        versions = [it.version() for it in systems]
        runs = threads.map(lambda it: run_system(it, rows, troubles), systems)
        measured = [result for run in runs for result in run]
        keep_logs(Path(directory))
    unfinished = [name for name in troubles if any(COLUMNS[name].title not in it["cells"] for it in measured)]
    run = page.Run(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        versions=versions,
        cores=len(os.sched_getaffinity(0)),
        load_average=round(os.getloadavg()[2], 1),
        clients=[it.client for it in rows],
        columns=[COLUMNS[it].title for it in troubles if it not in unfinished],
    )
    results = page.merged(page.Results(runs=[], rows=[]), run, measured)
    if run["columns"]:
        print(page.tables(results))
        if flags.save:
            page.save(page.merged(page.load(), run, measured) if flags.client or flags.trouble else results)
    failures = [f"{it['client']}: {text}" for it in results["rows"] for text in it["broken_promises"]]
    failures += [f"--trouble {it} broke off" for it in unfinished]
    assert not failures, "\n".join(["the manual promises more:", *failures, f"the logs are in {LOGS}"])


if __name__ == "__main__":
    main()
