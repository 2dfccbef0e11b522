//! A server's configuration, typed and free of contradictions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use consensus_dispatch::{ProtocolName, UnknownProtocol};
use encryption::Keyring;
use serving::client_port::ListenerKind;

use super::api::ApiSettings;
use super::backup::BackupSettings;
use super::budgets::Budgets;
use super::certificates::{self, Certificates, DialingIdentity};
use super::data_dir::DataDir;
use super::flags::CONSENSUS;
use super::join::Join;
use super::members::Members;
use super::ports::{self, Ports};
use super::settings::Settings;
use super::tokens::JwtOptions;
use super::undecided::Undecided;
use super::url::{Address, Url};
use crate::key_file::{self, ENCRYPTION_KEY_FILE};
use report::failure::Failure;

/// An election must not start because one heartbeat came late: etcd's rule.
const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;
/// etcd's upper bound of the election timeout.
const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// A day.
const QUIESCE_AFTER_MS_MAX: u64 = 24 * 60 * 60 * 1000;

const CLIENT_URLS: &str = "listen-client-urls";
const HTTP_URLS: &str = "listen-client-http-urls";
const METRICS_URLS: &str = "listen-metrics-urls";
const PEER_URLS: &str = "listen-peer-urls";

/// What a member needs to know, whichever models and services it runs.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member and the others.
    pub members: Members,
    /// This member's failure domain.
    pub zone: Option<String>,
    /// How long a member may be down before its replicas go to others; `None` is for ever.
    pub replace_dead_after: Option<Duration>,
    /// How long a stopping member goes on serving after it has begun to report "not ready".
    pub shutdown_delay: Duration,
    /// Where the log and the state live.
    pub data_dir: PathBuf,
    /// What encrypts them.
    pub encryption: Option<Keyring>,
    /// Whether the member votes on an old copy of its data directory, without a repair.
    pub trusts_old_disk: bool,
    /// `--moved-to`: the peer URLs to which the operator has moved members.
    pub moved_to: Vec<Url>,
    /// Where clients are listened for, and what is answered there.
    pub listen_client: Vec<(Url, ListenerKind)>,
    /// What clients are told.
    pub advertise_client: Vec<Url>,
    /// The ports of keyspaces and built-in services.
    pub ports: Ports,
    /// Where peers are listened for.
    pub listen_peer: Vec<Url>,
    /// Whether other sockets may listen on the same ports.
    pub reuse_port: bool,
    /// Whether the cluster is being bootstrapped (`--initial-cluster-state new`).
    pub founding: bool,
    /// `--join`: where the cluster is, for the first start.
    pub join: Join,
    /// The cluster's token.
    pub token: String,
    /// Which protocol the cluster runs; `None`: the one that its data or its other members say.
    pub consensus: Option<ProtocolName>,
    /// Between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Without a leader before an election.
    pub election_timeout: Duration,
    /// How much this member should lead; 0: never.
    pub leader_priority: u64,
    /// Without work until the cluster falls silent; `None`: never.
    pub quiesce_after: Option<Duration>,
    /// Whether groups other than group 0 quiesce by default.
    pub groups_quiesce: bool,
    /// Applied entries between checkpoints.
    pub snapshot_count: u64,
    /// Log entries kept below a checkpoint.
    pub catchup_entries: u64,
    /// TLS for clients; `None` if no listener uses it.
    pub certificates: Option<Certificates>,
    /// The same for peers.
    pub peer_certificates: Option<Certificates>,
    /// What is presented when dialing peers, if that differs.
    pub peer_dialing: Option<DialingIdentity>,
    /// JSON web tokens, if users get such.
    pub jwt: Option<JwtOptions>,
    /// The client port, and the limits and logins that all APIs share.
    pub api: ApiSettings,
    /// The memory and disk that it may use.
    pub budgets: Budgets,
    /// The schedule of backups, if there is one.
    pub backup: Option<BackupSettings>,
    /// What a member that runs without its client ports waits for. It is then never ready.
    pub awaits: Option<&'static str>,
    /// `Some` while it is open whether a new cluster restores the backups of `--backup-to`.
    pub undecided: Option<Undecided>,
    /// Whether a backup without a login may hold znodes that ACLs protect: by its flag, or because every client has a certificate.
    pub allows_anonymous_backups: bool,
    /// Where services may connect.
    pub allow_outbound: service_kit::AllowList,
    /// The CA and the client certificate of health checks and callbacks.
    pub outbound_tls: tls::Options,
    /// The proxies of outbound HTTP requests.
    pub outbound_proxies: Option<service_kit::Proxies>,
    /// The settings that should be the same on all members.
    pub shared: Vec<crate::SharedSetting>,
}

