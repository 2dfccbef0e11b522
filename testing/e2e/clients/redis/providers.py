# mypy: disallow-untyped-defs
"""What `assess` calls ready is imported whole from each provider, and a source that hides keys makes the import fail."""

import argparse
import json
from contextlib import closing
from dataclasses import replace

from following import everything, new_cluster
from front import Front, Provider
from importing import Fixture, Source
from starter import wait_until

PROVIDERS = Provider.all()
UNREPLICATED = ["PSYNC", "REPLCONF", "SYNC"]
# It lists no databases.
TERSE_INFO = "# Server\nredis_version:7.2.4\nrun_id:{run_id}\n# Replication\nrole:{role}\n# Commandstats\ncmdstat_*"
NO_KEYS = "*2\r\n$1\r\n0\r\n*0"


class Checks(Fixture):
    def filled(self, databases: int = 1) -> Source:
        """Each database gets 100 keys. The keyspace is emptied."""
        self.target.call("flushall")
        source = self.source("--notify-keyspace-events", "EA")
        for database in reversed(range(databases)):
            source.client.call(f"select {database}")
            source.client.pipeline([f"set item:{number} {database} {'ex 9000' * (number % 2)}" for number in range(100)])
        return source

    def front(self, provider: Provider, source: Source) -> Front:
        return self.stack.enter_context(closing(Front(provider, source.port)))

    def assert_same(self, source: Source) -> None:
        assert everything(self.target.port) == everything(source.port)

    def import_in_both_ways(self, provider: Provider) -> None:
        source = self.filled(provider.databases)
        front, keys = self.front(provider, source), 100 * provider.databases
        # Without statistics of commands, only a watch shows what clients send.
        assessment = ("assess", *(["--watch=1s"] if provider.info and "cmdstat_" not in provider.info else []), front.url)
        assert provider.warns in self.althing(0, *assessment)
        report = json.loads(self.cluster.run(*assessment, "--json"))
        assert report["needs"]["items"] == keys and report["commands"][-1].endswith(f"--follow {front.url}"), report
        assert f"imported: {keys} keys" in self.althing(0, "import", "--skip-plan", front.url)
        self.assert_same(source)

        self.target.call("flushall")
        running = self.follow(front.url)
        front.break_connections()
        running.await_words("following;")
        self.order(source)
        running.cut_over(0, f"compared {keys + 1} keys: none differs")
        self.assert_same(source)
        assert source.client.info("total_forks") == "0"

    def check_each_provider_is_assessed_and_imported(self) -> None:
        for name, provider in PROVIDERS.items():
            self.import_in_both_ways(provider)
            print(f"     {name}", flush=True)

    def check_databases_that_info_leaves_out_are_found(self) -> None:
        for info in (TERSE_INFO, f"{TERSE_INFO}\n# Keyspace\ndb0*"):
            self.import_in_both_ways(Provider(UNREPLICATED, info=info, databases=3))

    def check_a_server_that_ignores_select_has_one_database(self) -> None:
        for info in (None, TERSE_INFO):
            self.import_in_both_ways(Provider(UNREPLICATED, answers={"SELECT": "+OK"}, info=info))

    def check_databases_that_cannot_be_counted_are_not_imported(self) -> None:
        front = self.front(Provider([*UNREPLICATED, "SELECT"], info=TERSE_INFO), self.filled(3))
        assert "RDB_FILES" in self.althing(0, "assess", front.url)
        assert "does not say which databases have keys" in self.althing(1, "import", "--skip-plan", front.url)

    def check_a_scan_that_hides_keys_fails(self) -> None:
        front = self.front(Provider(UNREPLICATED, answers={"SCAN": NO_KEYS}), self.filled())
        shortfall = "counts 100 keys in database 0, but 0 were read"
        assert shortfall in self.althing(1, "assess", front.url)
        assert shortfall in self.althing(1, "import", "--skip-plan", front.url)
        self.target.call("flushall")
        self.follow(front.url).cut_over(1, shortfall)
        assert self.target.pipeline(["set k v"])[0].startswith("READONLY")

    def check_a_snapshot_of_one_of_several_shards_fails(self) -> None:
        front = self.front(Provider(answers={"SELECT 0": "+OK", "SELECT": "-ERR DB index is out of range", "DBSIZE": ":300"}), self.filled())
        shortfall = "counts 300 keys in database 0, but 100 were read"
        assert shortfall in self.althing(1, "import", "--skip-plan", front.url)
        self.follow(front.url).cut_over(1, shortfall)

    def check_keys_that_have_expired_are_not_missed(self) -> None:
        source = self.source("--enable-debug-command", "yes")
        source.client.call("debug set-active-expire 0")
        for provider in (Provider(), Provider(UNREPLICATED)):
            source.client.pipeline(["set kept a", *(f"set session:{number} a px 1" for number in range(100))])
            wait_until(lambda: not source.client.call("exists session:99"))
            self.target.call("flushall")
            said = self.althing(0, "import", "--skip-plan", self.front(provider, source).url)
            assert "imported: 1 keys" in said and "counts" not in said, said

    def check_one_decision_covers_the_reconnections_of_a_source_without_ids(self) -> None:
        source = self.filled()
        front = self.front(PROVIDERS["upstash"], source)
        self.follow(front.url).kill()
        source.client.call("incr item:0")
        self.start_import("--skip-plan", front.url).await_end(1, "the source shows no ids that would tell")
        running = self.follow("--replace-copy", front.url)
        for _ in range(2):
            front.break_connections()
            source.client.call("incr item:0")
            running.await_words("following;")
        running.cut_over()
        self.assert_same(source)

    def check_a_rehearsal_fails_where_the_import_would(self) -> None:
        source = self.filled()
        balanced = self.front(Provider(UNREPLICATED), source)
        balanced.ports += [self.filled().port, self.filled().port]
        assert "leads to another server" in self.althing(1, "assess", balanced.url)
        # The front end makes this replica hide its offset.
        replica = self.front(PROVIDERS["dragonfly"], self.replica(source))
        for command in (("assess",), ("import", "--skip-plan")):
            assert "does not show its offset" in self.althing(1, *command, replica.url)

    def check_a_rehearsal_joins_the_stream_without_a_fork(self) -> None:
        source = self.filled()
        self.replica(source)
        forks = source.client.info("total_forks")
        assert "without a fence" not in self.althing(0, "assess", source.url)
        assert [source.client.info(name) for name in ("sync_partial_ok", "total_forks")] == ["2", forks]

    def check_json_and_search_are_named_before_the_watch(self) -> None:
        dragonfly = PROVIDERS["dragonfly"]
        info = f"{dragonfly.info}# Commandstats\ncmdstat_json.get:calls=1"
        front = self.front(replace(dragonfly, info=info, answers={"FT._LIST": "*1\r\n$5\r\nbooks"}), self.filled())
        said = self.althing(3, "assess", front.url)
        assert "feature JSON" in said and "feature search" in said, said
        running = self.start("assess", "--watch=1h", front.url)
        running.await_words("feature search")
        assert running.runs()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("althing", help="the program; VALKEY_SERVER names the real server")
    parser.add_argument("--only", default="", help="a part of a check's name")
    options = parser.parse_args()
    with new_cluster(options.althing, 1) as cluster:
        Checks.run(cluster, ["valkey"], options.only)


if __name__ == "__main__":
    main()
