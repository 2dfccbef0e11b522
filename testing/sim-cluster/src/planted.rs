//! The bugs that `--plant` knows.

pub struct Bug {
    pub name: &'static str,
}

pub const BUGS: &[Bug] = &[
    Bug { name: "abandoned-command-runs" },
    Bug { name: "backup-needs-every-member" },
    Bug { name: "callers-share-responses" },
    Bug { name: "clock-freezes-expiry" },
    Bug { name: "cut-off-member-is-master" },
    Bug { name: "cut-off-member-keeps-subscribers" },
    Bug { name: "delete-moves-every-index" },
    Bug { name: "empty-replica-counts" },
    Bug { name: "old-state-after-restart" },
    Bug { name: "restore-keeps-zxid" },
    Bug { name: "restore-presumes-abort" },
    Bug { name: "scan-misses-moved-shard" },
    Bug { name: "stalled-zookeeper-follower" },
];
