//! The flags, mostly etcd's, that are ignored or refused, each with its reason.
//!
//! A flag is refused only if ignoring it would put data in the wrong place, start the wrong cluster or fill a disk.

use super::{Flag, Support};

const fn ignored(name: &'static str, why: &'static str) -> Flag {
    ignored_unless(name, "", why)
}

const fn ignored_unless(name: &'static str, actual: &'static str, why: &'static str) -> Flag {
    Flag::new(name, Support::Ignored { actual, why })
}

const fn refused(name: &'static str, actual: &'static str, instead: &'static str) -> Flag {
    Flag::new(name, Support::Refused { actual, instead })
}

const LIST_MEMBERS: &str = "list every member in --initial-cluster, or in DNS for --discovery-srv";
const NO_V2: &str = "the v2 API is not served, so clients must use v3";
const NO_BBOLT: &str = "there is no bbolt file to tune";
const PURGED: &str = "old checkpoints and log segments are removed automatically";
const NO_COMPACTION_BATCHES: &str = "compaction runs in the background and does not block requests";
const ALWAYS_CHECKED: &str =
    "checksums are always verified, and members compare their states in the background";
const NO_PEER_TIMEOUTS: &str = "peer connections do not use HTTP and have their own timeouts";
const NO_DOWNGRADE_CHECK: &str = "there is no downgrade status to check";
const NO_SAN_CHECK: &str =
    "a connecting member's host names are checked only against --peer-cert-allowed-hostname";
const NO_LOOPBACK_CLIENT: &str = "the JSON gateway does not dial this member, so it needs no certificate";
const SLOW_REQUESTS: &str = "slow requests show in /metrics and in `althing trace`";
const NO_TRACING: &str = "tracing is on by default, and --trace-export sends the spans to a collector";
const NO_DISCOVERY: &str = "there is no discovery service";
const NO_PROXY: &str = "there is no v2 proxy mode";
const OBSOLETE: &str = "etcd ignores it too";

