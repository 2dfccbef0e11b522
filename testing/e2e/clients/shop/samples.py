# mypy: disallow-untyped-defs
"""Measures the members and the archive. Every sample and event is a line of JSON, written at once."""

import json
import os
import re
import threading
import time
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

from levels import SAMPLE_SECONDS
from parts import request
from starter import Member

MIB = 1 << 20
STAT_BLOCK_BYTES = 512


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.began = time.monotonic()
        path.write_text("")

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def note(self, **fields: object) -> None:
        with self.path.open("a") as file:
            file.write(json.dumps({"at": round(self.seconds(), 1), **fields}) + "\n")


def allocated_mib(directory: Path) -> float:
    blocks = 0
    for parent, folders, files in os.walk(directory):
        for name in folders + files:
            with suppress(FileNotFoundError):
                blocks += os.stat(f"{parent}/{name}").st_blocks
    return round(blocks * STAT_BLOCK_BYTES / MIB, 2)


def measure(member: Member) -> dict[str, float]:
    metrics = request(member.ports["metrics"], "GET", "/metrics")
    process = Path(f"/proc/{member.process.pid}")
    status = {name: int(value) for name, value in re.findall(r"(\w+):\s+(\d+)", (process / "status").read_text())}
    if metrics.status != 200 or "RssAnon" not in status:
        raise ProcessLookupError(f"{member.name} is starting or ending")
    return {
        "memory_mib": round((status["RssAnon"] + status["VmSwap"]) / 1024, 2),
        "disk_mib": allocated_mib(member.directory / member.name),
        "descriptors": len(os.listdir(process / "fd")),
        "threads": status["Threads"],
        "series": sum(not line.startswith("#") for line in metrics.text.splitlines()),
        "leads_system": bool(re.search(r'group_is_leader\{keyspace="system".* 1\n', metrics.text)),
    }


def sample_member(member: Member, journal: Journal, stop: threading.Event) -> None:
    while not stop.wait(-journal.seconds() % SAMPLE_SECONDS):
        try:
            journal.note(of=member.name, **measure(member))
        except (OSError, HTTPException) as error:
            journal.note(of=member.name, not_sampled=repr(error))


def sample_archive(archive: Path, journal: Journal, stop: threading.Event) -> None:
    while not stop.wait(-journal.seconds() % SAMPLE_SECONDS):
        journal.note(of="archive", archive_mib=allocated_mib(archive))
