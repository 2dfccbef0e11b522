"""What members report and what their processes use, and a minimal client of Redis Cluster."""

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

import starter


class Usage(NamedTuple):
    threads: int
    sockets: int
    descriptors: int
    resident_bytes: int
    cpu_seconds: float
    # Those of the threads that exist now.
    switches: int


class Member(starter.Member):
    def command(self, *arguments: str, succeeds: bool = True) -> str:
        done = subprocess.run([self.program, "--endpoints", self.url, *arguments], capture_output=True, text=True, check=False)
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
        self.assert_runs()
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