pub const FLAGS: &[Flag] = &[
    refused("wal-dir", "", "leave it out: all logs are in --data-dir, so put that on the fast disk"),
    refused("discovery", "", LIST_MEMBERS),
    refused("discovery-token", "", LIST_MEMBERS),
    refused("discovery-endpoints", "", LIST_MEMBERS),
    refused("proxy", "off", "run a member, or point clients at the members with --endpoints"),
    refused("experimental-enable-v2v3", "", "leave it out, and move clients to the v3 API"),
    refused("force-new-cluster", "false", "use `althing repair-quorum`, which first shows what may be lost")
        .switch(),
    refused("enable-log-rotation", "false", "leave it out, and rotate with logrotate's copytruncate")
        .switch(),
    // The sample files of etcd 3.4 and 3.5 turn it on.
    ignored_unless("enable-v2", "false", NO_V2).switch(),
    ignored("v2-deprecation", NO_V2),
    ignored_unless("pre-vote", "true", "the pre-vote phase is always on").switch(),
    ignored_unless("strict-reconfig-check", "true", "a change that would lose the quorum is always refused")
        .switch(),
    ignored_unless("strict-consul", "true", "Consul's API always follows Consul").switch(),
    ignored_unless("unsafe-no-fsync", "false", "writes are always synced").switch(),
    ignored_unless("socket-reuse-address", "true", "SO_REUSEADDR is always set").switch(),
    ignored_unless("enable-distributed-tracing", "false", NO_TRACING).switch(),
    ignored_unless("experimental-enable-distributed-tracing", "false", NO_TRACING).switch(),
    ignored("initial-election-tick-advance", "elections have deadlines, not ticks").switch(),
    ignored("experimental-set-member-localaddr", "the system chooses the source address").switch(),
    ignored("feature-gates", "etcd's gates switch its own internals; corruption checks are always on here"),
    ignored("metrics", "all metrics are always served"),
    ignored("logger", "there is one logger; see --log-format"),
    ignored("log-package-levels", "there is one level; see --log-level"),
    ignored("log-rotation-config-json", "logs are not rotated"),
    ignored("backend-bbolt-freelist-type", NO_BBOLT),
    ignored("experimental-backend-bbolt-freelist-type", NO_BBOLT),
    ignored("backend-batch-interval", NO_BBOLT),
    ignored("backend-batch-limit", NO_BBOLT),
    ignored("bootstrap-defrag-threshold-megabytes", NO_BBOLT),
    ignored("experimental-bootstrap-defrag-threshold-megabytes", NO_BBOLT),
    ignored("experimental-txn-mode-write-with-shared-buffer", NO_BBOLT).switch(),
    ignored("experimental-stop-grpc-service-on-defrag", NO_BBOLT).switch(),
    ignored("memory-mlock", NO_BBOLT).switch(),
    ignored("experimental-memory-mlock", NO_BBOLT).switch(),
    ignored("max-snapshots", PURGED),
    ignored("max-wals", PURGED),
    ignored("compaction-batch-limit", NO_COMPACTION_BATCHES),
    ignored("experimental-compaction-batch-limit", NO_COMPACTION_BATCHES),
    ignored("compaction-sleep-interval", NO_COMPACTION_BATCHES),
    ignored("experimental-compaction-sleep-interval", NO_COMPACTION_BATCHES),
    ignored("experimental-initial-corrupt-check", ALWAYS_CHECKED).switch(),
    ignored("corrupt-check-time", ALWAYS_CHECKED),
    ignored("experimental-corrupt-check-time", ALWAYS_CHECKED),
    ignored("experimental-compact-hash-check-enabled", ALWAYS_CHECKED).switch(),
    ignored("compact-hash-check-time", ALWAYS_CHECKED),
    ignored("experimental-compact-hash-check-time", ALWAYS_CHECKED),
    ignored("experimental-enable-lease-checkpoint-persist", "lease checkpoints are always stored").switch(),
    ignored("raft-read-timeout", NO_PEER_TIMEOUTS),
    ignored("raft-write-timeout", NO_PEER_TIMEOUTS),
    ignored("downgrade-check-time", NO_DOWNGRADE_CHECK),
    ignored("experimental-downgrade-check-time", NO_DOWNGRADE_CHECK),
    ignored("peer-skip-client-san-verification", NO_SAN_CHECK).switch(),
    ignored("experimental-peer-skip-client-san-verification", NO_SAN_CHECK).switch(),
    ignored("client-cert-file", NO_LOOPBACK_CLIENT),
    ignored("client-key-file", NO_LOOPBACK_CLIENT),
    ignored("warning-apply-duration", SLOW_REQUESTS),
    ignored("experimental-warning-apply-duration", SLOW_REQUESTS),
    ignored("warning-unary-request-duration", SLOW_REQUESTS),
    ignored("experimental-warning-unary-request-duration", SLOW_REQUESTS),
    ignored("distributed-tracing-address", NO_TRACING),
    ignored("distributed-tracing-service-name", NO_TRACING),
    ignored("distributed-tracing-instance-id", NO_TRACING),
    ignored("distributed-tracing-sampling-rate", NO_TRACING),
    ignored("experimental-distributed-tracing-address", NO_TRACING),
    ignored("experimental-distributed-tracing-service-name", NO_TRACING),
    ignored("experimental-distributed-tracing-instance-id", NO_TRACING),
    ignored("experimental-distributed-tracing-sampling-rate", NO_TRACING),
    ignored("discovery-fallback", NO_DISCOVERY),
    ignored("discovery-proxy", NO_DISCOVERY),
    ignored("discovery-dial-timeout", NO_DISCOVERY),
    ignored("discovery-request-timeout", NO_DISCOVERY),
    ignored("discovery-keepalive-time", NO_DISCOVERY),
    ignored("discovery-keepalive-timeout", NO_DISCOVERY),
    ignored("discovery-insecure-transport", NO_DISCOVERY).switch(),
    ignored("discovery-insecure-skip-tls-verify", NO_DISCOVERY).switch(),
    ignored("discovery-cert", NO_DISCOVERY),
    ignored("discovery-key", NO_DISCOVERY),
    ignored("discovery-cacert", NO_DISCOVERY),
    ignored("discovery-user", NO_DISCOVERY),
    ignored("discovery-password", NO_DISCOVERY),
    ignored("proxy-failure-wait", NO_PROXY),
    ignored("proxy-refresh-interval", NO_PROXY),
    ignored("proxy-dial-timeout", NO_PROXY),
    ignored("proxy-write-timeout", NO_PROXY),
    ignored("proxy-read-timeout", NO_PROXY),
    ignored("cluster-active-size", OBSOLETE).switch(),
    ignored("cluster-remove-delay", OBSOLETE).switch(),
    ignored("cluster-sync-interval", OBSOLETE).switch(),
    ignored("config", OBSOLETE).switch(),
    ignored("force", OBSOLETE).switch(),
    ignored("max-result-buffer", OBSOLETE).switch(),
    ignored("max-retry-attempts", OBSOLETE).switch(),
    ignored("peer-heartbeat-interval", OBSOLETE).switch(),
    ignored("peer-election-timeout", OBSOLETE).switch(),
    ignored("retry-interval", OBSOLETE).switch(),
    ignored("snapshot", OBSOLETE).switch(),
    ignored("v", OBSOLETE).switch(),
    ignored("vv", OBSOLETE).switch(),
    ignored("test.coverprofile", OBSOLETE).switch(),
    ignored("test.outputdir", OBSOLETE).switch(),
];
