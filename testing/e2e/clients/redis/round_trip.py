# mypy: disallow-untyped-defs
"""Moves a job queue and sessions from Valkey to a keyspace and back, as the manual does. No job may be lost or run twice."""

import argparse
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from following import Cluster, catch_up, info, new_cluster
from peers import Connection, server
from starter import wait_until

SESSIONS = 200
# Takes over only what a worker has held for far longer than the test lasts.
STALE_JOB_MS = 600_000


class Application:
    """A producer, and a worker that acknowledges each job one round later. So every move has jobs that wait and jobs that run."""

    def __init__(self, port: int) -> None:
        self.connection = Connection(port)
        self.connection.call("xgroup create jobs workers 0 mkstream")
        self.may_write = threading.Lock()
        self.is_stopped = False
        self.queued = 0
        self.runs: Counter[int] = Counter()
        self.running: list[str] = []
        self.visits: Counter[int] = Counter()

    def run(self) -> None:
        while not self.is_stopped:
            with self.may_write:
                self.produce()
                self.work(2)
            time.sleep(0.005)

    def produce(self) -> None:
        session = self.queued % SESSIONS
        adds = [f"xadd jobs * number {self.queued + it}" for it in range(3)]
        visits = self.connection.pipeline([*adds, f"hincrby session:{session} visits 1", f"expire session:{session} 1800"])[3]
        self.queued += len(adds)
        self.visits[session] += 1
        assert visits == self.visits[session], f"session {session} has {visits} of {self.visits[session]} visits"

    def work(self, count: int) -> None:
        if self.running:
            assert self.connection.call(f"xack jobs workers {' '.join(self.running)}") == len(self.running)
        found = self.connection.call(f"xreadgroup group workers worker count {count} streams jobs >")
        jobs = (found[0][1] if found else []) + self.connection.call(f"xautoclaim jobs workers rescuer {STALE_JOB_MS} 0")[1]
        self.running = [job for job, _ in jobs]
        self.runs.update(int(fields[1]) for _, fields in jobs)

    @contextmanager
    def moving_to(self, port: int, name: str) -> Iterator[None]:
        assert not self.is_stopped and self.running and len(self.runs) < self.queued
        with self.may_write:
            started = time.monotonic()
            yield
            self.connection = Connection(port)
            self.produce()
            print(f"{name}: writers paused for {(time.monotonic() - started) * 1000:.0f} ms, after {self.queued} jobs")

    def await_jobs(self, count: int) -> None:
        end = self.queued + count
        wait_until(lambda: self.queued >= end, 60)

    def finish(self) -> None:
        while self.running:
            self.work(1000)
        assert self.runs == Counter(range(self.queued)), "jobs were lost or ran twice"
        assert self.connection.call("xpending jobs workers")[0] == 0
        assert all(0 < self.connection.call(f"ttl session:{it}") <= 1800 for it in self.visits)
        print(f"{self.queued} jobs ran once each, and {len(self.visits)} sessions kept their counts and lifetimes")


def move_in(cluster: Cluster, valkey: Connection, application: Application) -> None:
    url = f"redis://127.0.0.1:{valkey.port}"
    cluster.run("assess", url)
    with subprocess.Popen(cluster.command("import", "--follow", url), stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stderr and any("following" in line for line in process.stderr)
            application.await_jobs(300)
            with application.moving_to(cluster.ports[0], "from Valkey"):
                process.send_signal(signal.SIGINT)
                said = process.communicate(timeout=120)[1]
                assert process.returncode == 0, said
        finally:
            process.kill()


def move_back(cluster: Cluster, valkey: Connection, application: Application) -> None:
    port = cluster.ports[1]
    valkey.call(f"replicaof 127.0.0.1 {port}")
    catch_up(valkey, port)
    cluster.run("compare", f"redis://127.0.0.1:{valkey.port}", "--keyspace", "redis")
    application.await_jobs(300)
    with application.moving_to(valkey.port, "back to Valkey"):
        wait_until(lambda: info(port)["slave0"].endswith(",behind=0"))
        valkey.call("replicaof no one")
    wait_until(lambda: info(port)["connected_slaves"] == "0")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; VALKEY_SERVER names the other")
    with new_cluster(parser.parse_args().althing, 3) as cluster, server("valkey", "--repl-diskless-sync-delay", "0") as valkey:
        application = Application(valkey.port)
        writers = threading.Thread(target=application.run)
        writers.start()
        try:
            application.await_jobs(900)
            move_in(cluster, valkey, application)
            move_back(cluster, valkey, application)
            application.await_jobs(300)
        finally:
            application.is_stopped = True
            writers.join()
        application.finish()


if __name__ == "__main__":
    main()
