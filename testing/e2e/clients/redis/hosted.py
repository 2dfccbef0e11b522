# mypy: disallow-untyped-defs
"""Moves in from servers that refuse replication and CONFIG, as hosted services do, and from the files of a cluster's shards."""

import argparse
import binascii
import itertools
import json
import os
import random
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from following import catch_up, everything, new_cluster, serves
from grammar import commands
from importing import HOSTED, Fixture, Source, proxy, without
from resp import Connection
from starter import free_port, wait_until

SLOTS = (range(4000), range(4000, 12000), range(12000, 16384))
LIBRARY = "#!lua name=jobs\nredis.register_function('f', function() return 1 end)"
SCANNING_USER = ("--user", "mover", "on", ">a", "~*", "&*", "+@all", "-psync")
STILL_WRITING = "clients still write to the source"
YEAR_2100_MS = 4_102_444_800_000
# Less than the values of a million keys.
MEMORY_MIB_MAX = 90
PASS_SECONDS_MAX = 1800


@contextmanager
def repeating(act: Callable[[], object]) -> Iterator[None]:
    is_done = threading.Event()

    def repeat() -> None:
        while not is_done.wait(0.05):
            act()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            is_done.set()
        running.result()


def hide_counters(data: bytes) -> bytes:
    return data.replace(b"cmdstat_", b"hidden__").replace(b"\nrdb_", b"\nxxx_")


def lift_fences(nodes: list[Source]) -> None:
    for node in nodes:
        node.lift_fence()


def route(nodes: list[Connection], lines: list[str]) -> None:
    """Sends each command to the node that has its key."""
    slots = [binascii.crc_hqx(line.split(" ", 2)[1].encode(), 0) % 16384 for line in lines]
    for node, owned in zip(nodes, SLOTS, strict=True):
        replies = node.pipeline([line for line, slot in zip(lines, slots, strict=True) if slot in owned])
        assert all(reply == "OK" or isinstance(reply, int) for reply in replies), set(replies)