/// The proxies that `--outbound-proxy-from-env` selects.
///
/// # Errors
/// It is on, and the variables name no proxy.
pub fn outbound_proxies(is_on: bool) -> Result<Option<service_kit::Proxies>, Failure> {
    is_on.then(service_kit::Proxies::from_env).transpose().map_err(|error| {
        Failure::new(format_args!("--outbound-proxy-from-env: {error}")).next("set HTTPS_PROXY or HTTP_PROXY")
    })
}

fn requires_client_certificates(settings: &Settings) -> bool {
    let urls = ["listen-client-urls", "listen-client-http-urls"]
        .into_iter()
        .flat_map(|name| settings.text(name).split(','));
    !settings.text("trusted-ca-file").is_empty()
        && urls.map(str::trim).all(|url| url.is_empty() || url.starts_with("https://"))
}

impl Config {
    /// Reads and checks everything that can be checked without opening a socket, or a file other than the key file.
    ///
    /// # Errors
    /// A value that cannot be read, or two that contradict each other.
    pub fn from_settings(settings: &Settings, data_dir: &DataDir) -> Result<Config, Failure> {
        let heartbeat_ms = settings.millis("heartbeat-interval", 1, ELECTION_TIMEOUT_MS_MAX)?;
        let election_timeout_ms = settings.millis("election-timeout", 1, ELECTION_TIMEOUT_MS_MAX)?;
        check_timeouts(settings, heartbeat_ms, election_timeout_ms)?;
        let election_timeout = Duration::from_millis(election_timeout_ms);
        let is_advertised = settings.value("advertise-client-urls").is_some();
        let advertise_client =
            urls(settings, if is_advertised { "advertise-client-urls" } else { CLIENT_URLS })?;
        let listen_client = client_listeners(settings)?;
        let for_clients = listen_client.iter().filter(|(_, kind)| *kind != ListenerKind::Metrics);
        let for_clients: Vec<_> = for_clients.map(|(url, _)| url.clone()).collect();
        let ports = Ports::from_settings(settings, &for_clients, &advertise_client)?;
        check_addresses(settings, &ports)?;
        let listen_peer = urls(settings, PEER_URLS)?;
        listen_peer.iter().try_for_each(|url| url.check_for_peers(&settings.cite(PEER_URLS)))?;
        let members = Members::from_settings(settings, &listen_peer, data_dir.is_used)?;
        let mut clients: Vec<_> = listen_client.iter().map(|(url, _)| url.clone()).collect();
        clients.extend(ports.without_certificate());
        let peers = [&listen_peer[..], &members.advertised].concat();
        let encryption = encryption(settings)?;
        let join = join(settings, &members.advertised)?;
        if settings.is_on("outbound-proxy-from-env")? {
            service_kit::Proxies::warnings().into_iter().for_each(|warning| settings.warn(warning));
        }
        let quiesce_after_ms = settings
            .value("quiesce-after")
            .map(|_| settings.millis("quiesce-after", 0, QUIESCE_AFTER_MS_MAX))
            .transpose()?;
        Ok(Config {
            certificates: Certificates::from_settings(settings, &certificates::CLIENT, &clients)?,
            peer_certificates: Certificates::from_settings(settings, &certificates::PEER, &peers)?,
            peer_dialing: DialingIdentity::from_settings(settings)?,
            data_dir: data_dir.path.clone(),
            zone: zone(settings)?,
            replace_dead_after: settings.duration_at_least("replace-dead-after", Duration::from_secs(5))?,
            shutdown_delay: settings.duration("shutdown-delay")?,
            trusts_old_disk: settings.is_on("unsafe-trust-old-disk")?,
            moved_to: urls(settings, "moved-to")?,
            advertise_client,
            encryption,
            ports,
            reuse_port: settings.is_on("socket-reuse-port")?,
            founding: founding(settings)? && join.is_empty(),
            join,
            token: data_dir.token.clone(),
            consensus: consensus(settings)?,
            heartbeat: Duration::from_millis(heartbeat_ms),
            leader_priority: settings.number("leader-priority", 0, u64::MAX)?,
            quiesce_after: quiesce_after_ms.filter(|ms| *ms > 0).map(Duration::from_millis),
            groups_quiesce: quiesce_after_ms != Some(0),
            snapshot_count: settings.number_or_default("snapshot-count", u64::MAX)?,
            catchup_entries: settings.number_or_default("snapshot-catchup-entries", u32::MAX.into())?,
            jwt: JwtOptions::from_settings(settings)?,
            budgets: Budgets::from_settings(settings)?,
            backup: BackupSettings::from_settings(settings)?,
            awaits: None,
            undecided: None,
            allows_anonymous_backups: settings.is_on("allow-anonymous-backups")?
                || requires_client_certificates(settings),
            allow_outbound: settings.text("allow-outbound").parse().map_err(|error| {
                Failure::new(format_args!("{}: {error}", settings.cite("allow-outbound")))
                    .next("--allow-outbound=db.example.com,10.0.0.0/8")
            })?,
            outbound_tls: certificates::outbound(settings)?,
            outbound_proxies: outbound_proxies(settings.is_on("outbound-proxy-from-env")?)?,
            api: ApiSettings::from_settings(settings)?,
            shared: crate::shared::of(settings),
            election_timeout,
            members,
            listen_client,
            listen_peer,
        })
    }
}

