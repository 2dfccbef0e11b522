# mypy: disallow-untyped-defs
"""A followed Redis stops, crashes and fails over beside a real replica. The import harms neither the source nor the only copy."""

import argparse
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from following import catch_up, new_cluster
from importing import HOSTED, Fixture, Import, Source, proxy
from starter import wait_until

# A server that waits for the import outlasts the check.
SLOW_SHUTDOWN = ("--shutdown-timeout", "3600")
SNAPSHOTS = ("--save", "3600", "1")
KEPT = '"orders" in database 0 is not the same on both sides; the copy is kept'
LIBRARY = "#!lua name=jobs\nredis.register_function('f', function() return 1 end)"
SCANNING_USER = ("--user", "mover", "on", ">secret", "~*", "&*", "+@all", "-psync", "-sync")


def as_mover(source: Source) -> str:
    return source.url.replace("//", "//mover:secret@")


class Checks(Fixture):
    def followed(self, *flags: str) -> tuple[Source, Source, Import]:
        source = self.source(*SLOW_SHUTDOWN, *flags)
        replica = self.replica(source)
        source.client.pipeline([f"set session:{number} a" for number in range(100)])
        running = self.follow(source.url)
        self.order(source)
        catch_up(replica.client, source.port)
        return source, replica, running

    def behind_proxy(self, primary: Source, *flags: str) -> tuple[Source, threading.Event]:
        """A replica whose link stalls at the key `held`, unless the event is set."""
        flows = threading.Event()

        def hold(data: bytes) -> bytes:
            if b"held" in data:
                flows.wait()
            return data

        port = self.stack.enter_context(proxy(primary.port, hold))
        return self.replica(primary, "--replicaof", "127.0.0.1", str(port), *flags), flows

    def check_a_stalled_replica_is_no_success(self) -> None:
        primary = self.source()
        middle, flows = self.behind_proxy(primary, "--repl-timeout", "3600")
        replica = self.replica(middle, "--repl-timeout", "3600")
        primary.client.call("set held a")
        with ThreadPoolExecutor() as pool:
            compared = pool.submit(self.althing, 4, "compare", replica.url)
            assert "replica that lags" in self.althing(1, "import", "--skip-plan", replica.url)
            assert "replica that lags" in compared.result()
        self.follow(replica.url).cut_over(1, "replica that lags")
        running = self.follow(replica.url)
        running.process.send_signal(signal.SIGINT)
        running.await_words("draining")
        flows.set()
        running.await_end(0, "imported: 1 keys")
        self.althing(0, "compare", replica.url)
        self.target.call("flushall")
        assert "imported: 1 keys" in self.althing(0, "import", "--skip-plan", replica.url)

    def check_a_replica_of_a_hidden_primary_needs_a_live_link(self) -> None:
        primary = self.source("--repl-ping-replica-period", "1")
        primary.client.call("config set requirepass other")
        replica, _ = self.behind_proxy(primary, "--masterauth", "other")
        running = self.follow(replica.url)
        self.order(primary)
        running.cut_over(0, "the primary cannot be asked")
        self.target.call("flushall")
        primary.client.call("set held a")
        running = self.follow(replica.url)
        running.process.send_signal(signal.SIGINT)
        running.await_words("the primary cannot be asked")
        replica.client.call("config set masterauth wrong repl-timeout 5")
        running.await_end(1, "has lost its primary")

    def check_no_command_leaves_a_file_at_the_source(self) -> None:
        source, _, running = self.followed()
        running.cut_over()
        assert [it.name for it in source.directory.iterdir()] == ["log"]
        self.target.call("flushall")
        assert "imported: 101 keys" in self.althing(0, "import", "--skip-plan", source.url)
        source.lift_fence()
        source.client.call("set own a")
        assert "following would erase" in self.althing(1, "fallback", "set", source.url)
        assert [it.name for it in source.directory.iterdir()] == ["log"]

    def check_a_source_saves_and_stops_while_the_keyspace_hangs(self) -> None:
        source, _, running = self.followed(*SNAPSHOTS)
        self.cluster.members[0].process.send_signal(signal.SIGSTOP)
        source.client.pipeline(["rpush orders a"] * 499)
        source.stop(signal.SIGTERM)
        self.cluster.members[0].process.send_signal(signal.SIGCONT)
        wait_until(lambda: self.target.call("llen orders") == 500)
        source.start()
        running.await_words("following;")
        self.order(source)
        running.cut_over()
        assert self.target.call("llen orders") == 501

    def check_a_source_stops_while_its_snapshot_is_awaited(self) -> None:
        source, _, running = self.followed()
        source.client.call("config set repl-diskless-sync-delay 3600")
        running.process.send_signal(signal.SIGINT)
        wait_until(lambda: "wait_bgsave" in source.client.call("info replication"))
        source.stop(signal.SIGTERM)
        running.await_words("it is shutting down")

    def check_a_stop_without_persistence_leaves_all_writes_in_the_copy(self) -> None:
        source, replica, running = self.followed()
        source.client.pipeline(["rpush orders a"] * 499)
        source.stop(signal.SIGTERM)
        assert replica.client.call("llen orders") == 500
        source.start()
        running.await_end(1, KEPT)
        self.althing(0, "keyspace", "promote", "redis")
        assert self.target.call("rpush orders a") == 501

    def check_a_crash_without_persistence_keeps_the_copy(self) -> None:
        source, _, running = self.followed()
        source.stop()
        source.start()
        running.await_end(1, KEPT)
        assert (source.client.call("dbsize"), self.target.call("dbsize")) == (0, 101)

    def check_an_old_snapshot_replaces_the_copy_only_on_request(self) -> None:
        for flags in ((), HOSTED):
            self.target.call("flushall")
            source = self.source(*flags)
            running = self.follow(source.url)
            self.order(source)
            source.client.call("save")
            # The flag covers only the loss that the user knew of.
            for _ in range(2):
                self.order(source)
                source.stop()
                source.start()
                running.await_end(1, KEPT)
                self.start_import(source.url).await_end(1, KEPT)
                assert self.target.call("llen orders") == 2
                running = self.follow("--replace-copy", source.url)
                assert self.target.call("llen orders") == 1
            running.kill()

    def check_a_lost_deletion_keeps_the_copy(self) -> None:
        for flags in ((), HOSTED):
            self.target.pipeline(["flushall", "function flush"])
            source = self.source(*flags)
            source.client.exchange([["rpush", "jobs", "a"], ["set", "token", "a", "ex", "90000"], ["function", "load", LIBRARY], ["save"]])
            for lost, what in (("lpop jobs", '"jobs"'), ("expire token 900", '"token"'), ("function flush", "a function library")):
                source.client.call(lost)
                running = self.follow("--replace-copy", source.url)
                source.stop()
                source.start()
                running.await_words(what)
                running.await_end(1, "the copy is kept")

    def check_new_keys_after_a_clean_restart_are_followed(self) -> None:
        source = self.source(*SNAPSHOTS, *SCANNING_USER)
        self.replica(source)
        for key, url in (("replicated", source.url), ("scanned", as_mover(source))):
            running = self.follow(url)
            self.order(source)
            running.kill()
            source.stop(signal.SIGTERM)
            source.start()
            source.client.call(f"set {key} a")
            self.follow(url).cut_over()
            assert self.target.pipeline([f"get {key}", "flushall"])[0] == "a"
            assert source.client.pipeline(["rpush orders a"])[0].startswith("NOREPLICAS"), key
            source.lift_fence()

    def check_a_crash_that_loses_nothing_is_followed(self) -> None:
        for flags in ((), HOSTED):
            self.target.call("flushall")
            source = self.source("--appendonly", "yes", "--appendfsync", "always", *flags)
            running = self.follow(source.url)
            self.order(source)
            source.stop()
            source.start()
            running.await_words("following;")
            self.order(source)
            running.cut_over()

    def check_a_planned_failover_chooses_the_real_replica(self) -> None:
        source, replica, running = self.followed()
        assert source.client.call("wait 2 1500") <= 1
        source.client.call("failover")
        wait_until(lambda: replica.client.info("role") == "master")
        self.order(replica)
        running.kill()
        self.follow(replica.url).cut_over()

    def check_a_failover_that_loses_writes_keeps_the_copy(self) -> None:
        source, replica, running = self.followed()
        replica.client.call("replicaof no one")
        self.order(source)
        replica.client.call("set later " + "a" * 1000)
        source.client.call(f"replicaof 127.0.0.1 {replica.port}")
        # Two keys differ, and the snapshot's random order decides which is named.
        kept = KEPT.removeprefix('"orders"')
        running.await_end(1, kept)
        self.start_import(replica.url).await_end(1, kept)
        assert self.target.call("llen orders") == 2

    def check_a_scan_goes_on_after_replication_and_a_failover(self) -> None:
        source, replica, running = self.followed(*SCANNING_USER)
        running.kill()
        running = self.follow(as_mover(source))
        self.order(source)
        source.client.call("failover")
        running.await_end(1, "it is a replica")
        replica.client.call("acl setuser " + " ".join(SCANNING_USER[1:]))
        replica.client.call("rpush orders a")
        self.follow(as_mover(replica)).kill()
        self.follow(replica.url).cut_over()
        assert self.target.call("llen orders") == 3

    def check_the_import_does_not_stand_in_for_a_required_replica(self) -> None:
        source, replica, running = self.followed()
        source.client.call("config set min-replicas-to-write 1")
        self.order(source)
        replica.stop()
        for _ in range(2):
            running.await_words("min-replicas-to-write is 1")
        assert source.client.pipeline(["rpush orders a"])[0].startswith("NOREPLICAS")
        replica.start()
        running.await_words("following;")
        self.order(source)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; REDIS_SERVER and VALKEY_SERVER name the sources")
    parser.add_argument("--only", default="", help="a part of a check's name")
    options = parser.parse_args()
    with new_cluster(options.althing, 1) as cluster:
        Checks.run(cluster, ["redis", "valkey"], options.only)


if __name__ == "__main__":
    main()
