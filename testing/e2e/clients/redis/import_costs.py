"""The cost of importing a million small keys, beside Valkey 9's loading of the same file. Argument: the program."""

# mypy: disallow-untyped-defs

import random
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from member import new_member
from peers import server
from starter import cpu_seconds

KEYS = 1_000_000
KEYS_PER_COMMAND = 500
RATIO_MAX = 5


def save_keys(directory: str) -> None:
    rng = random.Random(1)
    with server("valkey", "--dir", directory) as valkey:
        for _ in range(KEYS // KEYS_PER_COMMAND):
            pairs = (f"key:{rng.randbytes(8).hex()} {rng.randbytes(25).hex()}" for _ in range(KEYS_PER_COMMAND))
            valkey.call(f"mset {' '.join(pairs)}")
        valkey.call("save")


def load_seconds(directory: str) -> float:
    with server("valkey", "--dir", directory) as valkey:
        assert valkey.call("dbsize") == KEYS
        return cpu_seconds(int(valkey.info("process_id")))


def children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def written_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().split("wchar:")[1].split()[0])


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, new_member(sys.argv[1]) as member:
        save_keys(directory)
        theirs, file, pid = load_seconds(directory), Path(directory, "dump.rdb"), member.process.pid
        seconds_before, bytes_before = cpu_seconds(pid) + children_seconds(), written_bytes(pid)
        subprocess.run([member.program, "--endpoints", member.url, "import", file], check=True)
        time.sleep(1)  # for work that was put off
        ours = cpu_seconds(pid) + children_seconds() - seconds_before
        written = (written_bytes(pid) - bytes_before) / file.stat().st_size
    print(f"import: {ours:.1f} s in the command and the member, {ours / theirs:.1f} times Valkey's; it wrote {written:.1f} times the file")
    assert ours <= RATIO_MAX * theirs, "an import takes too much CPU time"


if __name__ == "__main__":
    main()
