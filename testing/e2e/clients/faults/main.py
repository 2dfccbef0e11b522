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
from rows import Row, all_rows, split
from systems import SYSTEMS
from troubles import COLUMNS

LOGS = page.ROOT / "target/client-faults"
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


def main() -> None:
    flags, rows = parse_flags()
    troubles = flags.trouble or list(COLUMNS)
    programs = {it: str(getattr(flags, it.replace("-", "_"))) for it in PROGRAMS}
    cores = len(os.sched_getaffinity(0))
    shutil.rmtree(LOGS, ignore_errors=True)
    parts = []
    for number, chosen in enumerate(split(rows, cores), 1):
        clients = [it.client for it in chosen]
        print(f"part {number}: {'; '.join(clients)}", flush=True)
        parts.append(run_part(Plan(programs=programs, clients=clients, troubles=troubles), LOGS / f"part{number}"))
    measured = [result for row in rows for part in parts for result in part["rows"] if result["client"] == row.client]
    unfinished = [name for name in troubles if any(COLUMNS[name].title not in it["cells"] for it in measured)]
    run = page.Run(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        versions=list(dict.fromkeys(version for it in parts for version in it["versions"])),
        cores=cores,
        load_average=max(it["load_average"] for it in parts),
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