fn zone(settings: &Settings) -> Result<Option<String>, Failure> {
    let zone = settings.text("zone").trim();
    if zone.is_empty() {
        return Ok(None);
    }
    keyspaces::check_zone(zone).map_err(|rule| {
        Failure::new(format_args!("{} is {zone:?}: {rule}", settings.cite("zone"))).next("--zone=eu-west-1a")
    })?;
    Ok(Some(zone.to_owned()))
}

fn check_timeouts(settings: &Settings, heartbeat_ms: u64, election_timeout_ms: u64) -> Result<(), Failure> {
    let needed = heartbeat_ms * HEARTBEATS_PER_ELECTION_MIN;
    if election_timeout_ms >= needed {
        return Ok(());
    }
    Err(Failure::new(format_args!(
        "{} is {election_timeout_ms} ms, less than {HEARTBEATS_PER_ELECTION_MIN} times {} of {heartbeat_ms} ms",
        settings.cite("election-timeout"),
        settings.cite("heartbeat-interval"),
    ))
    .next(format_args!("--election-timeout={}", needed.max(heartbeat_ms * 10).min(ELECTION_TIMEOUT_MS_MAX))))
}

/// Refuses an address in two flags, which `--socket-reuse-port` would let both listen on.
fn check_addresses(settings: &Settings, ports: &Ports) -> Result<(), Failure> {
    let mut owners: BTreeMap<Address, &'static str> = BTreeMap::new();
    for name in [CLIENT_URLS, HTTP_URLS, METRICS_URLS, PEER_URLS] {
        for url in urls(settings, name)?.into_iter().filter(|url| !url.address.is_ephemeral()) {
            if let Some(other) = owners.insert(url.address.clone(), name).filter(|other| *other != name) {
                let what = format!("{url} is in both {} and {}", settings.cite(other), settings.cite(name));
                return Err(Failure::new(what).next("give each of them a port of its own"));
            }
        }
    }
    for port in &ports.listen {
        if let Some(other) = owners.insert(port.url.address.clone(), ports::LISTEN) {
            let what =
                format!("{} of --listen {} is also in {}", port.url.address, port.name, settings.cite(other));
            return Err(Failure::new(what).next("give each of them a port of its own"));
        }
    }
    Ok(())
}

fn client_listeners(settings: &Settings) -> Result<Vec<(Url, ListenerKind)>, Failure> {
    let main =
        if settings.value(HTTP_URLS).is_some() { ListenerKind::Grpc } else { ListenerKind::Everything };
    let mut listeners = Vec::new();
    for (name, kind) in
        [(CLIENT_URLS, main), (HTTP_URLS, ListenerKind::Http), (METRICS_URLS, ListenerKind::Metrics)]
    {
        listeners.extend(urls(settings, name)?.into_iter().map(|url| (url, kind)));
    }
    Ok(listeners)
}

fn urls(settings: &Settings, name: &'static str) -> Result<Vec<Url>, Failure> {
    match settings.text(name) {
        "" => Ok(Vec::new()),
        text => Url::parse_list(text, &settings.cite(name)),
    }
}

