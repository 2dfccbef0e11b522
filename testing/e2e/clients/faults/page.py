# mypy: disallow-untyped-defs
"""The saved results, and their tables in the manual. Run as a program, it checks that the two agree."""

import json
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import TypedDict

from books import Cell
from promises import FAULT_COLUMNS, TROUBLE_COLUMNS
from verdicts import EXCEPTIONS, Result, judge

ROOT = Path(__file__).parents[4]
SAVED = ROOT / "reliability/clients-under-faults.json"
PAGE = ROOT / "docs/reference/clients-under-faults.md"
BEGIN = "<!-- client-faults: table -->\n"
END = "<!-- end -->"


class Run(TypedDict):
    """Where and when some cells were measured."""

    date: str
    versions: list[str]
    cores: int
    load_average: float
    clients: list[str]
    columns: list[str]


class Results(TypedDict):
    # The newest is last.
    runs: list[Run]
    rows: list[Result]


def merged(earlier: Results, run: Run, measured: list[Result]) -> Results:
    """The cells of `run` replace the earlier ones. So a cell and its original's are always of the same run."""
    by_name = {(it["client"], it["server"]): it.copy() for it in earlier["rows"]}
    for result in measured:
        row = by_name.setdefault((result["client"], result["server"]), {**result, "cells": {}})
        row["cells"] = row["cells"] | {it: result["cells"][it] for it in run["columns"]}
    rows = list(by_name.values())
    for row in rows:
        row["broken_promises"] = [it.text for it in judge(row, rows) if not it.exception]
    runs = [*earlier["runs"], run]
    sources = {cell: number for number, it in enumerate(runs) for cell in product(it["clients"], it["columns"])}
    return Results(runs=[runs[it] for it in sorted(set(sources.values()))], rows=rows)


def provenance(runs: list[Run]) -> str:
    def span(values: Sequence[str] | Sequence[float]) -> str:
        return " to ".join(dict.fromkeys((str(min(values)), str(max(values)))))

    machine = f"{span([it['cores'] for it in runs])} cores with a load average of {span([it['load_average'] for it in runs])}"
    versions = dict.fromkeys(version for it in runs for version in it["versions"])
    parts = f" in {len(runs)} parts" if len(runs) > 1 else ""
    return f"Measured on {span([it['date'] for it in runs])}{parts}, on {machine}: {'; '.join(versions)}."


def summary(cell: Cell) -> str:
    harm = [f"**{count} {what}**" for what, count in (("lost", cell["lost"]), ("doubled", cell["doubled"])) if count]
    errors = "1 error" if cell["errors"] == 1 else f"{cell['errors']} errors"
    pause = f"{cell['pause_seconds']:.1f} s" if cell["has_resumed"] else f"**over {cell['pause_seconds']:.0f} s**"
    return ", ".join([*harm, errors, pause])


def markdown(header: list[str], rows: list[list[str]]) -> list[str]:
    return ["| " + " | ".join(header) + " |", "|" + "---|" * len(header), *("| " + " | ".join(it) + " |" for it in rows), ""]


def table(rows: list[Result], columns: list[str]) -> list[str]:
    """Each row of Althing is followed by its original's."""

    def line(row: Result) -> list[str]:
        findings = judge(row, rows)
        cells = []
        for column in columns:
            exceptions = [it.exception for it in findings if it.column == column]
            letters = sorted({it.letter for it in exceptions if it})
            mark = " (**fails**)" if None in exceptions else f" ({', '.join(letters)})" if letters else ""
            cells.append(summary(row["cells"][column]) + mark if column in row["cells"] else "not run")
        return [row["client"], row["server"], *cells]

    clients = [row["client"] for row in rows]
    return markdown(["Client", "Server", *columns], [line(it) for it in sorted(rows, key=lambda it: clients.index(it["client"]))])


def tables(results: Results) -> str:
    rows = results["rows"]
    lines = []
    for title, columns in (("Faults", FAULT_COLUMNS), ("Ordinary troubles", TROUBLE_COLUMNS)):
        measured = [it for it in columns if any(it in row["cells"] for row in rows)]
        lines += [f"### {title}", "", *(table(rows, measured) if measured else ["This run did not measure them.", ""])]
    lines += [provenance(results["runs"]), "", "### Exceptions", ""]
    exceptions = [
        [it.letter, "; ".join(it.columns), ", ".join(it.originals) or "all", ", ".join(it.jobs + it.clients) or "all", it.allows(), it.guarantee]
        for it in EXCEPTIONS
    ]
    return "\n".join(lines + markdown(["", "Columns", "Originals", "Jobs or clients", "Allowed", "The guarantee that forces it"], exceptions))


def load() -> Results:
    results: Results = json.loads(SAVED.read_text())
    return results


def current_page() -> str:
    before, rest = PAGE.read_text().split(BEGIN)
    return before + BEGIN + tables(load()) + rest[rest.index(END) :]


def save(results: Results) -> None:
    """The table of maturity counts the broken promises, and a cell that was not measured must not pass there."""
    for row in results["rows"]:
        row["broken_promises"] += [f"{it}: not run" for it in (*FAULT_COLUMNS, *TROUBLE_COLUMNS) if it not in row["cells"]]
    SAVED.write_text(json.dumps(results, indent=1) + "\n")
    PAGE.write_text(current_page())


if __name__ == "__main__":
    assert PAGE.read_text() == current_page(), f"the table in {PAGE.name} differs from {SAVED.name}"
