//! The flags that work, with their defaults and help texts.

use super::{CONSENSUS, Flag, INITIAL_ROOT_HASH_FILE, Support};

const fn flag(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(name, Support::Offered { default, help })
}

const fn alias(name: &'static str, of: &'static str) -> Flag {
    Flag::new(name, Support::Alias(of))
}

/// The flags under their headings, in the order of `--help`.
pub const SECTIONS: &[(&str, &[Flag])] = &[
    ("Member", MEMBER),
    ("Listeners", LISTENERS),
    ("Limits", LIMITS),
    ("Cluster", CLUSTER),
    ("History", HISTORY),
    ("TLS", TLS),
    ("TLS between members", PEER_TLS),
    ("Access", ACCESS),
    ("Services", SERVICES),
    ("Memory and disk", BUDGETS),
    ("Tracing", TRACING),
    ("Gateway", GATEWAY),
    ("Agents", AGENTS),
    ("Encryption and backups", BACKUPS),
    ("Diagnostics", DIAGNOSTICS),
];

const MEMBER: &[Flag] = &[
    flag("name", "default", "This member's name in --initial-cluster"),
    flag("data-dir", "${name}.althing", "Directory for this member's log and state"),
    flag("zone", "", "Althing only: this member's failure domain; replicas are spread over zones"),
    flag(
        "replace-dead-after",
        "5m",
        "Althing only: how long a member may be down before its replicas go to others; 0 is for ever",
    ),
    flag(
        "move-rate",
        "64MiB",
        "Althing only: bytes a second at which this member sends copies of replicas; 0 is no limit",
    ),
    flag(
        "shutdown-delay",
        "0s",
        "Althing only: how long a stopping member reports \"not ready\" before it closes its ports, so that load balancers notice",
    ),
    flag(
        "unsafe-trust-old-disk",
        "false",
        "Althing only: vote on an old copy of the data directory without waiting for its repair; this can lose acknowledged writes",
    ).switch(),
    flag(
        "moved-to",
        "",
        "Althing only: confirms that a member whose data directory last ran at another address has moved to one of these peer URLs",
    ),
    flag("snapshot-count", "10000", "Applied entries between checkpoints, after which the log is truncated"),
    flag("snapshot-catchup-entries", "5000", "Log entries kept below a checkpoint for slow followers"),
    alias("experimental-snapshot-catchup-entries", "snapshot-catchup-entries"),
    alias("experimental-snapshot-catch-up-entries", "snapshot-catchup-entries"),
    flag("heartbeat-interval", "100", "Time between a leader's heartbeats; a bare number is milliseconds"),
    flag(
        "election-timeout",
        "1000",
        "Time without a leader before an election starts; a bare number is milliseconds",
    ),
    flag(CONSENSUS, "", "Althing only: the protocol of a new cluster (default: raft)"),
    flag(
        "leader-priority",
        "1",
        "Althing only: the up-to-date member with the highest priority leads; 0: never leads",
    ),
    flag(
        "quiesce-after",
        "",
        "Althing only: idle time until a group's heartbeats stop; a bare number is milliseconds; 0: never (default: never in the keyspace default, two election timeouts in the others)",
    ),
];

const LISTENERS: &[Flag] = &[
    flag(
        "listen",
        "",
        "Althing only: NAME=HOST:PORT, a port for a keyspace, a service or KEYSPACE.sentinel; repeatable. It has the client port's TLS unless HOST follows tcp:// or tls://. After ?, joined by &: auth=none|required, admin, cert-file, key-file, trusted-ca-file, client-cert-auth, client-crl-file",
    ),
    flag("advertise", "", "Althing only: NAME=HOST:PORT, where clients reach a --listen port; repeatable"),
    flag("listen-peer-urls", "http://localhost:2380", "URLs to listen on for peers"),
    flag(
        "listen-client-urls",
        "http://localhost:2379",
        "URLs to listen on for clients: http, https, unix, unixs",
    ),
    flag("listen-client-http-urls", "", "Serve HTTP here, and only gRPC on --listen-client-urls"),
    flag("listen-metrics-urls", "", "Also serve /metrics and /health here"),
    flag("socket-reuse-port", "false", "Set SO_REUSEPORT on TCP listeners").switch(),
    flag("enable-grpc-gateway", "true", "Serve the JSON gateway below /v3/").switch(),
    flag("max-concurrent-streams", "0", "Concurrent streams allowed on one client connection; 0: no limit"),
    flag("grpc-keepalive-interval", "2h", "Ping a client after this much silence; 0: never"),
    flag("grpc-keepalive-timeout", "20s", "Close the connection if a ping is not answered in this time"),
    flag("grpc-keepalive-min-time", "0", "Disconnect clients that keep pinging more often; 0: no limit"),
];

