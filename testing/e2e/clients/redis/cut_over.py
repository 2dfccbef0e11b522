# mypy: disallow-untyped-defs
"""Disturbs the cut-over of `import --follow` at chosen steps. It may succeed only if the keyspace has every acknowledged write."""

import argparse
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from following import Cluster, new_cluster
from peers import server
from relay import Relay
from resp import Connection
from starter import wait_until

# Parts of the commands that the import sends to its source.
SNAPSHOT, PAUSE, STATUS, FENCE = b"PSYNC", b"\nPAUSE", b"*1\r\n$4\r\nINFO", b"\n1000000"
FAST_SYNC = ("--repl-diskless-sync-delay", "0")


class Import:
    """An import that reaches its source through a proxy, which can act before it passes a command on."""

    def __init__(self, cluster: Cluster, source: Connection, flags: tuple[str, ...]) -> None:
        self.said = ""
        self.hooks: list[tuple[bytes, Callable[[], object]]] = []
        self.proxy = Relay([source.port], self.run_hook)
        command = cluster.command("import", "--follow", "--skip-plan", *flags, f"redis://127.0.0.1:{self.proxy.port}")
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def run_hook(self, data: bytes, is_request: bool) -> bytes:
        if is_request and self.hooks and self.hooks[0][0] in data:
            self.hooks.pop(0)[1]()
        return data

    def await_words(self, words: str) -> None:
        while words not in self.said:
            line = self.process.stdout.readline() if self.process.stdout else ""
            assert line, self.said
            self.said += line

    def cut_over(self, status: int, words: str, *hooks: tuple[bytes, Callable[[], object]]) -> None:
        self.await_words("\nlag ")
        self.hooks += hooks
        self.process.send_signal(signal.SIGINT)
        self.await_words(words)
        assert self.process.wait(120) == status and not self.hooks, self.said


