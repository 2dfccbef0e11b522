# mypy: disallow-untyped-defs
"""The saved results, and their table in the manual. Run as a program, it checks that the two agree."""

import json
from pathlib import Path
from typing import TypedDict

from books import Cell

ROOT = Path(__file__).parents[4]
SAVED = ROOT / "reliability/clients-under-faults.json"
PAGE = ROOT / "docs/reference/clients-under-faults.md"
BEGIN = "<!-- client-faults: table -->\n"
END = "<!-- end -->"


class Result(TypedDict):
    client: str
    job: str
    server: str
    cells: dict[str, Cell]
    broken_promises: list[str]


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


def table(results: Results) -> str:
    columns = ["Client", "Job", "Server", *results["rows"][0]["cells"]]
    lines = ["| " + " | ".join(columns) + " |", "|" + "---|" * len(columns)]
    clients = [row["client"] for row in results["rows"]]
    for row in sorted(results["rows"], key=lambda it: clients.index(it["client"])):
        lines.append("| " + " | ".join([row["client"], row["job"], row["server"], *map(summary, row["cells"].values())]) + " |")
    machine = f"{results['cores']} cores with a load average of {results['load_average']}"
    return "\n".join([*lines, "", f"Measured on {results['date']}, on {machine}: {'; '.join(results['versions'])}.", ""])


def current_page() -> str:
    before, rest = PAGE.read_text().split(BEGIN)
    return before + BEGIN + table(json.loads(SAVED.read_text())) + rest[rest.index(END) :]


def save(results: Results) -> None:
    SAVED.write_text(json.dumps(results, indent=1) + "\n")
    PAGE.write_text(current_page())


if __name__ == "__main__":
    assert PAGE.read_text() == current_page(), f"the table in {PAGE.name} differs from {SAVED.name}"
