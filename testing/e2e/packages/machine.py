"""A machine made of namespaces, on which a test may install packages and run systemd or a kubelet.

It has its own files, processes, network and control groups. Its network has no way out, and nothing of it is left afterwards.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

CHECKOUT = Path(__file__).resolve().parents[3]
CGROUPS = Path("/sys/fs/cgroup")
NAMESPACES = ["--mount", "--net", "--pid", "--cgroup", "--uts", "--ipc"]
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/scratch", "container": "althing-test"}

T = TypeVar("T")


class Failed(Exception):
    """A command has failed, or a check does not hold."""


def check(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def run(*command: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, input=stdin, cwd=cwd, capture_output=True, text=True, check=False)
    check(done.returncode == 0, f"`{' '.join(map(str, command))}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def eventually(attempt: Callable[[], T], seconds: float = 240, pause: float = 1) -> T:
    """Repeats `attempt` while it fails. Only a failing test reaches the limit, even on a busy machine."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(Failed, OSError):
            return attempt()
        time.sleep(pause)
    return attempt()


def expect_failure(attempt: Callable[[], object], reason: str) -> None:
    try:
        attempt()
    except Failed as failure:
        check(reason in str(failure), f"expected a failure that says {reason!r}, and got: {failure}")
    else:
        raise Failed(f"expected a failure that says {reason!r}, and there was none")


def make_certificate(directory: Path, names: str) -> None:
    """Writes tls.crt and tls.key for the subject alternative names `names`, and their ca.crt unless it is there."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    if not (directory / "ca.crt").exists():
        run(*request, "-keyout", "ca.key", "-out", "ca.crt", "-subj", "/CN=althing-ca", cwd=directory)
    signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}"]
    run(*request, "-keyout", "tls.key", "-out", "tls.crt", "-subj", "/CN=althing", *signed, cwd=directory)


def is_inside() -> bool:
    return Path("/run/althing-test-machine").exists()


def run_again_inside(init: Sequence[str], visible: Sequence[Path]) -> int:
    """Boots a machine with `init` as its first process, runs this script on it, and returns the script's exit code.

    The checkout and the directories `visible` keep their paths, and are read-only.
    """
    check(os.geteuid() == 0, "this test needs root")
    # So that the machine is removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="althing-e2e-machine-") as directory, own_cgroups() as groups:
        unshare = ["unshare", "--fork", "--kill-child", *NAMESPACES, "bash", str(Path(__file__).with_name("machine.sh"))]
        paths = sorted({str(path) for path in (CHECKOUT, *visible)})
        first = subprocess.Popen([*joining(groups), *unshare, directory, *paths, "--", *init], env=ENVIRONMENT, stdin=subprocess.DEVNULL)
        try:
            while not Path(directory, "scratch/booted").exists():
                check(first.poll() is None, "the machine has not booted")
                time.sleep(0.1)
            pid = Path(f"/proc/{first.pid}/task/{first.pid}/children").read_text().strip()
            leaves = [make_cgroup(group / "test") for group in groups]
            nsenter = ["nsenter", "--target", pid, *NAMESPACES, "--", "/usr/bin/python3", "-B", "-u"]
            arguments = [str(Path(word).resolve()) if Path(word).is_file() else word for word in sys.argv]
            return subprocess.run([*joining(leaves), *nsenter, *arguments], env=ENVIRONMENT, check=False).returncode
        finally:
            # The kernel ends every process of a PID namespace with the first.
            first.kill()
            first.wait()


@contextlib.contextmanager
def own_cgroups() -> Iterator[list[Path]]:
    """A new group in each hierarchy. Where it can, it lies below this process's group, whose limits then hold for the machine."""
    name = f"althing-e2e-{os.getpid()}"
    if (CGROUPS / "cgroup.controllers").exists():
        # A group of version 2 that has processes cannot pass controllers on. Only the root can.
        parents = [CGROUPS]
    else:
        memberships = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        parents = [CGROUPS / (controllers.removeprefix("name=") or "unified") / group[1:] for _, controllers, group in memberships]
    groups = [parent / name for parent in parents if parent.is_dir()]
    try:
        yield [make_cgroup(group) for group in groups]
    finally:
        eventually(lambda: remove_cgroups(groups), seconds=60, pause=0.2)


def make_cgroup(group: Path) -> Path:
    group.mkdir()
    # A cpuset of version 1 begins empty, and then takes no process.
    for file in ("cpuset.cpus", "cpuset.mems"):
        if (group / file).exists() and (group.parent / file).exists():
            (group / file).write_text((group.parent / file).read_text())
    return group


def joining(groups: Sequence[Path]) -> list[str]:
    """The words that run the command after them in `groups`."""
    script = 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs"; shift; done; shift; exec "$@"'
    return ["sh", "-ec", script, "sh", *map(str, groups), "--"]


def remove_cgroups(groups: Sequence[Path]) -> None:
    for group in groups:
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
