"""Compares what a command printed with what a page shows."""

import re

# Values that differ from run to run. A page shows one real value, and any other of the same kind matches it.
KINDS = {
    "time": r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?Z?|\d{8}T\d{6}Z(?:-[0-9a-f]{4,8}\b)?",
    "revision": r"(?<=revision )\d+",
    "id": r"\b[0-9a-f]{8,}\b|(?<![\w.-])(?:d|\d+)-\d+\b|\b0x[0-9a-f]+\b",
    "size": r"\b\d+(?:\.\d+)? ?(?:B|[KMG]iB|[kKMG]B|bytes)\b",
    "duration": r"\b\d+(?:\.\d+)? ?(?:µs|ms|s|m|h)\b",
    "version": r"(?<![\d.])\d+\.\d+\.\d+(?!\.?[\d…])",
}
# Further kinds, which a block asks for with `varies=`.
OPTIONAL_KINDS = {"members": r"\bn\d\b(?: \(\w\))?", "numbers": r"(?<![\w.:])\d+(?:[.,]\d+)?(?!\.?\d)"}
# A reader copies values of these kinds into later commands.
COPIED_KINDS = ("time", "id")
# What `can-stop --wait` prints before its answer, if it has to wait.
WAITING = re.compile(r"^(?:waiting for .*\n)+(?=\S+ can stop:)", re.MULTILINE)


def lines(text: str) -> list[str]:
    """Returns the lines that are not empty, with single spaces between their words."""
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def match(shown: str, printed: str, varies: list[str], unordered: bool = False) -> dict[str, str] | None:
    """Returns None if `printed` is not what the page shows, and otherwise the printed ids and times by the shown ones.

    `…` stands for any text within a line, and alone on a line for any number of lines. If `unordered`, the lines and the
    items of comma-separated lists may come in any order.
    """
    kinds = KINDS | {name: OPTIONAL_KINDS[name] for name in varies}
    variable = re.compile("|".join(f"(?P<{name}>{pattern})" for name, pattern in kinds.items()))
    shown_lines, printed_lines = lines(shown), lines(WAITING.sub("", printed))
    if unordered:
        for group in (shown_lines, printed_lines):
            group[:] = (re.sub(r"\S+,\S+", lambda items: ",".join(sorted(items[0].split(","))), line) for line in group)
            group.sort(key=lambda line: variable.sub("", line))
    pattern, copied = "", []
    for line in shown_lines:
        if line == "…":
            pattern += r"(?:.*\n)*?"
            continue
        end = 0
        for value in variable.finditer(line):
            kind = str(value.lastgroup)
            if kind == "id" and value[0].isdigit():
                if "numbers" not in varies:
                    continue
                kind = "numbers"
            pattern += _literal(line[end : value.start()]) + ("(" if kind in COPIED_KINDS else "(?:") + kinds[kind] + ")"
            if kind in COPIED_KINDS:
                copied.append(value[0])
            end = value.end()
        pattern += _literal(line[end:]) + r"\n"
    found = re.fullmatch(pattern, "".join(line + "\n" for line in printed_lines))
    return None if found is None else dict(zip(copied, found.groups(), strict=True))


def substitute(commands: str, values: dict[str, str]) -> str:
    """Returns the commands as a reader would type them: with the ids and times that this run printed."""
    return re.sub("|".join(KINDS[kind] for kind in COPIED_KINDS), lambda value: values.get(value[0], value[0]), commands)


def _literal(text: str) -> str:
    return ".*".join(map(re.escape, text.split("…")))