const LIMITS: &[Flag] = &[
    flag(
        "quota-backend-bytes",
        "0",
        "Store size above which writes are refused; 0: 2GiB, negative: no quota",
    ),
    flag(
        "allow-anonymous-backups",
        "false",
        "Althing only: while authentication is off, let anybody back up keyspaces that ports or ACLs protect",
    )
    .switch(),
    flag(
        "prefix-quotas",
        "",
        "Althing only: size limits by key prefix, as /a/=512MiB,/b/=1GiB; same on all members",
    ),
    flag(
        "prefix-priorities",
        "",
        "Althing only: write priorities by key prefix, as /a/=high,/b/=low; same on all members",
    ),
    flag("max-txn-ops", "128", "Maximum number of operations in a transaction"),
    flag("max-request-bytes", "1572864", "Maximum size of a request"),
    flag("max-learners", "1", "Maximum number of learners in the cluster"),
    alias("experimental-max-learners", "max-learners"),
];

const CLUSTER: &[Flag] = &[
    flag(
        "initial-advertise-peer-urls",
        "",
        "Peer URLs to advertise to the other members (default: --listen-peer-urls)",
    ),
    flag(
        "initial-cluster",
        "",
        "Every member as NAME=PEER-URL, comma-separated (default: this member alone)",
    ),
    flag(
        "initial-cluster-state",
        "new",
        "`new` to bootstrap a cluster, `existing` to join one after being added",
    ),
    flag(
        "join",
        "",
        "Althing only: at the first start, join the cluster at any of these URLs or HOST:PORT: a peer port if this \
         member was added, or a client port to add itself with a client's login",
    ),
    flag(
        "initial-cluster-token",
        "etcd-cluster",
        "Token that distinguishes this cluster from others with the same members",
    ),
    flag("advertise-client-urls", "", "Client URLs to advertise (default: --listen-client-urls)"),
    flag(
        "discovery-srv",
        "",
        "Domain whose SRV records list the initial members, instead of --initial-cluster",
    ),
    flag("discovery-srv-name", "", "Look up _etcd-server-NAME._tcp and _etcd-server-ssl-NAME._tcp there"),
];

const HISTORY: &[Flag] = &[
    flag(
        "auto-compaction-retention",
        "0",
        "History to keep: a duration (5m; a number is hours) or revisions; 0: all",
    ),
    flag(
        "auto-compaction-mode",
        "periodic",
        "What --auto-compaction-retention counts: `periodic` or `revision`",
    ),
    flag("watch-progress-notify-interval", "10m", "Time between progress notifications to idle watchers"),
    alias("experimental-watch-progress-notify-interval", "watch-progress-notify-interval"),
    flag(
        "experimental-enable-lease-checkpoint",
        "false",
        "Log the remaining time of long leases every 5 minutes, so that a new leader does not restart it",
    )
    .switch(),
];

const TLS: &[Flag] = &[
    flag("cert-file", "", "PEM certificate for client connections; reloaded when it changes"),
    flag("key-file", "", "PEM key of --cert-file"),
    flag("client-cert-auth", "false", "Require client certificates; the common name is the user").switch(),
    flag("client-crl-file", "", "Revocation list for client certificates"),
    flag("client-cert-allowed-cn", "", "Common names allowed in client certificates"),
    flag(
        "client-cert-allowed-hostname",
        "",
        "Host names, one of which a client certificate must be valid for",
    ),
    flag("trusted-ca-file", "", "PEM CA of client certificates; setting it requires them"),
    flag("auto-tls", "false", "Generate a self-signed certificate for client connections").switch(),
    flag("self-signed-cert-validity", "1", "Years for which a generated certificate is valid"),
    flag("cipher-suites", "", "Allowed TLS 1.2 cipher suites, comma-separated (default: all supported)"),
    flag("tls-min-version", "TLS1.2", "Oldest TLS version for clients and peers: TLS1.2 or TLS1.3"),
    flag("tls-max-version", "TLS1.3", "Newest TLS version for clients and peers: TLS1.2 or TLS1.3"),
];