class Checks(Fixture):
    def shards(self, flags: Callable[[], tuple[str, ...]]) -> list[Source]:
        buses = [str(free_port()) for _ in SLOTS]
        nodes = [self.source("--cluster-enabled", "yes", "--cluster-port", bus, *flags()) for bus in buses]
        for node, slots in zip(nodes, SLOTS, strict=True):
            node.client.call(f"cluster addslotsrange {slots[0]} {slots[-1]}")
            node.client.call(f"cluster meet 127.0.0.1 {nodes[0].port} {buses[0]}")
        wait_until(lambda: all("cluster_state:ok" in node.client.call("cluster info") for node in nodes))
        return nodes

    def new_node(self, nodes: list[Source]) -> Source:
        bus = str(free_port())
        new = self.source("--cluster-enabled", "yes", "--cluster-port", bus, *SCANNING_USER)
        for node in nodes:
            node.client.call(f"cluster meet 127.0.0.1 {new.port} {bus}")
        wait_until(lambda: "cluster_state:ok" in new.client.call("cluster info"))
        wait_until(lambda: all(new.client.call("cluster myid") in node.client.call("cluster nodes") for node in nodes))
        return new

    def assert_same(self, source: Source) -> None:
        ours, theirs = everything(self.target.port), everything(source.port)
        for key in ours.keys() | theirs.keys():
            assert ours.get(key) == theirs.get(key), f"{key}: {ours.get(key)!r:.500}, {theirs.get(key)!r:.500}"

    def check_every_type_arrives_with_the_changes_that_are_not_notified(self) -> None:
        source, rng = self.source(*HOSTED), random.Random(1)

        def write(database: int) -> None:
            source.client.call(f"select {database}")
            for tag in "abc":
                source.client.pipeline([line.replace("{k}", tag) for line in commands(rng, "valkey", 400)])
            source.client.call("select 0")

        write(0)
        source.client.exchange([["set", "large", rng.randbytes(5 << 20).decode("latin-1")]])
        source.client.pipeline(["xadd jobs 1 a b", "xadd jobs 2 a b", "xgroup create jobs g 0", "xreadgroup group g w streams jobs >"])
        running = self.follow(source.url)
        write(0)
        write(2)
        self.order(source)
        source.client.exchange([["xack", "jobs", "g", "1"], ["function", "load", LIBRARY], ["swapdb", "1", "2"]])
        running.cut_over(0, "no notification had brought")
        self.assert_same(source)
        assert source.client.info("total_forks") == "0"

    def check_a_flush_is_followed_and_an_expiry_is_no_write(self) -> None:
        source = self.source(*HOSTED)
        running = self.follow(source.url)
        self.order(source)
        source.client.call("flushall")
        wait_until(lambda: self.target.call("dbsize") == 0)
        source.client.pipeline([f"set session:{number} a px {1 + 5 * number}" for number in range(2000)])
        with repeating(lambda: source.client.pipeline(["get session:1", "lpop nothing"])):
            running.cut_over()

    def check_keyspace_notifications_and_lifetimes_are_the_second_choice(self) -> None:
        for events in ("EA", "KA"):
            self.target.call("flushall")
            source = self.source(*HOSTED, *without("CLIENT", "MEMORY", "PEXPIRETIME"), "--notify-keyspace-events", events)
            running = self.follow(source.url)
            source.client.call("set session:1 a ex 9000")
            wait_until(lambda: self.target.call("exists session:1"))
            running.cut_over()
            assert 8000 < self.target.call("ttl session:1") <= 9001

    def check_whole_databases_change_without_a_notification(self) -> None:
        source = self.source(*HOSTED, *without("CLIENT"), "--notify-keyspace-events", "EA")
        running = self.follow(source.url)
        for command in ("flushall", "flushdb", "swapdb 0 1"):
            self.order(source)
            source.client.call(command)
            wait_until(lambda: self.target.call("dbsize") == 0)
        running.cut_over()

    def check_redis_6_is_scanned_if_only_psync_is_forbidden(self) -> None:
        self.program = os.environ["REDIS6_SERVER"]
        source = self.source(*SCANNING_USER)
        assert "by SCAN and DUMP" not in self.althing(0, "assess", source.url)
        running = self.follow(source.url.replace("//", "//mover:a@"))
        self.order(source)
        running.cut_over()
        assert source.client.info("total_forks") == "0"

    def check_the_advice_for_a_replica_works(self) -> None:
        primary = self.source()
        primary.client.call("set token a")
        replica = self.replica(primary, *HOSTED)
        [advice] = json.loads(self.althing(0, "assess", "--json", replica.url))["commands"]
        self.start_import("--skip-plan", replica.url).await_end(1, "it is a replica")
        assert self.target.call("del token") == 0, "the refused import has left the keyspace read-only"
        assert "imported: 1 keys" in self.althing(0, *advice.split()[1:], "--skip-plan")

    def check_a_slot_moves_to_a_new_node(self) -> None:
        nodes = self.shards(lambda: SCANNING_USER)
        old = nodes[2]
        # The third shard has these keys, and the first does not show their move.
        for login, key in (("", "a"), ("mover:a@", "x")):
            self.target.call("flushall")
            url, new = nodes[0].url.replace("//", f"//{login}"), self.new_node(nodes)
            nodes.append(new)
            setslot, new_id = f"cluster setslot {old.client.call(f'cluster keyslot {key}')}", new.client.call("cluster myid")
            old.client.call(f"set {key} 1")
            running = self.follow(url)
            new.client.call(f"{setslot} importing {old.client.call('cluster myid')}")
            old.client.call(f"{setslot} migrating {new_id}")
            old.client.call(f"migrate 127.0.0.1 {new.port} {key} 0 60000")
            running.await_end(1, "slots are being moved")
            assert "slots are being moved" in self.althing(1, "compare", url)
            for node in reversed(nodes):
                node.client.call(f"{setslot} node {new_id}")
            running = self.follow(url)
            new.client.call(f"incr {key}")
            running.cut_over()
            assert self.target.call(f"get {key}") == "2"
            lift_fences(nodes)

    def check_a_new_node_that_got_a_slot_unseen_is_followed(self) -> None:
        nodes = self.shards(lambda: SCANNING_USER)
        for login, key in (("", "a"), ("mover:a@", "x")):
            self.target.call("flushall")
            running, new = self.follow(nodes[0].url.replace("//", f"//{login}")), self.new_node(nodes)
            nodes.append(new)
            new.client.call("cluster bumpepoch")
            for node in reversed(nodes):
                node.client.call(f"cluster setslot {new.client.call(f'cluster keyslot {key}')} node {new.client.call('cluster myid')}")
            new.client.call(f"set {key} 1")
            running.await_words("following;")
            running.cut_over()
            assert self.target.call(f"get {key}") == "1"
            lift_fences(nodes)

    def follow_atomic_migration(self, migrate: Callable[[Connection, Connection, str], object]) -> None:
        """As a replica, and by a scan. `migrate` gets the giving node, the taking node and a range of slots."""
        nodes = self.shards(lambda: SCANNING_USER)
        route([node.client for node in nodes], [f"set item:{number} a" for number in range(3000)])
        giver, taker = nodes[1].client, nodes[2].client
        for login, first in (("", 4000), ("mover:a@", 6000)):
            self.target.call("flushall")
            running, before = self.follow(nodes[0].url.replace("//", f"//{login}")), giver.call("dbsize")
            migrate(giver, taker, f"{first} {first + 1999}")
            wait_until(lambda: all(f" {first + 2000}-11999" in node.client.call("cluster nodes") for node in nodes))  # noqa: B023
            running.await_words("following;")
            running.cut_over()
            assert giver.call("dbsize") < before and self.target.call("dbsize") == 3000

    def check_valkeys_atomic_migration_of_slots_is_followed(self) -> None:
        self.follow_atomic_migration(
            lambda giver, taker, slots: giver.call(f"cluster migrateslots slotsrange {slots} node {taker.call('cluster myid')}")
        )

    def check_redis_8s_atomic_migration_of_slots_is_followed(self) -> None:
        self.program = os.environ["REDIS8_SERVER"]
        self.follow_atomic_migration(lambda _, taker, slots: taker.call(f"cluster migration import {slots}"))

    def check_nodes_that_announce_addresses_are_verified_by_the_clusters_name(self) -> None:
        nodes, (*_, authority, url) = self.secure_shards()
        route([node.client for node in nodes], [f"set item:{number} a" for number in range(100)])
        command = ("import", "--skip-plan", "--source-cacert", authority)
        assert "TLS failed" in self.althing(1, *command, url.replace("localhost", "127.0.0.1"))
        assert "imported: 100 keys" in self.althing(0, *command, url)

    def check_a_password_that_expires_ends_the_import_before_the_cut_over(self) -> None:
        for rights in ((), ("-psync",)):
            self.target.call("flushall")
            source = self.source("--user", "mover", "on", ">a", "~*", "&*", "+@all", *rights)
            running = self.follow(source.url.replace("//", "//mover:a@"))
            source.client.call("acl setuser mover resetpass >b")
            running.await_end(1, "password has expired")
            self.follow(source.url.replace("//", "//mover:b@")).cut_over()

    def check_the_cut_over_needs_no_notification(self) -> None:
        source = self.source(*HOSTED, *without("SUBSCRIBE", "PSUBSCRIBE"))
        source.client.call("mset changed 1 deleted 1 expiring 1")
        with repeating(lambda: source.client.call("incr changed")):
            self.follow(source.url).cut_over(1, "took INCR")
        running = self.follow(source.url)
        source.client.pipeline(["incr changed", "del deleted", "expire expiring 9000", "set new 1"])
        running.cut_over(0, "copied 4 changes")
        self.assert_same(source)

    def check_a_write_during_the_comparison_is_a_failure(self) -> None:
        source = self.source(*HOSTED)
        source.client.pipeline([f"set item:{number} a" for number in range(100)])
        running = self.follow(source.url)
        running.await_words("lag 0")
        running.process.send_signal(signal.SIGINT)
        wait_until(lambda: "draining" in running.log.read_text())
        # The comparison waits for the keyspace.
        self.cluster.members[0].process.send_signal(signal.SIGSTOP)
        running.await_words("comparing the copy")
        source.client.call("del item:1")
        self.cluster.members[0].process.send_signal(signal.SIGCONT)
        running.await_end(1, "took DEL")
        assert self.target.pipeline(["set k v"])[0].startswith("READONLY")

    def check_a_writer_is_found_without_counters(self) -> None:
        source = self.source(*HOSTED)
        with proxy(source.port, hide_counters) as port:
            url = f"redis://127.0.0.1:{port}"
            with repeating(lambda: source.client.call("incr visits")):
                self.follow(url).cut_over(1, '"visits" in database 0 has changed')
            self.follow(url).cut_over()
        self.assert_same(source)

    def check_the_failover_of_a_shard_is_followed_in_both_ways(self) -> None:
        nodes = self.shards(lambda: SCANNING_USER)
        spare = self.new_node(nodes)
        wait_until(lambda: spare.client.pipeline([f"cluster replicate {nodes[0].client.call('cluster myid')}"]) == ["OK"])
        for login in ("", "mover:a@"):
            self.target.call("flushall")
            running = self.follow(nodes[1].url.replace("//", f"//{login}"))
            # The first shard has this key.
            self.order(nodes[0])
            catch_up(spare.client, nodes[0].port)
            spare.client.call("cluster failover")
            nodes[0], spare = spare, nodes[0]
            wait_until(lambda: nodes[0].client.info("role") == "master")
            self.order(nodes[0])
            running.cut_over()
            lift_fences(nodes)

    def check_a_promoted_copy_is_not_overwritten(self) -> None:
        source = self.source(*HOSTED)
        running = self.follow(source.url)
        self.althing(0, "keyspace", "promote", "redis")
        self.target.call("set owner new")
        source.client.call("set owner old")
        running.await_end(1, "abandoned or has finished")
        assert self.target.call("get owner") == "new"

    def check_what_cannot_work_is_refused_and_not_advised(self) -> None:
        source = self.source(*HOSTED, "--user", "ann", "on", ">a", "~mine", "+@all")
        source.client.call("mset mine 1 theirs 1")
        confined = source.url.replace("//", "//ann:a@")
        assert "RDB_FILES" in self.althing(0, "assess", confined)
        assert "NOPERM" in self.althing(1, "import", "--skip-plan", confined)
        self.follow("--fence-source", source.url).cut_over(0, "it is not fenced, because")
        self.target.call("flushall")
        assert "imported: 2 keys" in self.althing(0, "import", "--skip-plan", source.url)
        assert self.target.call("incr mine") == 2

    def check_a_cluster_is_imported_once_or_from_its_files(self) -> None:
        nodes = self.shards(lambda: HOSTED)
        route([node.client for node in nodes], [f"set item:{number} a" for number in range(1000)])
        for node in nodes:
            node.client.exchange([["function", "load", LIBRARY], ["save"]])
        files = [str(node.directory / "dump.rdb") for node in nodes]
        assert "both have" in self.althing(1, "import", *files, files[0])
        assert "source 4 is not an RDB file" in self.althing(1, "import", *files, str(nodes[0].log))
        for sources in (files, [nodes[1].url]):
            said = self.althing(0, "import", "--skip-plan", *sources)
            assert "imported: 1000 keys and 1 function" in said and "warning" not in said, said
            assert self.target.pipeline(["dbsize", "fcall f 0", "flushall", "function flush"])[:2] == [1000, 1]
        assert "may be missing" in self.althing(0, "import", *files[:2])

    def secure_shards(self, *more_flags: str) -> tuple[list[Source], list[str]]:
        """Their certificate has only a name. Also returns the arguments by which a command reaches them."""
        directory, ports = self.directory(), [free_port() for _ in SLOTS]
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        leaf = "-CA ca -CAkey ca.key -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE"
        for rest in ("-subj /CN=ca -keyout ca.key -out ca", f"-subj /CN=node -keyout key -out cert {leaf}"):
            subprocess.run(f"{request} {rest}".split(), cwd=directory, check=True, capture_output=True)
        flags = f"--tls-cert-file {directory}/cert --tls-key-file {directory}/key --tls-ca-cert-file {directory}/ca --tls-auth-clients no"
        flags += " --user app on >secret ~* &* +@all"
        unused = iter(ports)
        nodes = self.shards(lambda: (*HOSTED, *flags.split(), *more_flags, "--tls-port", str(next(unused))))
        for node in nodes:
            node.client.pipeline(["auth app secret", "acl setuser default off"])
        return nodes, ["--keyspace", "second", "--source-cacert", f"{directory}/ca", f"rediss://app:secret@localhost:{ports[1]}"]

    def move_secure_cluster(self, count: int) -> None:
        nodes, access = self.secure_shards("--cluster-announce-hostname", "localhost")
        self.cluster.enable_authentication()
        clients, rounds = [node.client for node in nodes], itertools.count()
        for start in range(0, count, 5000):
            route(clients, [f"set item:{it} {it:0100} pxat {YEAR_2100_MS + it}" for it in range(start, min(count, start + 5000))])
        advice = json.loads(self.althing(0, "assess", "--json", *access))["commands"]
        assert advice[-1:] == ["althing import --keyspace second --follow " + access[-1].replace("app:secret", "USER:PASSWORD")], advice

        def write() -> None:
            number = next(rounds)
            route(clients, [f"rpush orders:{number % 50} {number}", f"del item:{number}", f"set session:{number} a ex 90000"])

        started, running = time.monotonic(), self.start_import(*access)
        with repeating(write):
            running.await_words("keys copied", PASS_SECONDS_MAX)
        assert clients[2].call("client kill type pubsub") == 1
        with repeating(write):
            for words in ("lost the source", "keys compared", "following;", "lag "):
                running.await_words(words, PASS_SECONDS_MAX)
            print(f"     following after {time.monotonic() - started:.0f} s and a broken connection", flush=True)
            running.cut_over(1, STILL_WRITING)
            running.await_words("user=app")
            first, running = running, self.start_import(*access)
            running.await_words("following;", PASS_SECONDS_MAX)
        started = time.monotonic()
        running.cut_over(seconds=PASS_SECONDS_MAX)
        seconds, peak_mib = time.monotonic() - started, max(first.peak_mib, running.peak_mib)
        print(f"     the cut-over took {seconds:.0f} s; the import's memory peaked at {peak_mib} MiB", flush=True)
        print(f"ok   {self.count_equal_keys(clients)} keys of three shards arrived with their expiry, under {3 * next(rounds)} writes")
        assert peak_mib < MEMORY_MIB_MAX

    def count_equal_keys(self, nodes: list[Connection]) -> int:
        """Reads every key on both sides, without the import's own code."""
        assert not serves(self.cluster.second_ports[0]), "the keyspace demands no login"
        target = Connection(self.cluster.second_ports[0])
        target.call("auth app secret")
        for node in nodes:
            cursor = ""
            while cursor != "0":
                cursor, keys = node.call(f"scan {cursor or 0} count 1000")
                reads = [f"lrange {key} 0 -1" if key.startswith("orders") else f"get {key}" for key in keys]
                reads += [f"pexpiretime {key}" for key in keys]
                assert node.pipeline(reads) == target.pipeline(reads)
        count = int(target.call("dbsize"))
        assert count == sum(node.call("dbsize") for node in nodes)
        return count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; VALKEY_SERVER, REDIS6_SERVER and REDIS8_SERVER name the sources")
    parser.add_argument("--only", default="", help="a part of a check's name")
    parser.add_argument("--keys", type=int, help="only move a cluster with TLS and logins, which has so many keys")
    options = parser.parse_args()
    with new_cluster(options.althing, 1) as cluster, ExitStack() as stack:
        if options.keys:
            Checks(cluster, "valkey", stack).move_secure_cluster(options.keys)
        else:
            Checks.run(cluster, ["valkey"], options.only)


if __name__ == "__main__":
    main()