class Checks:
    """Each check gets a new source and an empty keyspace."""

    def __init__(self, cluster: Cluster, source: Connection) -> None:
        self.cluster, self.source, self.target = cluster, source, Connection(cluster.ports[0])
        self.target.call("flushall")
        source.call("client setname billing")
        self.order()

    @contextmanager
    def importing(self, *flags: str) -> Iterator[Import]:
        running = Import(self.cluster, self.source, flags)
        with running.process, closing(running.proxy):
            try:
                yield running
            finally:
                running.process.kill()

    def order(self) -> None:
        self.source.call("rpush orders a")

    def assert_copy_is_closed(self) -> None:
        assert self.target.pipeline(["set k v"])[0].startswith("READONLY")

    def assert_moved(self, orders: int) -> None:
        assert self.source.pipeline(["rpush orders a"])[0].startswith("NOREPLICAS")
        assert "NOREPLICAS" in self.source.exchange([["eval", "redis.call('del', 'orders')", "0"]])[0]
        assert self.target.call("rpush orders a") == orders + 1

    def check_a_late_writer_is_named(self) -> None:
        self.source.call("acl setuser default -client|pause")
        with self.importing() as it:
            it.cut_over(1, 'RPUSH on "orders"', (SNAPSHOT, self.order))
            assert "name=billing user=default cmd=rpush" in it.said, it.said
        self.assert_copy_is_closed()
        self.source.call("acl setuser default +client|pause")
        with self.importing("--fence-source") as it:
            it.cut_over(0, "resuming", (SNAPSHOT, self.order), (PAUSE, self.order))
        self.assert_moved(4)

    def check_a_deletion_is_a_write(self) -> None:
        self.source.call("acl setuser default -client|pause")
        with self.importing() as it:
            it.cut_over(1, 'DEL on "orders"', (SNAPSHOT, lambda: self.source.call("del orders")))

    def check_an_expiry_is_no_write(self) -> None:
        self.source.pipeline(["debug set-active-expire 0", "acl setuser default -config|set"])
        with self.importing() as it:
            it.await_words("\nlag ")
            self.source.call("set session a px 1")
            it.cut_over(0, "it is not fenced", (SNAPSHOT, lambda: wait_until(lambda: self.source.call("get session") is None)))
        assert self.source.info("expired_keys") == "1"
        self.order()

    def check_the_source_recovers_from_a_killed_import(self) -> None:
        with self.importing() as it:
            it.cut_over(-signal.SIGKILL, "none differs", (PAUSE, it.process.kill))
        self.order()
        self.assert_copy_is_closed()

    def check_a_pause_that_runs_out_is_repeated(self) -> None:
        with self.importing() as it:
            it.cut_over(0, "takes writes again", (PAUSE, self.order), (STATUS, self.order))
        self.assert_moved(3)

    def check_a_write_before_the_fence_is_a_failure(self) -> None:
        with self.importing() as it:
            it.cut_over(1, 'RPUSH on "orders"', (FENCE, self.order))
        self.order()

    def check_a_failover_is_a_failure(self) -> None:
        with server("redis", "--replicaof", "127.0.0.1", str(self.source.port)) as replica:
            wait_until(lambda: replica.info("master_link_status") == "up")
            with self.importing() as it:
                it.cut_over(1, "has become a primary", (SNAPSHOT, lambda: replica.call("replicaof no one")))
        self.assert_copy_is_closed()

    def check_a_waiting_worker_is_released(self) -> None:
        worker = Connection(self.source.port)
        worker.socket.sendall(b"blpop jobs 0\r\n")
        with self.importing() as it:
            it.cut_over(0, "writers paused")
        assert worker.read().startswith("UNBLOCKED")

    def check_an_emptied_source_does_not_replace_the_copy(self) -> None:
        with self.importing() as it, server("redis", *FAST_SYNC) as restarted:
            it.await_words("\nlag ")
            it.proxy.ports = [restarted.port]
            self.source.call("client kill type replica")
            it.await_words("the copy is kept")
            assert it.process.wait(120) == 1
        assert self.target.call("llen orders") == 1

    def check_a_source_that_cannot_be_paused_is_fenced(self) -> None:
        self.source.call("acl setuser default -client|pause")
        with self.importing() as it:
            it.cut_over(0, "the source now refuses writes")
            assert "stop the writers" in it.said, it.said
        self.assert_moved(1)

    def check_a_scanned_source_is_fenced(self) -> None:
        self.source.call("acl setuser default -sync -psync")
        with self.importing() as it:
            it.cut_over(0, "the source now refuses writes")
            assert "SCAN and DUMP" in it.said, it.said
        self.assert_moved(1)

    def check_a_write_before_the_fence_of_a_scan_is_a_failure(self) -> None:
        self.source.call("acl setuser default -sync -psync")
        with self.importing() as it:
            it.cut_over(1, "took RPUSH", (FENCE, self.order))
        self.order()

    def check_a_trial_leaves_the_source_as_it_is(self) -> None:
        self.cluster.run("import", "--skip-plan", f"redis://127.0.0.1:{self.source.port}")
        self.order()
        self.target.call("flushall")
        with self.importing() as it:
            it.await_words("\nlag ")
            it.process.terminate()
            it.process.wait(120)
        self.order()

    def check_a_lack_of_room_is_reported_while_following(self) -> None:
        self.target.call("config set maxmemory 100000")
        with self.importing() as it:
            it.await_words("\nlag ")
            self.source.call("setrange large 200000 a")
            it.await_words("a cut-over would fail now")
            self.target.call("config set maxmemory 0")
            it.await_words("the copy fits")
            it.cut_over(0, "writers paused")
        self.assert_moved(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; REDIS_SERVER names the other")
    with new_cluster(parser.parse_args().althing, 1) as cluster:
        for name, check in vars(Checks).items():
            if name.startswith("check_"):
                with server("redis", *FAST_SYNC, "--enable-debug-command", "yes") as source:
                    check(Checks(cluster, source))
                print("ok  ", name.removeprefix("check_").replace("_", " "), flush=True)


if __name__ == "__main__":
    main()
