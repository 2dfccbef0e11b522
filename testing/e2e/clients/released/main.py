"""main.py ALTHING [RELEASE...]: the services' data of each release opens, is raised, and is restored.

Each file in data/ has what a killed cluster of three left behind: two of its data directories, a backup, an archive if the release had
one, and the release's own answers to the reads of `reads.py`. The third member is missing on purpose, so a quorum must raise the data.
These files are never rewritten.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from reads import PORTS, READERS, Member, RefusedError

DATA = Path(__file__).parent / "data"
MEMBERS = (1, 2, 3)
# The cluster version of the last release. Older data is raised to it, and no further.
OLDEST_SERVED = 7
# A member refuses or times out until its groups have elected leaders and replayed their logs. That of 0.2.0 has scripts which take a
# development build many seconds of CPU.
PATIENCE_SECONDS = 300


def once_served(call: Callable[[], Any]) -> Any:
    """The first answer that is no error. A wrong answer is never asked for again."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return call()
        except (OSError, RefusedError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def serve_command(althing: str, number: int) -> list[str]:
    client, peer = f"http://127.0.0.1:2{number}79", f"http://127.0.0.1:2{number}80"
    settings = {
        "name": f"n{number}",
        "data-dir": f"n{number}",
        "zone": f"z{number}",
        "allow-outbound": "127.0.0.1",
        "initial-cluster": ",".join(f"n{other}=http://127.0.0.1:2{other}80" for other in MEMBERS),
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "listen": ",".join(f"{name}=127.0.0.1:{port + number}" for name, port in PORTS.items()),
    }
    return [althing, "serve", *(f"--{name}={value}" for name, value in settings.items())]


@contextmanager
def running(althing: str, root: Path, numbers: tuple[int, ...]) -> Iterator[list[Member]]:
    processes = []
    try:
        for number in numbers:
            with (root / f"n{number}.log").open("w") as log:
                processes.append(subprocess.Popen(serve_command(althing, number), cwd=root, stdout=log, stderr=log))
        yield [Member(althing, number) for number in numbers]
    except Exception:
        print(*(root / "n1.log").read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
        raise
    finally:
        for process in processes:
            process.kill()
            process.wait()
        for number in numbers:
            shutil.rmtree(root / f"n{number}", ignore_errors=True)


def has_fields(found: Any, expected: Any) -> bool:
    if isinstance(found, dict) and isinstance(expected, dict):
        return all(has_fields(found.get(name), value) for name, value in expected.items())
    return bool(found == expected)


def compare(member: Member, expected: dict[str, Any], when: str) -> None:
    for name, stored in expected.items():
        found = json.loads(json.dumps(once_served(partial(READERS[name], member))))
        # A later release may show more fields of a route.
        is_same = has_fields(found, stored) if name == "route" else found == stored
        assert is_same, f"{when}, n{member.number} has other data for {name}:\n{found!s:.2000}\nand not\n{stored!s:.2000}"


def versions(member: Member) -> set[int]:
    status = json.loads(member.command("upgrade status"))
    return {status["version"], *(group["version"] for group in status["groups"])}


def check_directories(althing: str, root: Path, expected: dict[str, Any]) -> None:
    with running(althing, root, MEMBERS[:2]) as members:
        for member in members:
            compare(member, expected, "after the start")
        assert members[0].redis("set after upgrade") == "OK"
        # A group's version shows once its replicas have written their checkpoints.
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (found := once_served(partial(versions, members[0]))) != {OLDEST_SERVED}:
            assert time.monotonic() < deadline, f"the groups are at the versions {found}"
            time.sleep(0.1)


def check_restore(althing: str, root: Path, expected: dict[str, Any], source: str) -> None:
    with running(althing, root, MEMBERS) as members:
        for member in members:
            # The ports create their keyspaces, which a restore would race with.
            once_served(partial(member.redis, "dbsize"))
            once_served(member.memcached)
        members[0].command(f"snapshot restore {root / source}")
        compare(members[-1], expected, f"after a restore of the {source}")


def main() -> None:
    althing = str(Path(sys.argv[1]).resolve())
    archives = [DATA / f"{release}.tar.xz" for release in sys.argv[2:]] or sorted(DATA.glob("*.tar.xz"))
    assert archives, f"{DATA} is empty"
    for archive in archives:
        with tempfile.TemporaryDirectory() as scratch:
            root = Path(scratch)
            subprocess.run(["tar", "--no-same-owner", "-C", root, "-xf", archive], check=True)
            expected = json.loads((root / "expected.json").read_text())
            check_directories(althing, root, expected)
            sources = [source for source in ("backup", "archive") if (root / source).exists()]
            for source in sources:
                check_restore(althing, root, expected, source)
        print(f"ok: {archive.name} opens without its third member, and so does its {' and its '.join(sources)}", flush=True)


if __name__ == "__main__":
    main()
