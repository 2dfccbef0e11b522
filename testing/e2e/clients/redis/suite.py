# mypy: disallow-untyped-defs
"""Runs Redis' own test suite against a member.

Every test must pass, or stand with its reason in suite_differences.txt.
The suite flushes whatever it finds on its ports, so this needs a network namespace of its own.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from member import new_member

# The others run only against a server that the suite starts itself. The slowest come first.
FILES = [
    "type/zset", "type/set", "scripting", "type/stream", "scan", "hyperloglog", "sort", "type/list", "type/list-3",
    "type/string", "type/hash", "geo", "bitops", "bitfield", "latency-monitor", "lazyfree", "type/stream-cgroups",
    "type/incr", "expire", "keyspace", "pubsub", "multi", "quit", "protocol", "functions", "tracking", "introspection",
    "introspection-2", "pause", "other", "dump", "slowlog", "info-command",
]

TAGS = "-slow -needs:debug -needs:repl -needs:save -needs:pfdebug"

# Files that run at once, each against its own member. They mostly wait for replies.
JOBS = 4

# The suite's own ports. Each file gets a range.
BASE_PORT = 11_000
PORTS_PER_FILE = 100


@dataclass(frozen=True)
class Listed:
    file: str
    test: str
    # It would wait for ever, or spoil the tests after it. It counts as failed.
    is_left_out: bool


@dataclass(frozen=True)
class Tally:
    passed: int
    listed: int
    # A file that does not run to its end counts as one.
    unexplained: int


def listed_differences() -> list[Listed]:
    lines = Path(__file__).with_name("suite_differences.txt").read_text().splitlines()
    rows = [line.split(": ", 1) for line in lines if line and not line.startswith("#")]
    return [Listed(file.split()[0], test, file.endswith("(left out)")) for file, test in rows]


def run(source: Path, file: str, port: int, left_out: list[str]) -> str:
    command = ["tclsh", "tests/test_helper.tcl", "--single", f"unit/{file}", "--host", "127.0.0.1", "--port", str(port)]
    command += ["--baseport", str(BASE_PORT + FILES.index(file) * PORTS_PER_FILE), "--portcount", "10", "--clients", "1"]
    command += ["--tags", TAGS, "--timeout", "600", "--ignore-encoding", "--ignore-digest", "--durable"]
    command += [word for test in left_out for word in ("--skiptest", test)]
    with tempfile.TemporaryDirectory() as directory:
        # The suite empties its tests/tmp when it starts, so each run gets a copy.
        shutil.copytree(source / "tests", Path(directory) / "tests")
        done = subprocess.run(command, cwd=directory, env=os.environ | {"TERM": "dumb"}, capture_output=True, check=False)
    return (done.stdout + done.stderr).decode(errors="replace")


def judge(althing: str, source: Path, file: str) -> Tally:
    listed = {it.test: it for it in listed_differences() if it.file == file}
    with new_member(althing) as member:
        output = run(source, file, member.port, [test for test, it in listed.items() if it.is_left_out])
        assert member.process.poll() is None, f"{file} ended the member"
    passed = len(re.findall(r"^\[ok]", output, re.MULTILINE))
    failures = re.findall(r"^\[(?:err|skip)]: (.*?)(?: in tests/\S+\n(.*))?$", output, re.MULTILINE)
    explained = [test for test, _ in failures if test in listed]
    unexplained = [f"{test}\n        {message:.300}" for test, message in failures if test not in listed]
    if "The End" not in output or re.search(r"^\[(exception|TIMEOUT)]", output, re.MULTILINE):
        unexplained.append(f"the file did not run to its end\n{output[-1500:]}")
    report = [f"{file}: {passed} of {passed + len(failures)}", *(f"    FAILS: {it}" for it in unexplained)]
    report += [f"    listed, but did not fail: {test}" for test in listed if test not in explained]
    print("\n".join(report), flush=True)
    return Tally(passed, len(explained), len(unexplained))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program")
    parser.add_argument("source", type=Path, help="the directory of Redis' source")
    parser.add_argument("--only", action="append", choices=FILES, metavar="FILE", help="such as type/zset")
    options = parser.parse_args()
    with ThreadPoolExecutor(JOBS) as pool:
        tallies = list(pool.map(lambda file: judge(options.althing, options.source, file), options.only or FILES))
    passed = sum(it.passed for it in tallies)
    listed = sum(it.listed for it in tallies)
    unexplained = sum(it.unexplained for it in tallies)
    print(f"{passed} tests pass, {listed} fail for a listed reason, and {unexplained} failures are unexplained")
    return int(unexplained > 0)


if __name__ == "__main__":
    sys.exit(main())
