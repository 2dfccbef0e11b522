# mypy: disallow-untyped-defs
"""The saved results, and their tables in the manual. Run as a program, it checks that the two agree."""

import json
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


class Results(TypedDict):
    date: str
    versions: list[str]
    cores: int
    load_average: float
    rows: list[Result]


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
            cells.append(summary(row["cells"][column]) + mark)
        return [row["client"], row["server"], *cells]

    clients = [row["client"] for row in rows]
    return markdown(["Client", "Server", *columns], [line(it) for it in sorted(rows, key=lambda it: clients.index(it["client"]))])


def tables(results: Results) -> str:
    rows = results["rows"]
    lines = []
    for title, columns in (("Faults", FAULT_COLUMNS), ("Ordinary troubles", TROUBLE_COLUMNS)):
        measured = [it for it in columns if it in rows[0]["cells"]]
        lines += [f"### {title}", "", *(table(rows, measured) if measured else ["This run did not measure them.", ""])]
    machine = f"{results['cores']} cores with a load average of {results['load_average']}"
    lines += [f"Measured on {results['date']}, on {machine}: {'; '.join(results['versions'])}.", "", "### Exceptions", ""]
    exceptions = [
        [it.letter, "; ".join(it.columns), ", ".join(it.originals) or "all", ", ".join(it.jobs) or "all", it.allows(), it.guarantee]
        for it in EXCEPTIONS
    ]
    return "\n".join(lines + markdown(["", "Columns", "Originals", "Jobs", "Allowed", "The guarantee that forces it"], exceptions))


def current_page() -> str:
    before, rest = PAGE.read_text().split(BEGIN)
    return before + BEGIN + tables(json.loads(SAVED.read_text())) + rest[rest.index(END) :]


def save(results: Results) -> None:
    SAVED.write_text(json.dumps(results, indent=1) + "\n")
    PAGE.write_text(current_page())


if __name__ == "__main__":
    assert PAGE.read_text() == current_page(), f"the table in {PAGE.name} differs from {SAVED.name}"
