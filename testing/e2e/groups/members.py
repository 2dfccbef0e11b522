"""Members on loopback, what their processes use, and a minimal client of Redis Cluster."""

import json
import os
import re
import socket
import subprocess
import urllib.request
from contextlib import ExitStack, suppress
from io import BufferedRWPair
from pathlib import Path
from typing import Any, NamedTuple


class Usage(NamedTuple):
    threads: int
    sockets: int
    descriptors: int
    resident_bytes: int
    cpu_seconds: float
    # Those of the threads that exist now.
    switches: int


class Member:
    def __init__(self, althing: Path, directory: Path, name: str, client_port: int, redis_port: int, flags: list[str]) -> None:
        self.althing, self.name, self.redis_port = althing, name, redis_port
        self.url, self.log = f"http://127.0.0.1:{client_port}", directory / f"{name}.log"
        self.flags = ["--name", name, "--data-dir", str(directory / name), "--listen-client-urls", self.url, *flags]
        self.process: subprocess.Popen[bytes] | None = None

    @staticmethod
    def plan(althing: Path, directory: Path, count: int, redis_keyspace: str) -> list["Member"]:
        with ExitStack() as held:
            ports = [held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3 * count)]
        peers = {f"n{number + 1}": f"http://127.0.0.1:{ports.pop()}" for number in range(count)}
        cluster = ",".join(f"{name}={url}" for name, url in peers.items())
        members = []
        for name, url in peers.items():
            client, redis = ports.pop(), ports.pop()
            flags = ["--listen-peer-urls", url, "--initial-cluster", cluster, "--listen", f"{redis_keyspace}=127.0.0.1:{redis}"]
            members.append(Member(althing, directory, name, client, redis, flags))
        return members

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([self.althing, "serve", *self.flags], stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def command(self, *arguments: str, succeeds: bool = True) -> str:
        done = subprocess.run([self.althing, "--endpoints", self.url, *arguments], capture_output=True, text=True, check=False)
        assert (done.returncode == 0) == succeeds, f"{arguments}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def is_ready(self) -> bool:
        return self.get("/readyz") is not None

    def groups(self) -> list[dict[str, Any]]:
        """Its replicas of all groups but group 0; none if it does not answer."""
        return list(json.loads(self.get("/althing/v1/status") or "{}").get("groups", []))

    def applied(self) -> list[int]:
        """The applied index of each group but those of `default` and `system`."""
        return [group["applied"] for group in self.groups() if group["keyspace"] != "system"]

    def get(self, path: str) -> bytes | None:
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(self.url + path, timeout=10) as response:
                return bytes(response.read())
        except OSError:
            return None

    def usage(self) -> Usage:
        assert self.process and self.process.poll() is None, f"{self.name} has ended"
        root = Path(f"/proc/{self.process.pid}")
        stat = (root / "stat").read_text().rpartition(")")[2].split()
        files, switches = [], 0
        # Descriptors and threads may go away while they are listed.
        for descriptor in (root / "fd").iterdir():
            with suppress(OSError):
                files.append(os.readlink(descriptor))
        for thread in (root / "task").iterdir():
            with suppress(OSError):
                switches += int(re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", (thread / "status").read_text(), re.MULTILINE)[0])
        return Usage(
            threads=int(stat[17]),
            sockets=sum(file.startswith("socket:") for file in files),
            descriptors=len(files),
            resident_bytes=int(stat[21]) * os.sysconf("SC_PAGE_SIZE"),
            cpu_seconds=(int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK"),
            switches=switches,
        )

    def log_tail(self) -> str:
        return "\n".join(self.log.read_text().splitlines()[-20:]) if self.log.exists() else ""


class Redis(ExitStack):
    """Sends each command to one member first, and follows its redirections."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self.port = port
        self.connections: dict[int, BufferedRWPair] = {}

    def call(self, *words: str) -> str | None:
        port = self.port
        for _ in range(10):
            if port not in self.connections:
                connection = self.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))
                self.connections[port] = self.enter_context(connection.makefile("rwb"))
            stream = self.connections[port]
            stream.write(" ".join(words).encode() + b"\r\n")
            stream.flush()
            reply = stream.readline().decode().rstrip()
            if not reply.startswith("-MOVED"):
                break
            port = int(reply.rpartition(":")[2])
        assert reply[:1] in ("+", "$"), f"{words}: {reply!r}"
        if reply == "$-1":
            return None
        return reply[1:] if reply[0] == "+" else stream.readline().decode().rstrip()
