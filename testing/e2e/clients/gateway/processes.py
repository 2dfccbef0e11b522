"""Starts programs on free loopback ports, and ends them."""

import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

WAIT_SECONDS = 120


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as held:
        return int(held.getsockname()[1])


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
    deadline, pause = time.monotonic() + WAIT_SECONDS, 0.004
    while time.monotonic() < deadline:
        with suppress(OSError, subprocess.CalledProcessError):
            if holds():
                return
        time.sleep(pause)
        pause = min(2 * pause, 0.1)
    raise TimeoutError(what)


def start_member(cleanup: ExitStack, althing: str, directory: Path) -> list[str]:
    """Returns the start of a command line for its clients."""
    client, peer = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    urls = {"listen-client": client, "advertise-client": client, "listen-peer": peer, "initial-advertise-peer": peer}
    flags = [f"--{name}-urls={url}" for name, url in urls.items()]
    start(cleanup, directory / "member.log", [althing, "serve", f"--data-dir={directory}/member", f"--initial-cluster=default={peer}", *flags])
    command = [althing, f"--endpoints={client}"]
    until("the member serves", lambda: subprocess.run([*command, "keyspace", "create", "system"], check=True, capture_output=True))
    until("it takes routes", lambda: subprocess.run([*command, "route", "list"], check=True, capture_output=True))
    return command
