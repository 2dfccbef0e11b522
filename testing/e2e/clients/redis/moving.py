"""Moves running applications in with `import --follow`, which is killed once, and their data back with `redis-cli --rdb`.

Arguments: the program, its endpoint, the port of the keyspace `redis`, and that of `second`, which has shards.
"""

import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from grammar import commands
from peers import content, server
from resp import Connection
from starter import free_port, wait_until

PROGRAM, ENDPOINT, PLAIN_PORT, SHARDED_PORT = sys.argv[1:]
BACKLOG = ("--repl-backlog-size", "64mb")


def move(keyspace: str, source: Connection, write: Callable[[], object], stop_writers: Callable[[], object]) -> float:
    """Returns the seconds from the last write until the keyspace took over."""
    url = f"redis://127.0.0.1:{source.port}"
    for is_last in (False, True):
        write()
        command = [PROGRAM, "--endpoints", ENDPOINT, "--keyspace", keyspace, "import", "--follow", url]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            try:
                said = ""
                while "lag" not in said:
                    line = process.stderr.readline()
                    assert line, said
                    said += line
                assert ("resuming" in said) == is_last, said
                for _ in range(10):
                    time.sleep(0.1)
                    write()
                if is_last:
                    stop_writers()
                    stopped = time.monotonic()
                    process.send_signal(signal.SIGINT)
                    assert process.wait(120) == 0, process.stderr.read()
            finally:
                process.kill()
    return time.monotonic() - stopped


def assert_same(sources: list[Connection], target: Connection) -> int:
    keys = [(source, key) for source in sources for key in source.call("keys *")]
    assert keys and sorted(key for _, key in keys) == sorted(target.call("keys *"))
    for source, key in keys:
        assert content(source, key) == content(target, key), (key, content(source, key), content(target, key))
    return len(keys)


def move_every_type(name: str, target: Connection) -> None:
    rng = random.Random(1)
    with server(name, *BACKLOG) as source:
        for connection in (source, target):
            connection.call("select 3")

        def write() -> None:
            tag = str(rng.randrange(10))
            source.pipeline([line.replace("{k}", tag) for line in commands(rng, name, 400)])
            source.pipeline(["xadd log maxlen ~ 5 limit 200 * a b", "incr count", "spop 1U0", "hsetex ttl ex 900 fields 1 a b"] * 9)

        move("redis", source, write, lambda: None)
        print(f"{name}: {assert_same([source], target)} keys of every type are equal")
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["redis-cli", "-p", PLAIN_PORT, "--rdb", f"{directory}/dump.rdb"], check=True, capture_output=True)
        with server("redis", "--dbfilename", "dump.rdb", "--dir", directory) as back:
            back.call("select 3")
            assert_same([target], back)
    target.call("flushall")


def promote_without_source(target: Connection) -> None:
    althing = [PROGRAM, "--endpoints", ENDPOINT]
    with server("valkey") as source:
        source.call("set count 1")
        command = [*althing, "import", "--follow", f"redis://127.0.0.1:{source.port}"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            assert any("lag" in line for line in process.stderr)
            process.kill()
    assert target.pipeline(["incr count"])[0].startswith("READONLY")
    subprocess.run([*althing, "keyspace", "promote", "redis"], check=True)
    assert target.call("incr count") == 2
    target.call("flushall")


def move_jobs() -> None:
    with server("valkey", *BACKLOG) as source:
        command = ["node", str(Path(__file__).with_name("moving_jobs.js")), str(source.port), PLAIN_PORT]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as application:

            def stop() -> None:
                print(file=application.stdin, flush=True)
                assert application.stdout.readline() == "stopped\n"

            try:
                wait_until(lambda: source.call("dbsize") > 50)
                move("redis", source, lambda: None, stop)
                print(application.communicate("\n", timeout=300)[0], end="")
                assert application.returncode == 0
            finally:
                application.kill()


def move_cluster() -> None:
    with ExitStack() as stack:
        buses = [str(free_port()) for _ in range(3)]
        nodes = [stack.enter_context(server("valkey", *BACKLOG, "--cluster-enabled", "yes", "--cluster-port", it)) for it in buses]
        for node, slots in zip(nodes, ["0 3999", "4000 11999", "12000 16383"], strict=True):
            node.call(f"cluster addslotsrange {slots}")
            node.call(f"cluster meet 127.0.0.1 {nodes[0].port} {buses[0]}")
        wait_until(lambda: all("cluster_state:ok" in node.call("cluster info") for node in nodes))
        # Each node takes the keys that are its own.
        lines = [line for number in range(150) for line in (f"incr count{number}", f"rpush list{number} x")]
        pause = move("second", nodes[1], lambda: [node.pipeline(lines) for node in nodes], lambda: None)
        assert all(reply.startswith(("MOVED", "NOREPLICAS")) for node in nodes for reply in node.pipeline(lines))
        count = assert_same(nodes, Connection(int(SHARDED_PORT)))
        print(f"a cluster of three shards: {count} keys are equal; writers paused for {pause * 1000:.0f} ms")


if __name__ == "__main__":
    promote_without_source(Connection(int(PLAIN_PORT)))
    for peer in ("redis", "valkey"):
        move_every_type(peer, Connection(int(PLAIN_PORT)))
    move_cluster()
    move_jobs()
    Connection(int(PLAIN_PORT)).call("flushall")