fn encryption(settings: &Settings) -> Result<Option<Keyring>, Failure> {
    let file = settings.value(ENCRYPTION_KEY_FILE);
    file.map(|file| key_file::read(file.text.as_ref(), &settings.cite(ENCRYPTION_KEY_FILE))).transpose()
}

fn founding(settings: &Settings) -> Result<bool, Failure> {
    match settings.text("initial-cluster-state").trim() {
        "new" => Ok(true),
        "existing" => Ok(false),
        _ => Err(settings.invalid("initial-cluster-state", "neither new nor existing", "new")),
    }
}

fn join(settings: &Settings, own_peer_urls: &[Url]) -> Result<Join, Failure> {
    let join = Join::parse(settings.text("join"), &settings.cite("join"), own_peer_urls)?;
    let is_new = settings.value("initial-cluster-state").is_some() && founding(settings)?;
    let list = ["initial-cluster", "discovery-srv"].into_iter().find(|name| !settings.text(name).is_empty());
    match list.or(is_new.then_some("initial-cluster-state")) {
        Some(other) if !join.is_empty() => {
            let what = format!("{} contradicts {}", settings.cite("join"), settings.cite(other));
            Err(Failure::new(what).next("remove one of them"))
        }
        _ => Ok(join),
    }
}

fn consensus(settings: &Settings) -> Result<Option<ProtocolName>, Failure> {
    let unknown = |error: UnknownProtocol| {
        Failure::new(format_args!("{}: {error}", settings.cite(CONSENSUS)))
            .next(format_args!("--{CONSENSUS}={}", ProtocolName::default()))
    };
    settings.value(CONSENSUS).map(|value| value.text.trim().parse()).transpose().map_err(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &[(&'static str, &str)]) -> Result<Config, String> {
        let settings = Settings::of(flags, &[], "").unwrap();
        Config::from_settings(&settings, &DataDir::unused(&settings)).map_err(|failure| failure.to_string())
    }

    #[test]
    fn defaults_make_a_cluster_of_one() {
        let config = config(&[("name", "solo")]).unwrap();
        assert_eq!(config.data_dir.to_str(), Some("solo.althing"));
        assert_eq!(config.members.all["solo"][0].to_string(), "http://localhost:2380");
        assert_eq!(config.listen_client, [(config.advertise_client[0].clone(), ListenerKind::Everything)]);
        assert_eq!(config.consensus, None);
    }

    #[test]
    fn a_protocol_is_found_by_its_name_and_an_unknown_one_is_told_the_names() {
        assert_eq!(config(&[("consensus", "raft")]).unwrap().consensus, Some(ProtocolName::Raft));
        let why = config(&[("consensus", "raft2")]).unwrap_err();
        assert!(why.contains("--consensus: no protocol is called `raft2`; there is: raft"), "{why}");
    }

    #[test]
    fn http_listeners_take_http_from_the_client_listeners() {
        let config = config(&[(HTTP_URLS, "http://h:1"), (METRICS_URLS, "http://h:2")]).unwrap();
        let kinds: Vec<_> = config.listen_client.iter().map(|(_, kind)| *kind).collect();
        assert_eq!(kinds, [ListenerKind::Grpc, ListenerKind::Http, ListenerKind::Metrics]);
        assert_eq!(config.advertise_client.len(), 1);
    }

    #[test]
    fn a_member_that_joins_never_founds_a_cluster() {
        let join = ("join", "http://h:1");
        assert!(!config(&[join]).unwrap().founding);
        assert!(config(&[join, ("initial-cluster-state", "existing")]).is_ok());
        for other in [("initial-cluster-state", "new"), ("initial-cluster", "default=http://localhost:2380")]
        {
            assert!(config(&[join, other]).unwrap_err().starts_with("--join contradicts --initial-cluster"));
        }
    }

    #[test]
    fn contradictions_are_named_with_both_sides() {
        let why = |flags: &[(&'static str, &str)]| config(flags).unwrap_err();
        assert!(
            why(&[("election-timeout", "400")]).contains("400 ms, less than 5 times --heartbeat-interval")
        );
        assert!(why(&[(PEER_URLS, "http://localhost:2379")]).contains("is in both"));
        assert!(why(&[(METRICS_URLS, "https://localhost:2379")]).contains("is in both"));
        assert!(
            why(&[(PEER_URLS, "unix://s:0")]).contains("--listen-peer-urls: unix://s:0 cannot be a peer URL")
        );
        assert!(why(&[("initial-cluster-state", "old")]).contains("neither new nor existing"));
    }
}
