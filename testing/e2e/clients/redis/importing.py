# mypy: disallow-untyped-defs
"""What the checks of imports share: a source that can be restarted, a running import, and a runner."""

import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from following import Cluster, serves
from relay import Relay
from resp import Connection
from starter import free_port, wait_until


def without(*commands: str) -> tuple[str, ...]:
    return tuple(word for command in commands for word in ("--rename-command", command, ""))


HOSTED = without("SYNC", "PSYNC", "CONFIG", "DEBUG")


@contextmanager
def proxy(port: int, alter: Callable[[bytes], bytes]) -> Iterator[int]:
    """Yields the port of a proxy that passes all data through `alter`."""
    with closing(Relay([port], lambda data, _: alter(data))) as relay:
        yield relay.port


class Source:
    """A server that keeps its port and its directory across restarts."""

    def __init__(self, program: str, directory: Path, flags: tuple[str, ...]) -> None:
        self.port, self.directory = free_port(), directory
        self.url, self.log = f"redis://127.0.0.1:{self.port}", directory / "log"
        self.command = [program, "--bind", "127.0.0.1", "--port", str(self.port), "--logfile", "log"]
        self.command += ["--save", "", "--repl-diskless-sync-delay", "0", *flags]

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, cwd=self.directory)
        wait_until(lambda: serves(self.port))
        self.client = Connection(self.port)

    def lift_fence(self) -> None:
        """As an operator does who goes back after a cut-over."""
        self.client.call("config set min-replicas-to-write 0")

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait(120)


class Import:
    """`althing import --follow`, or another command that runs for long."""

    def __init__(self, command: list[str], log: Path) -> None:
        self.log, self.read_len, self.peak_mib = log, 0, 0
        with log.open("w") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)

    def runs(self) -> bool:
        """Also samples its memory, without the program's code."""
        if self.process.poll() is not None:
            return False
        for kib in re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text()):
            self.peak_mib = max(self.peak_mib, int(kib) >> 10)
        return True

    def await_words(self, words: str, seconds: float = 120) -> None:
        """They must follow the words that were last awaited."""
        try:
            wait_until(lambda: words in self.log.read_text()[self.read_len :] or not self.runs(), seconds)
        finally:
            said = self.log.read_text()
            assert words in said[self.read_len :], (words, said)
        self.read_len = said.index(words, self.read_len) + len(words)

    def await_end(self, status: int, words: str, seconds: float = 120) -> None:
        self.await_words(words, seconds)
        assert self.process.wait(120) == status, self.log.read_text()

    def cut_over(self, status: int = 0, words: str = "none differs", seconds: float = 120) -> None:
        self.process.send_signal(signal.SIGINT)
        self.await_end(status, words, seconds)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Fixture:
    """Each method `check_…` of a subclass gets an empty keyspace. What it starts ends with it."""

    def __init__(self, cluster: Cluster, peer: str, stack: ExitStack) -> None:
        self.cluster, self.program, self.stack = cluster, os.environ[f"{peer.upper()}_SERVER"], stack
        self.target = Connection(cluster.ports[0])
        self.target.pipeline(["flushall", "function flush"])

    @classmethod
    def run(cls, cluster: Cluster, peers: list[str], only: str) -> None:
        for peer in peers:
            for name, check in vars(cls).items():
                if name.startswith("check_") and only in name:
                    with ExitStack() as stack:
                        check(cls(cluster, peer, stack))
                    print(f"ok   {peer}:", name.removeprefix("check_").replace("_", " "), flush=True)

    def directory(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory()))

    def source(self, *flags: str) -> Source:
        source = Source(self.program, self.directory(), flags)
        self.stack.callback(source.stop)
        source.start()
        return source

    def replica(self, primary: Source, *flags: str) -> Source:
        replica = self.source("--replicaof", "127.0.0.1", str(primary.port), *flags)
        wait_until(lambda: replica.client.info("master_link_status") == "up")
        return replica

    def start(self, *arguments: str) -> Import:
        running = Import(self.cluster.command(*arguments), self.directory() / "log")
        self.stack.callback(running.kill)
        return running

    def start_import(self, *arguments: str) -> Import:
        return self.start("import", "--follow", *arguments)

    def follow(self, *arguments: str) -> Import:
        running = self.start_import("--skip-plan", *arguments)
        running.await_words("following;")
        return running

    def althing(self, status: int, *arguments: str) -> str:
        done = subprocess.run(self.cluster.command(*arguments), capture_output=True, text=True, check=False)
        assert done.returncode == status, done
        return done.stdout + done.stderr

    def order(self, source: Source) -> None:
        """Writes to the source, and waits until the copy has that."""
        count = source.client.call("rpush orders a")
        wait_until(lambda: self.target.call("llen orders") == count)
