"""Current servers of Redis and Valkey on the loopback interface, for comparisons."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from resp import Connection
from starter import free_port, wait_until


@contextmanager
def server(name: str, *flags: str) -> Iterator[Connection]:
    """Runs the program in the variable that is named after it, such as REDIS_SERVER or VALKEY_SERVER."""
    port = free_port()
    command = [os.environ[f"{name.upper()}_SERVER"], "--bind", "127.0.0.1", "--port", str(port), "--save", "", *flags]
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen([*command, "--logfile", f"{directory}/log"], cwd=directory) as process,
    ):

        def is_ready() -> bool:
            assert process.poll() is None, f"{name} has ended"
            with open(f"{directory}/log", "a+") as log:
                log.seek(0)
                return "Ready to accept" in log.read()

        try:
            wait_until(is_ready)
            yield Connection(port)
        finally:
            process.kill()


def content(connection: Connection, key: str) -> Any:
    """A key's type, value and expiry times, in a form that is the same on every server."""
    call = connection.call
    kind, expiry = connection.pipeline([f"type {key}", f"pexpiretime {key}"])
    value: Any
    if kind == "hash":
        fields = sorted(call(f"hkeys {key}"))
        names = " ".join(fields)
        value = [fields, *connection.pipeline([f"hmget {key} {names}", f"hpexpiretime {key} fields {len(fields)} {names}"])]
    elif kind == "stream":
        groups = [(it[1], it[7], call(f"xpending {key} {it[1]}")) for it in call(f"xinfo groups {key}")]
        value = [call(f"xrange {key} - +"), groups]
    elif kind == "zset":
        items = call(f"zrange {key} 0 -1 withscores")
        value = [items[::2], [float(score) for score in items[1::2]]]
    elif kind == "set":
        value = sorted(call(f"smembers {key}"))
    else:
        value = call(f"lrange {key} 0 -1" if kind == "list" else f"get {key}")
    return kind, expiry, value
