"""Free ports, polling, meters, and clusters on the loopback interface, for all suites in Python. Each directory that needs it has a link to it."""

import itertools
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

# Above the ports of the clusters in Rust, and below those that the kernel gives to outgoing connections.
ALL_PORTS = range(19_000, 20_000)
# The gate gives the suites that run side by side different lanes.
LANES = 4
LANE = os.environ.get("ALTHING_TEST_LANE")
PORTS = ALL_PORTS if LANE is None else ALL_PORTS[int(LANE) :: LANES]
turns = itertools.count(random.SystemRandom().randrange(len(PORTS)))


def free_port() -> int:
    """A process gets each port once, until it has had them all."""
    for turn in itertools.islice(turns, len(PORTS)):
        port = PORTS[turn % len(PORTS)]
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
    raise OSError("no loopback port is free")


def wait_until(
    condition: Callable[[], object], seconds: float = 120, *, what: str = "it holds", despite: tuple[type[Exception], ...] = ()
) -> None:
    """An error of the kinds in `despite` counts as "not yet"."""
    deadline, pause = time.monotonic() + seconds, 0.004
    while True:
        with suppress(*despite):
            if condition():
                return
        assert time.monotonic() < deadline, f"waited {seconds} s in vain until {what}"
        time.sleep(pause)
        pause = min(2 * pause, 0.05)


def cpu_seconds(pid: int) -> float:
    """Of all threads, including those that have ended."""
    # Linux' id of the clock that counts a process' CPU time.
    return time.clock_gettime(~pid << 3 | 2)


def resident_bytes(pid: int) -> int:
    """Without the pages of files."""
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) << 10


class Member:
    """One process of `althing serve`. A suite adds its clients in a subclass."""

    process: subprocess.Popen[bytes]

    def __init__(self, program: str, directory: Path, name: str, listen: Sequence[str]) -> None:
        self.program, self.directory, self.name = program, directory, name
        self.client_port = free_port()
        self.url, self.peer_url = f"http://127.0.0.1:{self.client_port}", f"http://127.0.0.1:{free_port()}"
        self.ports = {it: free_port() for it in listen}
        self.log = directory / f"{name}.log"
        self.serve = [program, "serve", f"--name={name}", f"--data-dir={directory / name}"]
        self.serve += [f"--{it}-client-urls={self.url}" for it in ("listen", "advertise")]
        self.serve += [f"--{it}-peer-urls={self.peer_url}" for it in ("listen", "initial-advertise")]
        self.serve += [f"--listen={it}=127.0.0.1:{port}" for it, port in self.ports.items()]

    @classmethod
    @contextmanager
    def cluster(
        cls,
        program: str,
        size: int = 1,
        listen: Sequence[str] = (),
        flags: Sequence[str] = (),
        launcher: Callable[[str], Sequence[str]] = lambda _: (),
    ) -> Iterator[list[Self]]:
        """Starts members, without waiting for them. Each has a port for the keyspaces or services in `listen`.

        `launcher` returns, for a member's name, a command that the member's is appended to. An error prints the ends of the logs.
        """
        with tempfile.TemporaryDirectory(prefix="althing-e2e-") as directory, ExitStack() as cleanup:
            members = [cls(program, Path(directory), f"n{number + 1}", listen) for number in range(size)]
            peers = ",".join(f"{it.name}={it.peer_url}" for it in members)
            for member in members:
                member.serve = [*launcher(member.name), *member.serve, f"--initial-cluster={peers}", *flags]
                member.start()
                cleanup.callback(member.stop)
            try:
                yield members
            except Exception:
                for member in members:
                    print(f"the end of the log of {member.name}:", *member.log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
                raise

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.serve, stdout=log, stderr=log)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait()

    def assert_runs(self) -> None:
        assert self.process.poll() is None, f"{self.name} has ended"
