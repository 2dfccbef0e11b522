"""Runs the blocks of the manual's runbooks, and compares what they print with the pages. It needs root."""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import page
from play import NAMESPACES

HERE = Path(__file__).resolve().parent
DOCS = HERE.parents[2] / "docs"
# Scenes that the manual does not print. Each file has the name of the page whose prose it checks.
UNPUBLISHED = HERE / "unpublished"
# `e2e login recipe` runs this page, with the Python clients that it needs.
RUN_ELSEWHERE = {"operating/two-teams.md"}


def all_pages() -> list[str]:
    """Returns the operating and migrating pages, and any other that has a scene."""
    names = {str(path.relative_to(DOCS)): path for path in sorted(DOCS.glob("*/*.md"))}
    chosen = [name for name, path in names.items() if name.startswith(("operating/", "migrating/")) or "\n<!-- scene:" in path.read_text()]
    chosen += [str(path.relative_to(UNPUBLISHED)) for path in UNPUBLISHED.glob("*/*.md")]
    return sorted({name for name in chosen if name not in RUN_ELSEWHERE and not name.startswith("internals/")})


def files_of(name: str) -> list[Path]:
    """Returns a page, and the file of its unpublished scenes if it has one."""
    return [DOCS / name, *([UNPUBLISHED / name] if (UNPUBLISHED / name).exists() else [])]


def play(text: str, index: int, programs: dict[str, str]) -> list[dict[str, str | int]]:
    """Plays one scene of a page in new namespaces, and returns a report for each step that ran."""
    with tempfile.TemporaryDirectory(dir="/tmp") as root:
        task = json.dumps({"root": root, "page": text, "scene": index, "programs": programs})
        command = [*NAMESPACES, sys.executable, "-B", str(HERE / "play.py")]
        played = subprocess.run(command, input=task, stdout=subprocess.PIPE, text=True, check=True)
    return [json.loads(line) for line in played.stdout.splitlines()]


def run_page(selection: str, programs: dict[str, str], update: bool, verbose: bool) -> bool:
    """Plays the scenes of PAGE or PAGE#WORDS, and returns whether all went as the page says."""
    name, _, words = selection.partition("#")
    if words and not any(select(path.read_text(), words) for path in files_of(name)):
        raise page.PageError(f"no scene of {name} has {words!r} in its heading")
    results = [run_file(path, words, programs, update, verbose) for path in files_of(name)]
    return all(results)


def select(text: str, words: str) -> list[tuple[int, page.Scene]]:
    """Returns the scenes that have `words` in their heading, each with its index."""
    return [(index, scene) for index, scene in enumerate(page.scenes(text)) if words.lower() in scene.heading.lower()]


def run_file(path: Path, words: str, programs: dict[str, str], update: bool, verbose: bool) -> bool:
    """Plays the selected scenes of one file, and returns whether all went as it says."""
    name, text = path.relative_to(DOCS.parent), path.read_text()
    passed, changed = True, []
    for index, scene in select(text, words):
        began, faults = time.monotonic(), 0
        for step, report in zip(scene.steps, play(text, index, programs), strict=False):
            where = f"{name}:{step.block.start + 1}:\n{step.block.text}"
            if "logs" in report:
                print(f"{where}exited with {report['status']}, and printed:\n{report['printed']}{report['logs']}")
            elif not report["is_shown"]:
                print(f"{where}printed something other than the page shows:\n{report['printed']}")
                changed.append((step, str(report["printed"])))
            elif verbose:
                print(f"{where}printed:\n{report['printed']}")
            faults += "logs" in report or not report["is_shown"]
        print(f"runbooks: {name}, {scene.heading}: {'FAILED' if faults else 'as written'} ({time.monotonic() - began:.0f} s)", flush=True)
        passed &= not faults
    if update and changed:
        path.write_text(page.with_outputs(text, changed))
    return passed


def main() -> int:
    """Runs the pages. One that fails does not stop the others."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs="*", help="such as operating/members.md, or operating/recovery.md#mirror for one scene")
    parser.add_argument("--program", action="append", default=[], metavar="NAME=FILE", help="a program, or a directory of libraries, for the machines")
    parser.add_argument("--update", action="store_true", help="write each output that differs into its page")
    parser.add_argument("--verbose", action="store_true", help="also print the outputs that are right")
    options = parser.parse_args()
    programs = {name: str(Path(path).resolve()) for name, path in (program.split("=", 1) for program in options.program)}
    failed = [name for name in options.pages or all_pages() if not run_page(name, programs, options.update, options.verbose)]
    if failed:
        print(f"runbooks: failed in {', '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