const PEER_TLS: &[Flag] = &[
    flag("peer-cert-file", "", "PEM certificate for connections between members"),
    flag("peer-key-file", "", "PEM key of --peer-cert-file"),
    flag(
        "peer-client-cert-file",
        "",
        "PEM certificate for dialing other members (default: --peer-cert-file)",
    ),
    flag("peer-client-key-file", "", "PEM key of --peer-client-cert-file"),
    flag("peer-client-cert-auth", "false", "Require certificates of members that connect").switch(),
    flag("peer-trusted-ca-file", "", "PEM CA of the members' certificates; setting it requires them"),
    flag("peer-cert-allowed-cn", "", "Common names allowed in members' certificates"),
    flag(
        "peer-cert-allowed-hostname",
        "",
        "Host names, one of which a member's certificate must be valid for",
    ),
    flag("peer-auto-tls", "false", "Generate a self-signed certificate for peers, and verify none").switch(),
    flag("peer-crl-file", "", "Revocation list for members' certificates"),
];

const ACCESS: &[Flag] = &[
    flag(
        INITIAL_ROOT_HASH_FILE,
        "",
        "Althing only: file with the bcrypt hash of root's first password; a new cluster turns authentication on before it serves clients",
    ),
    flag("cors", "", "Origins of web pages that may send requests, comma-separated; *: all, for etcd's API"),
    flag("host-whitelist", "*", "Host headers allowed without TLS, comma-separated; *: all"),
    flag(
        "auth-token",
        "simple",
        "Token type: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m`",
    ),
    flag("bcrypt-cost", "10", "Cost of hashing a password, 4 to 31: each step doubles the time"),
    flag("auth-token-ttl", "300", "How long a simple token stays valid after its last use"),
];

const SERVICES: &[Flag] = &[
    flag("transaction-retention", "3600", "Althing only: how long a finished transaction's record is kept"),
    flag("saga-retention", "86400", "Althing only: how long a finished saga's record is kept"),
    flag(
        "id-retention",
        "604800",
        "Althing only: how long the id of a finished transaction or saga is kept, so that it does not run again",
    ),
    flag(
        "saga-calls-per-destination",
        "64",
        "Althing only: calls of sagas, TCC, XA and messages that one user may have running at one host and port",
    ),
    flag(
        "allow-outbound",
        "",
        "Hosts and CIDR ranges that health checks, routes, callbacks and databases may reach, comma-separated",
    ),
    flag(
        "outbound-ca-file",
        "",
        "CA certificates that verify health checks and callbacks, if not the system's. S3 is verified by both",
    ),
    flag("outbound-cert-file", "", "Client certificate for health checks and callbacks"),
    flag("outbound-key-file", "", "Private key of that certificate"),
    flag(
        "outbound-proxy-from-env",
        "false",
        "Obey HTTPS_PROXY, HTTP_PROXY and NO_PROXY for S3, ACME, callbacks, mirrors and traces",
    )
    .switch(),
];

const BUDGETS: &[Flag] = &[
    flag(
        "memory-limit",
        "auto",
        "Althing only: memory to stay within; auto is the cgroup's or the machine's, 0 is no limit",
    ),
    flag(
        "disk-reserve",
        "auto",
        "Althing only: disk space that writes leave free; auto is 10%, from 16MiB to 512MiB; 0 is none",
    ),
];

const TRACING: &[Flag] = &[
    flag("trace-memory", "16MiB", "Althing only: memory for recent and kept traces; 0 turns tracing off"),
    flag(
        "trace-export",
        "",
        "Althing only: URL of an OTLP/HTTP collector that gets the spans of kept and sampled traces",
    ),
    flag(
        "trace-export-headers-file",
        "",
        "Althing only: file with headers for that collector, one `Name: value` per line",
    ),
    flag(
        "trace-sample-ratio",
        "",
        "Althing only: share of new traces to sample, 0 to 1; unset: backends decide",
    ),
];

const GATEWAY: &[Flag] = &[
    flag("gateway-tcp", "", "Ports of the gateway's TCP routes: ROUTE=HOST:PORT, comma-separated"),
    flag("gateway-name", "", "The name by which routes are bound to the gateway"),
    flag(
        "gateway-allow-paths",
        "",
        "Directories whose files and Unix sockets routes may use, comma-separated",
    ),
    flag("gateway-buffer-dir", "", "Directory for the gateway's buffered bodies, if not the data directory"),
    flag("gateway-buffer-size", "4GiB", "The most that buffered bodies take there together"),
    flag(
        "gateway-client-idle-timeout",
        "60s",
        "Time for which a client's connection to the gateway stays open without a request",
    ),
    flag(
        "gateway-wildcard-fallback",
        "false",
        "Send a path that a host's own routes lack to the routes of its wildcards",
    )
    .switch(),
    flag("gateway-threads", "0", "The gateway's worker threads; 0: one per two CPUs"),
    flag("gateway-zone", "", "The zone whose instances the gateway prefers"),
    flag("gateway-access-log", "", "File for the gateway's JSON access log, or - for standard output"),
    flag(
        "gateway-trusted-proxies",
        "",
        "CIDR ranges whose Forwarded and X-Forwarded-* headers the gateway keeps",
    ),
    flag(
        "gateway-backend-ca-file",
        "",
        "CA certificates that verify the gateway's backends, if not the system's",
    ),
    flag("gateway-backend-cert-file", "", "Client certificate for the gateway's connections to backends"),
    flag("gateway-backend-key-file", "", "Private key of that certificate"),
    flag(
        "gateway-proxy-protocol",
        "",
        "CIDR ranges whose connections to the gateway begin with a PROXY protocol header",
    ),
    flag("gateway-cert-dir", "", "Directory of site certificates (NAME.crt and NAME.key), chosen by SNI"),
    flag(
        "gateway-acme-directory",
        "",
        "Directory URL of the CA for routes with acme; giving it accepts the CA's terms",
    ),
    flag("gateway-acme-email", "", "Contact address for the ACME account"),
    flag("gateway-acme-ca-file", "", "CA certificates that verify the ACME server, if not the system's"),
];

