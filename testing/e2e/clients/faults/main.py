# mypy: disallow-untyped-defs
"""Applications on stock clients keep books while Althing, and the systems that it replaces, go through the same faults.

A small machine runs the table in parts, one after the other. It needs root.
"""

import argparse
import datetime
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import page
from part import MEASUREMENTS_FILE, PLAN_FILE, Measurements, Plan
from rows import Row, all_rows, by_original, split
from systems import SYSTEMS
from troubles import COLUMNS
from verdicts import Result

LOGS = page.ROOT / "target/client-faults"
# This column compares how long a start takes. That shows only while no other original's start competes for the CPU.
RESTART = "restart"
PROGRAMS = (*(it.name.lower() for it in SYSTEMS), "etcd-counters")
IN_NAMESPACES = ("unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-c", 'ip link set lo up && "$@"', "sh")


def run_part(plan: Plan, logs: Path) -> Measurements:
    with tempfile.TemporaryDirectory(prefix="althing-e2e-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        (directory / PLAN_FILE).write_text(json.dumps(plan))
        subprocess.run([*IN_NAMESPACES, sys.executable, "-B", Path(__file__).with_name("part.py"), directory], check=True)
        for log in [*directory.glob("*/*.log"), *directory.glob("*/*/*.log")]:
            copy = logs / log.relative_to(directory)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(log, copy)
        measurements: Measurements = json.loads((directory / MEASUREMENTS_FILE).read_text())
    return measurements


def parse_flags() -> tuple[argparse.Namespace, list[Row]]:
    """Also returns the rows that the flags select."""
    parser = argparse.ArgumentParser(description=__doc__)
    for program in PROGRAMS:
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


def measure(programs: dict[str, str], groups: list[list[Row]], troubles: list[str], logs: Path) -> tuple[page.Run, list[Result]]:
    """Runs one group after the other. The run's columns leave out each trouble that has broken off."""
    parts = []
    for number, group in enumerate(groups, 1):
        clients = [it.client for it in group]
        print(f"{logs.name}, part {number}: {'; '.join(clients)}", flush=True)
        parts.append(run_part(Plan(programs=programs, clients=clients, troubles=troubles), logs / f"part{number}"))
    measured = [result for part in parts for result in part["rows"]]
    titles = [COLUMNS[it].title for it in troubles]
    run = page.Run(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        versions=list(dict.fromkeys(version for it in parts for version in it["versions"])),
        cores=len(os.sched_getaffinity(0)),
        load_average=max(it["load_average"] for it in parts),
        clients=[it.client for group in groups for it in group],
        columns=[title for title in titles if all(title in it["cells"] for it in measured)],
    )
    return run, measured


def main() -> None:
    flags, rows = parse_flags()
    troubles = flags.trouble or list(COLUMNS)
    programs = {it: str(getattr(flags, it.replace("-", "_"))) for it in PROGRAMS}
    shutil.rmtree(LOGS, ignore_errors=True)
    measurements = []
    if RESTART in troubles:
        measurements.append(measure(programs, by_original(rows), [RESTART], LOGS / "restarts"))
    if others := [it for it in troubles if it != RESTART]:
        measurements.append(measure(programs, split(rows, len(os.sched_getaffinity(0))), others, LOGS / "troubles"))
    results = page.Results(runs=[], rows=[])
    saved = page.load() if flags.client or flags.trouble else results
    clients = [it.client for it in rows]
    for run, measured in measurements:
        measured.sort(key=lambda it: clients.index(it["client"]))
        results, saved = page.merged(results, run, measured), page.merged(saved, run, measured)
    finished = [title for run, _ in measurements for title in run["columns"]]
    if finished:
        print(page.tables(results))
        if flags.save:
            page.save(saved)
    failures = [f"{it['client']}: {text}" for it in results["rows"] for text in it["broken_promises"]]
    failures += [f"--trouble {it} broke off" for it in troubles if COLUMNS[it].title not in finished]
    assert not failures, "\n".join(["the manual promises more:", *failures, f"the logs are in {LOGS}"])


if __name__ == "__main__":
    main()
