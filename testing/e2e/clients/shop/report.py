# mypy: disallow-untyped-defs
"""report.py DIRECTORY: turns a soak's samples.jsonl into result.json and curves.svg. It also reads a run that has not ended."""

import json
import sys
from dataclasses import asdict
from pathlib import Path
from statistics import fmean
from typing import Any

from levels import ALLOWANCES, Curve, judge

# In a shorter run, caches and retentions are still filling after the first third.
JUDGED_SECONDS_MIN = 3600
MEMBERS = ["n1", "n2", "n3"]
AUDITS = ["answers", "counters", "shop", "archive", "restore"]
COLOURS = {"n1": "#0b5cad", "n2": "#e0a458", "n3": "#a5a5a5", "archive": "#2e7d5b"}
PLOT_WIDTH = 240
PLOT_HEIGHT = 100
SAMPLES_PER_POINT = 4


def panel(resource: str, curves: dict[str, Curve], faults: list[float], seconds: float) -> list[str]:
    def x(at: float) -> str:
        return f"{PLOT_WIDTH * at / seconds:.0f}"

    top = 1.05 * max((value for curve in curves.values() for _, value in curve), default=0) or 1
    ticks = "".join(f"M{x(at)} {PLOT_HEIGHT}v4" for at in faults)
    parts = [
        f'<text y="-6" font-weight="bold">{resource.replace("_mib", ", MiB").capitalize().replace("mib", "MiB")}</text>',
        f'<rect width="{x(seconds / 3)}" height="{PLOT_HEIGHT}" fill="#f1f1f1"/>',
        f'<path d="M0 0V{PLOT_HEIGHT}H{PLOT_WIDTH}{ticks}" fill="none" stroke="#555"/>',
        f'<g text-anchor="end"><text x="-4" y="8">{top:.0f}</text><text x="-4" y="{PLOT_HEIGHT}">0</text>',
        f'<text x="{PLOT_WIDTH}" y="{PLOT_HEIGHT + 16}">{seconds / 60:.0f} min</text></g>',
    ]
    for name, curve in reversed(curves.items()):
        chunks = [curve[start : start + SAMPLES_PER_POINT] for start in range(0, len(curve), SAMPLES_PER_POINT)]
        points = " ".join(f"{x(it[0][0])},{PLOT_HEIGHT * (1 - fmean(value for _, value in it) / top):.0f}" for it in chunks)
        parts.append(f'<polyline points="{points}" fill="none" stroke="{COLOURS[name]}" stroke-width="1.3"/>')
    return parts


def picture(curves: dict[str, dict[str, Curve]], faults: list[float], seconds: float) -> str:
    parts = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 880 320" font-family="sans-serif" font-size="11">']
    parts.append('<rect width="880" height="320" fill="white"/>')
    for number, resource in enumerate(curves):
        row, column = divmod(number, 3)
        parts.append(f'<g transform="translate({45 + 290 * column} {25 + 145 * row})">')
        parts += [*panel(resource, curves[resource], faults, seconds), "</g>"]
    names = " ".join(f'<tspan fill="{COLOURS[it]}" font-weight="bold">— {it}</tspan>' for it in MEMBERS)
    parts.append(f'<text x="45" y="308">{names} · n1 is never restarted. Ticks are faults. The shaded third is not judged.</text>')
    return "\n".join([*parts, "</svg>\n"])


def report(directory: Path) -> bool:
    """Returns whether the run has passed."""
    lines = [json.loads(it) for it in (directory / "samples.jsonl").read_text().splitlines()]
    run = lines[0]["run"]
    seconds = run["seconds"]

    def values(field: str) -> list[Any]:
        return [it[field] for it in lines if field in it]

    def curve(field: str, name: str) -> Curve:
        return [(it["at"], it[field]) for it in lines if it.get("of") == name and field in it and it["at"] <= seconds]

    curves = {it: {name: curve(it, name) for name in (["archive"] if it == "archive_mib" else MEMBERS)} for it in ALLOWANCES}
    failures = values("failure") + [f"the audit of the {it} has not passed" for it in AUDITS if it not in values("passed")]
    levels = []
    if seconds < JUDGED_SECONDS_MIN:
        print("not judged: whether resources level off, which takes an hour")
    else:
        for resource, owners in curves.items():
            for name, points in owners.items():
                verdict = judge(resource, points, seconds)
                print(f"{resource:12} {name:8} {verdict.middle!s:>7} -> {verdict.last!s:>7}  {verdict.outcome}")
                levels.append({"resource": resource, "of": name, **asdict(verdict)})
                if verdict.outcome != "level":
                    failures.append(f"{resource} of {name}: {verdict.outcome}")
    leads = [value for _, value in curve("leads_system", "n1")]
    result = run | {
        "failures": failures,
        "audits_passed": values("passed"),
        "faults": values("fault"),
        "n1_leads_system_share": round(fmean(leads), 2) if leads else None,
        "work": next(reversed(values("work")), None),
        "levels": levels or None,
    }
    (directory / "result.json").write_text(json.dumps(result, indent=1) + "\n")
    (directory / "curves.svg").write_text(picture(curves, [it["at"] for it in lines if "fault" in it], seconds))
    print(*(f"FAILED  {it}" for it in failures), f"result.json and curves.svg are in {directory}", sep="\n")
    return not failures


if __name__ == "__main__":
    sys.exit(not report(Path(sys.argv[1])))
