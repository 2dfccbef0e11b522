"""A cluster of one with a Redis keyspace, on the loopback interface."""

import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from peers import Connection, Refusal, free_port, wait_until


class Member:
    def __init__(self, program: str, directory: Path) -> None:
        ports: set[int] = set()
        while len(ports) < 3:
            ports.add(free_port())
        self.port, client, peer = ports
        self.log = directory / "log"
        self.command = [program, "serve", f"--data-dir={directory / 'data'}", f"--listen=redis=127.0.0.1:{self.port}"]
        self.command += [f"--{it}-client-urls=http://127.0.0.1:{client}" for it in ("listen", "advertise")]
        self.command += [f"--{it}-peer-urls=http://127.0.0.1:{peer}" for it in ("listen", "initial-advertise")]
        self.process = self.spawn()

    def spawn(self) -> subprocess.Popen[bytes]:
        with self.log.open("a") as log:
            return subprocess.Popen(self.command, stdout=log, stderr=log)

    def serves(self) -> bool:
        assert self.process.poll() is None, f"the member has ended:\n{self.log.read_text()[-4000:]}"
        try:
            connection = Connection(self.port)
            reply = connection.pipeline(["del probe"])[0]
        except OSError:
            return False
        connection.close()
        return not isinstance(reply, Refusal)

    def end(self, how: signal.Signals) -> None:
        self.process.send_signal(how)
        self.process.wait()

    def restart(self, how: signal.Signals) -> None:
        self.end(how)
        self.process = self.spawn()
        wait_until(self.serves)


@contextmanager
def new_member(program: str) -> Iterator[Member]:
    with tempfile.TemporaryDirectory() as directory:
        member = Member(program, Path(directory))
        try:
            wait_until(member.serves)
            yield member
        finally:
            member.end(signal.SIGKILL)
