"""Starts programs, and ends them."""

import socket
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from starter import Member, wait_until


def reserve_port(cleanup: ExitStack) -> int:
    """Servers can listen on it again and again, and meanwhile no connection gets it as its own."""
    held = cleanup.enter_context(socket.socket())
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind(("0.0.0.0", 0))
    return int(held.getsockname()[1])


def start(cleanup: ExitStack, log: Path, command: list[str]) -> "subprocess.Popen[bytes]":
    with log.open("a") as output:
        process = cleanup.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    cleanup.callback(process.kill)
    return process


def until(what: str, holds: Callable[[], object]) -> None:
    wait_until(holds, what=what, despite=(OSError, subprocess.CalledProcessError))


def start_member(cleanup: ExitStack, althing: str) -> list[str]:
    """Returns the start of a command line for its clients."""
    (member,) = cleanup.enter_context(Member.cluster(althing))
    command = [althing, f"--endpoints={member.url}"]
    until("the member serves", lambda: subprocess.run([*command, "keyspace", "create", "system"], check=True, capture_output=True))
    until("it takes routes", lambda: subprocess.run([*command, "route", "list"], check=True, capture_output=True))
    return command
