//! Faults of released versions and plausible faults of newer code, which the server's crates keep behind `sim_hooks::is_planted`.

pub struct Bug {
    pub name: &'static str,
    /// Where it is planted.
    pub crates: &'static str,
    pub effect: &'static str,
}

pub const BUGS: &[Bug] = &[
    Bug {
        name: "replacement-never-votes",
        crates: "keyspaces",
        effect: "The replacement of a dead member's replica counts as done before the new replica votes",
    },
    Bug {
        name: "idle-disk-is-not-probed",
        crates: "keyspaces",
        effect: "A member whose disk is slow keeps leading, and one whose disk hangs is noticed only by writes to `default`",
    },
    Bug {
        name: "link-probes-are-small",
        crates: "keyspaces",
        effect: "Leaders stay on a link that drops large packets",
    },
    Bug {
        name: "slow-writes-are-repeated",
        crates: "node",
        effect: "A write that is slow to cross a narrow link is sent again and again",
    },
    Bug {
        name: "short-disk-stops-all",
        crates: "member",
        effect: "One nearly full disk makes all members refuse writes for good",
    },
    Bug {
        name: "bad-replica-stays",
        crates: "keyspaces",
        effect: "A replica that cannot start or vote is never copied again",
    },
    Bug {
        name: "planner-ignores-memory",
        crates: "keyspaces",
        effect: "The planner gives a member more replicas than its memory holds",
    },
    Bug {
        name: "cache-waits-for-the-dead",
        crates: "keyspaces",
        effect: "A memory-only keyspace waits for good for the vote of a dead host",
    },
    Bug {
        name: "waits-are-not-reported",
        crates: "member",
        effect: "`doctor` is clean while every write of a service waits",
    },
    Bug {
        name: "can-stop-ignores-links",
        crates: "admin",
        effect: "`can-stop` approves the stop of the only member that reaches the others",
    },
    Bug {
        name: "can-stop-trusts-reports",
        crates: "admin",
        effect: "`can-stop` counts a member whose disk has just hung, or that has returned far behind",
    },
    Bug {
        name: "slow-member-keeps-leading",
        crates: "keyspaces",
        effect: "A member with slow links or little CPU keeps leading",
    },
    Bug {
        name: "commit-times-are-not-compared",
        crates: "keyspaces",
        effect: "Leaders move although all members are equally slow",
    },
    Bug {
        name: "ports-are-not-tried",
        crates: "admin",
        effect: "`doctor` finds nothing wrong while a firewall drops a port",
    },
    Bug {
        name: "cpu-waits-are-not-reported",
        crates: "member",
        effect: "`doctor` does not name a lack of CPU",
    },
    Bug {
        name: "packet-loss-is-not-reported",
        crates: "member",
        effect: "`doctor` does not name packet loss",
    },
    Bug {
        name: "inodes-are-not-reported",
        crates: "member",
        effect: "`doctor` does not name a lack of inodes",
    },
    Bug {
        name: "old-state-after-restart",
        crates: "node",
        effect: "A restarted member serves its old state before it has caught up",
    },
    Bug {
        name: "memory-replica-votes-at-once",
        crates: "node",
        effect: "A restarted replica of a memory-only keyspace votes as if it still had its log",
    },
    Bug {
        name: "delete-in-pieces",
        crates: "kv-store",
        effect: "A large range is deleted by two entries, so it is half there at one revision",
    },
    Bug {
        name: "empty-replica-counts",
        crates: "eventual-store",
        effect: "A new, empty replica of an eventual keyspace counts towards quorums",
    },
    Bug {
        name: "stalled-zookeeper-follower",
        crates: "member",
        effect: "A follower whose disk hangs keeps its ZooKeeper clients, and serves them old data",
    },
    Bug {
        name: "abandoned-command-runs",
        crates: "resp, member",
        effect: "A Redis command whose client has left a cut-off member runs when that rejoins",
    },
    Bug {
        name: "replay-skips-entries",
        crates: "node",
        effect: "A restart that replays the log in pieces leaves out every fourth entry",
    },
    Bug {
        name: "journal-acknowledges-early",
        crates: "journal",
        effect: "A group's write counts as durable before the journal has synced it",
    },
    Bug {
        name: "journal-replay-stops-early",
        crates: "journal",
        effect: "After a crash, a log gets only the first half of its journaled writes",
    },
    Bug {
        name: "journal-drops-needed-rounds",
        crates: "journal",
        effect: "The journal drops old rounds before every group has written them to its own log",
    },
    Bug {
        name: "script-reads-old-state",
        crates: "redis-store",
        effect: "A read-only script runs beside the log without waiting for earlier writes",
    },
    Bug {
        name: "reply-to-wrong-connection",
        crates: "redis-store",
        effect: "Connections whose writes were merged all get the replies of the first one",
    },
    Bug {
        name: "shard-frees-large-values",
        crates: "redis-store",
        effect: "A Redis shard stops to free each large value that is deleted",
    },
    Bug {
        name: "cache-refuses-at-its-share",
        crates: "redis-store",
        effect: "A keyspace with an eviction policy refuses writes at its share of a member's memory",
    },
    Bug {
        name: "idle-cache-keeps-its-size",
        crates: "redis-store",
        effect: "A cache evicts for a lowered limit only when it is written to",
    },
    Bug {
        name: "follower-skips-backlog",
        crates: "redis-store",
        effect: "A Redis follower that resumes does not get the writes that it has missed",
    },
    Bug {
        name: "follower-gets-unknown-command",
        crates: "redis-port",
        effect: "A Redis follower is sent a command that it lacks, and drops that write",
    },
    Bug {
        name: "switch-skips-fence",
        crates: "redis-store",
        effect: "A keyspace goes on taking writes after the switch to its fallback",
    },
    Bug { name: "acl-user-stays-on", crates: "resp", effect: "`ACL SETUSER` accepts `off` and ignores it" },
    Bug {
        name: "restore-presumes-abort",
        crates: "coordinator",
        effect: "A restored cluster rolls back a prepared branch that was decided after the backup",
    },
    Bug {
        name: "decision-omits-messages",
        crates: "coordinator",
        effect: "A transaction's messages are lost if the leader changes between its decision and its end",
    },
    Bug {
        name: "hung-client-keeps-its-rows",
        crates: "transaction-service",
        effect: "An application that hangs keeps its rows locked after the time-out",
    },
    Bug {
        name: "rollback-is-presumed",
        crates: "transaction-service",
        effect: "An enlisted branch is shown as rolled back while it holds its rows",
    },
    Bug {
        name: "guard-only-reads",
        crates: "transaction-service",
        effect: "A guarded transaction commits although its lock was lost before the guard",
    },
    Bug {
        name: "quota-is-read-once",
        crates: "service-kit",
        effect: "A running service keeps the quota of `system` that it started with",
    },
    Bug {
        name: "outbox-orders-by-end",
        crates: "coordinator",
        effect: "Messages are delivered in the order in which their transactions end, not in that of their commits",
    },
    Bug {
        name: "outbox-ignores-keys",
        crates: "transaction-service",
        effect: "A subscriber gets one message at a time, so a key that hangs holds up all others",
    },
    Bug {
        name: "outbox-reorders-key",
        crates: "transaction-service",
        effect: "Messages with the same key are delivered in parallel",
    },
    Bug {
        name: "outbox-hides-lag",
        crates: "transaction-service",
        effect: "A subscriber that falls behind without failing is not reported",
    },
    Bug {
        name: "unsubscribe-drops-backlog",
        crates: "transaction-service",
        effect: "Replacing a subscriber's URL by one with a new password loses its backlog",
    },
    Bug {
        name: "silent-address-hides-the-rest",
        crates: "dial",
        effect: "A service whose first address is silent fails its health check, although the second answers",
    },
    Bug {
        name: "restore-keeps-zxid",
        crates: "migrate",
        effect: "A restore does not raise zxids, so ZooKeeper clients that kept running cannot connect",
    },
    Bug {
        name: "upload-is-repeated-on-a-timer",
        crates: "archive",
        effect: "An upload that is moving is sent again beside itself",
    },
    Bug {
        name: "marker-is-written-once",
        crates: "archive",
        effect: "A bucket's expiry rule removes the destination's marker",
    },
    Bug {
        name: "archive-skips-segment",
        crates: "timeline",
        effect: "The continuous archive drops the entries of every fourth segment",
    },
    Bug {
        name: "cut-without-hold",
        crates: "streams",
        effect: "A cut asks the leaders one after the other, so it has writes without those that came before them",
    },
    Bug {
        name: "switchover-without-freeze",
        crates: "mirror",
        effect: "The source of a switchover says that it has stopped writing, and goes on",
    },
    Bug {
        name: "switchover-without-last-cut",
        crates: "mirror",
        effect: "A switchover does not fetch what the source wrote just before it stopped",
    },
    Bug {
        name: "frozen-source-gives-up",
        crates: "mirror",
        effect: "The source of a switchover takes writes again before the mirror has decided",
    },
    Bug {
        name: "mirror-drops-entry",
        crates: "mirror",
        effect: "A source leaves an entry out of each long answer to its mirror",
    },
    Bug {
        name: "promotion-skips-relay-log",
        crates: "mirror",
        effect: "A promotion opens the keyspaces without applying the cut that it names",
    },
    Bug {
        name: "restarted-source-does-not-ask",
        crates: "mirror",
        effect: "A restarted source takes writes without asking its mirrors whether one was promoted",
    },
    Bug {
        name: "promotion-without-bump",
        crates: "mirror",
        effect: "A forced promotion does not raise revisions, so fences and zxids repeat",
    },
    Bug {
        name: "fork-holds-nothing",
        crates: "keyspaces",
        effect: "After a fork, open work goes on, and time-outs undo what the lost history has completed",
    },
    Bug {
        name: "services-are-not-paused",
        crates: "backup",
        effect: "`--replace` of `system` does not wait for the services, which act on the restored work",
    },
    Bug {
        name: "repair-without-bump",
        crates: "keyspaces",
        effect: "A repair does not raise revisions, so fences go back",
    },
    Bug {
        name: "backup-needs-every-member",
        crates: "eventual-store",
        effect: "With an eventual keyspace, no backup can be taken while a member is down",
    },
    Bug {
        name: "clock-freezes-expiry",
        crates: "node, member",
        effect: "After a leader's clock was ahead, nothing expires until real time catches up",
    },
    Bug {
        name: "cut-off-member-is-master",
        crates: "resp",
        effect: "A cut-off member names itself as Sentinel's master",
    },
    Bug {
        name: "cut-off-member-keeps-subscribers",
        crates: "resp",
        effect: "A cut-off member keeps its subscribers, who get no more messages",
    },
    Bug {
        name: "scan-misses-moved-shard",
        crates: "resp",
        effect: "After a leader move, a Redis Cluster client's listings miss that shard",
    },
    Bug {
        name: "delete-moves-every-index",
        crates: "registry",
        effect: "Any deletion in Consul's KV moves the index of every prefix",
    },
    Bug {
        name: "callers-share-responses",
        crates: "gateway",
        effect: "Callers with different API keys get each other's idempotent responses",
    },
    Bug {
        name: "first-start-is-not-marked",
        crates: "althing",
        effect: "A member that restarts before authentication is on serves clients without a login",
    },
    Bug {
        name: "silence-is-speed",
        crates: "gateway-proxy",
        effect: "A frozen backend looks ever faster, and attracts requests",
    },
    Bug {
        name: "callbacks-pick-at-random",
        crates: "saga-service",
        effect: "A hung instance keeps its share of the calls to `service://`",
    },
    Bug {
        name: "hung-holder-is-not-reported",
        crates: "lock-index",
        effect: "`doctor` is clean while a lock's holder hangs",
    },
    Bug {
        name: "cache-ignores-cookies",
        crates: "gateway",
        effect: "The cache gives a page that was fetched with one cookie to a client with another",
    },
];
