"""The cluster under test. Requests to kill and start members go to the e2e program, whose socket is standard input."""

import os
import socket
import subprocess
import threading
import time

HOSTS = os.environ["ALTHING_TEST_HOSTS"].split(",")
SECOND_HOSTS = os.environ["ALTHING_TEST_SECOND_HOSTS"].split(",")
ENDPOINTS = os.environ["ALTHING_TEST_ENDPOINTS"].split(",")
DEADLINE_SECONDS = 90

_channel = socket.socket(fileno=os.dup(0)).makefile("rw")
_lock = threading.Lock()


def _ask(verb: str, *members: int) -> str:
    with _lock:
        print(verb, *members, file=_channel, flush=True)
        return _channel.readline().strip()


def kill(*members: int) -> None:
    _ask("kill", *members)


def start(*members: int) -> None:
    """Returns once they serve."""
    _ask("start", *members)


def leader() -> int:
    return int(_ask("leader"))


def log(member: int) -> str:
    with open(_ask("log", member), encoding="utf-8") as file:
        return file.read()


def althing(*arguments: str, fails: bool = False) -> str:
    """Runs a command, and returns its output, or its error message if it is expected to fail."""
    command = [os.environ["ALTHING"], "--endpoints", ",".join(ENDPOINTS), *arguments]
    environment = {**os.environ, "ETCDCTL_COMMAND_TIMEOUT": "30s"}
    done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert (done.returncode != 0) == fails, f"{arguments}: {done.stdout}{done.stderr}"
    return done.stderr if fails else done.stdout


def wait_until(condition, what: str) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