const AGENTS: &[Flag] = &[
    flag(
        "datacenter",
        "dc1",
        "Althing only: the datacenter in the registry API and DNS; the same on all members",
    ),
    flag(
        "dns-domain",
        "consul",
        "Althing only: the domain that the registry serves by DNS; the same on all members",
    ),
    flag(
        "consul-node-name",
        "",
        "Althing only: the name of the node that --listen consul.node= gives this member; by default node_name in its files, or the host name",
    ),
    flag(
        "consul-config-dir",
        "",
        "Althing only: Consul configuration with that node's services and checks: files or directories, comma-separated. SIGHUP reloads them",
    ),
    flag(
        "enable-local-script-checks",
        "false",
        "Althing only: run the script checks in --consul-config-dir, as the member's user",
    )
    .switch(),
    flag(
        "gossip-key-file",
        "",
        "Althing only: file with the key that encrypts --listen gossip=; needed unless that is on loopback",
    ),
    flag(
        "agent-deregister-after",
        "72h",
        "Althing only: how long an agent may be dead or stopped before its node and instances are removed",
    ),
];

const BACKUPS: &[Flag] = &[
    flag(
        "encryption-key-file",
        "",
        "Althing only: file with the keys that encrypt the data directory; the first encrypts, and any decrypts",
    ),
    flag("backup-to", "", "Althing only: a directory or s3://BUCKET/PREFIX for scheduled backups"),
    flag("backup-interval", "1h", "Althing only: time between scheduled backups"),
    flag("backup-keep", "24", "Althing only: how many complete scheduled backups are kept"),
    flag(
        "backup-continuous",
        "false",
        "Althing only: archive every write to --backup-to, so that any second can be restored",
    )
    .switch(),
    flag("archive-interval", "10s", "Althing only: how far the continuous archive may be behind"),
    flag("archive-retention", "168h", "Althing only: how far back the continuous archive reaches"),
    flag(
        "archive-verify-interval",
        "6h",
        "Althing only: time between the cluster's own replays of its archive",
    ),
    flag(
        "archive-backlog",
        "256MiB",
        "Althing only: how much of each log is kept while the archive's destination is away",
    ),
    flag(
        "archive-recreate",
        "false",
        "Althing only: begin a new archive if --backup-to is empty, although its file system may only be unmounted",
    )
    .switch(),
    flag(
        "restore-from",
        "",
        "Althing only: a directory or s3://BUCKET/PREFIX whose newest moment a new cluster starts with",
    ),
    flag("restore-at", "", "Althing only: with --restore-from, start with the last moment up to this time"),
    flag("restore-discard", "", "Althing only: with --restore-from, restore a moment again and give up this later timeline or backup, or `all`"),
    flag("restore-drill", "false", "Althing only: with --restore-from, this is an exercise, so no later restore takes it for production's successor").switch(),
    flag("restore-resume-open-work", "false", "Althing only: with --restore-from, let open sagas, transactions and messages go on at once, although they may have ended otherwise since").switch(),
    flag(
        "restore-latest-timeline",
        "false",
        "Althing only: with --restore-from, take the history that was written last if several fit",
    )
    .switch(),
];

const DIAGNOSTICS: &[Flag] = &[
    flag("enable-pprof", "false", "Serve /debug/pprof/profile on the client port").switch(),
    flag("log-level", "info", "debug, info, warn, error, panic or fatal"),
    flag("debug", "false", "Same as --log-level=debug").switch(),
    flag("log-format", "json", "json (as etcd prints it) or console"),
    flag("log-outputs", "stderr", "Where to log: stderr, stdout or files to append to, comma-separated"),
    alias("log-output", "log-outputs"),
];
