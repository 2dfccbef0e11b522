//! Settings as deployments write them, with this machine's ports and certificates in braces.

use Probe::{Agrees, Fails, Prints, Works};

/// One way to start a server, and what must be true of it then.
pub struct Scenario {
    pub name: &'static str,
    pub flags: &'static str,
    /// Flags of etcd 3.6, which only Althing is given: the etcd at hand is 3.5.
    pub newer_flags: &'static str,
    pub variables: &'static str,
    /// The text of `etcd.yaml` in the working directory.
    pub file: &'static str,
    /// None: the start must be refused.
    pub probes: &'static [Probe],
}

/// A `curl` or `etcdctl` command.
pub enum Probe {
    /// It must succeed.
    Works(&'static str),
    /// It must fail.
    Fails(&'static str),
    /// It depends on the machine, but not on the server.
    Agrees(&'static str),
    /// It must succeed, with the same output from both servers.
    Prints(&'static str),
}

const NOTHING: Scenario =
    Scenario { name: "", flags: "", newer_flags: "", variables: "", file: "", probes: &[] };

/// A member without TLS.
const PLAIN: &str = "
    ETCD_NAME=a ETCD_INITIAL_CLUSTER=a=http://127.0.0.1:{peer} ETCD_HEARTBEAT_INTERVAL=20 ETCD_ELECTION_TIMEOUT=200
    ETCD_LISTEN_PEER_URLS=http://127.0.0.1:{peer} ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:{peer}
    ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:{client}";

/// Ids, names and URLs.
const MEMBERS: Probe = Prints("etcdctl --endpoints 127.0.0.1:{client} member list");
const MEMBERS_OVER_TLS: Probe = Prints(
    "etcdctl --endpoints https://127.0.0.1:{client} --cacert {ca} --cert {cert} --key {key} member list",
);
const HEALTH: Probe = Works("curl http://127.0.0.1:{client}/health");

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "kubeadm's static pod",
        flags: "
            --advertise-client-urls=https://127.0.0.1:{client} --cert-file={cert} --client-cert-auth=true
            --data-dir=var/lib/etcd --experimental-initial-corrupt-check=true
            --experimental-watch-progress-notify-interval=5s --initial-advertise-peer-urls=https://127.0.0.1:{peer}
            --initial-cluster=control-plane=https://127.0.0.1:{peer} --key-file={key}
            --listen-client-urls=https://127.0.0.1:{client},https://127.0.0.2:{client}
            --listen-metrics-urls=http://127.0.0.1:{metrics} --listen-peer-urls=https://127.0.0.1:{peer}
            --name=control-plane --peer-cert-file={cert} --peer-client-cert-auth=true --peer-key-file={key}
            --peer-trusted-ca-file={ca} --snapshot-count=10000 --trusted-ca-file={ca}",
        newer_flags: "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s",
        probes: &[
            MEMBERS_OVER_TLS,
            Works("curl http://127.0.0.1:{metrics}/livez"),
            Works("curl http://127.0.0.1:{metrics}/readyz"),
            Works("curl http://127.0.0.1:{metrics}/health?exclude=NOSPACE&serializable=true"),
            Fails("curl http://127.0.0.1:{metrics}/v3/maintenance/status -d {}"),
            Fails("curl --cacert {ca} https://127.0.0.1:{client}/health"),
        ],
        ..NOTHING
    },
    Scenario {
        name: "the file that k3s and RKE2 write",
        flags: "--config-file=etcd.yaml",
        file: "
advertise-client-urls: https://127.0.0.1:{client}
client-transport-security:
  cert-file: {cert}
  client-cert-auth: true
  key-file: {key}
  trusted-ca-file: {ca}
data-dir: server/db/etcd
election-timeout: 1000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
heartbeat-interval: 100
initial-advertise-peer-urls: https://127.0.0.1:{peer}
initial-cluster: node-5e1f09ab=https://127.0.0.1:{peer}
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:{http}
listen-client-urls: https://127.0.0.1:{client},https://127.0.0.2:{client}
listen-metrics-urls: http://127.0.0.1:{metrics}
listen-peer-urls: https://127.0.0.1:{peer},https://127.0.0.2:{peer}
log-outputs:
- stderr
logger: zap
name: node-5e1f09ab
peer-transport-security:
  cert-file: {cert}
  client-cert-auth: true
  key-file: {key}
  trusted-ca-file: {ca}
snapshot-count: 10000
socket-options:
  reuse-address: true
  reuse-port: true
",
        probes: &[
            MEMBERS_OVER_TLS,
            Works("curl --cacert {ca} --cert {cert} --key {key} https://127.0.0.1:{http}/health"),
            Fails("curl --cacert {ca} --cert {cert} --key {key} https://127.0.0.1:{client}/health"),
            Works("curl http://127.0.0.1:{metrics}/metrics"),
        ],
        ..NOTHING
    },
    Scenario {
        name: "the variables of Bitnami's image",
        variables: "
            ETCD_BASE_DIR=/opt/bitnami/etcd ETCD_CONF_FILE=conf/etcd.yaml ETCD_DAEMON_USER=etcd ETCD_ON_K8S=no
            ETCD_ROOT_PASSWORD= ETCD_START_FROM_SNAPSHOT=no ETCDCTL_API=3 ETCD_DATA_DIR=bitnami/etcd/data ETCD_NAME=
            ETCD_LOG_LEVEL=info ETCD_INITIAL_CLUSTER= ETCD_INITIAL_CLUSTER_STATE= ETCD_INITIAL_CLUSTER_TOKEN=
            ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:{client} ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:{client}
            ETCD_LISTEN_PEER_URLS=http://127.0.0.1:{peer} ETCD_INITIAL_ADVERTISE_PEER_URLS= ETCD_AUTO_TLS=false
            ETCD_CERT_FILE= ETCD_KEY_FILE= ETCD_TRUSTED_CA_FILE= ETCD_CLIENT_CERT_AUTH=false ETCD_PEER_AUTO_TLS=false",
        probes: &[HEALTH, Agrees("curl --globoff http://[::1]:{client}/health")],
        ..NOTHING
    },
    Scenario {
        name: "every key of etcd's sample files",
        flags: "--config-file etcd.yaml",
        file: "
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
max-snapshots: 5
max-wals: 5
cors:
listen-peer-urls: http://localhost:{peer}
listen-client-urls: http://localhost:{client}
initial-advertise-peer-urls: http://localhost:{peer}
advertise-client-urls: http://localhost:{client}
initial-cluster: default=http://localhost:{peer}
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
strict-reconfig-check: false
enable-v2: true
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security: {cert-file: , key-file: , client-cert-auth: false, trusted-ca-file: , auto-tls: false}
peer-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
  allowed-cn:
  allowed-hostname:
self-signed-cert-validity: 1
debug: false
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
",
        probes: &[MEMBERS, HEALTH],
        ..NOTHING
    },
    Scenario {
        name: "a file with CRLF, under a unit that sets variables",
        variables: "ETCD_CONFIG_FILE=etcd.yaml ETCD_NAME=host ETCD_DATA_DIR=unit ETCD_INITIAL_CLUSTER_TOKEN=unit",
        file: "name: a\r\ndata-dir: data\r\ninitial-cluster-token: '007'\r\n\
               listen-client-urls: http://127.0.0.1:{client}\r\nadvertise-client-urls: http://127.0.0.1:{client}\r\n\
               listen-peer-urls: http://127.0.0.1:{peer}\r\ninitial-advertise-peer-urls: http://127.0.0.1:{peer}\r\n\
               initial-cluster: a=http://127.0.0.1:{peer}\r\n",
        probes: &[MEMBERS],
        ..NOTHING
    },
    Scenario {
        name: "Go's spellings",
        flags: "
            -listen-client-urls http://127.0.0.1:{client} --max-txn-ops=1 --max-txn-ops=0x80 --max-request-bytes 0_2000
            --enable-grpc-gateway=F -enable-pprof --auto-compaction-retention=1.5h --pre-vote=0 --auth-token-ttl=0",
        variables: PLAIN,
        probes: &[MEMBERS, HEALTH, Fails("curl http://127.0.0.1:{client}/v3/maintenance/status -d {}")],
        ..NOTHING
    },
    Scenario {
        name: "Unix sockets",
        flags: "--listen-client-urls=unix://plain.sock:0,unixs://tls.sock:0 --cert-file={cert} --key-file={key}",
        variables: PLAIN,
        probes: &[
            Prints("etcdctl --endpoints unix://plain.sock:0 member list"),
            Works("curl --unix-socket plain.sock:0 http://localhost/health"),
            Works("curl --unix-socket tls.sock:0 --cacert {ca} https://localhost/health"),
            Fails("curl --unix-socket tls.sock:0 http://localhost/health"),
        ],
        ..NOTHING
    },
    Scenario {
        name: "http and https on one port, with a maximum TLS version",
        flags: "
            --listen-client-urls=http://127.0.0.1:{client},https://127.0.0.1:{client} --cert-file={cert}
            --key-file={key} --tls-max-version=TLS1.2",
        variables: PLAIN,
        probes: &[
            HEALTH,
            Works("curl --cacert {ca} https://127.0.0.1:{client}/health"),
            Fails("curl --cacert {ca} --tlsv1.3 https://127.0.0.1:{client}/health"),
        ],
        ..NOTHING
    },
    Scenario {
        name: "a minimum TLS version",
        flags: "--listen-client-urls=https://127.0.0.1:{client} --cert-file={cert} --key-file={key} --tls-min-version=TLS1.3",
        variables: PLAIN,
        probes: &[
            Works("curl --cacert {ca} https://127.0.0.1:{client}/health"),
            Fails("curl --cacert {ca} --tls-max 1.2 https://127.0.0.1:{client}/health"),
        ],
        ..NOTHING
    },
    refused("an unknown TLS version", "--listen-client-urls=http://127.0.0.1:{client} --tls-min-version=TLS1.1"),
    refused("a switch that is neither on nor off", "--listen-client-urls=http://127.0.0.1:{client} --auto-tls=yes"),
    refused("a switch with a separate value", "--listen-client-urls=http://127.0.0.1:{client} --auto-tls false"),
    refused("a duration with an unknown unit", "--listen-client-urls=http://127.0.0.1:{client} --grpc-keepalive-timeout=20x"),
    refused("https without a certificate", "--listen-client-urls=https://127.0.0.1:{client}"),
];

const fn refused(name: &'static str, flags: &'static str) -> Scenario {
    Scenario { name, flags, variables: PLAIN, ..NOTHING }
}
