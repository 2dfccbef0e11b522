//! ZooKeeper: its nodes' sizes and ACLs through a session, and its settings and clients through four-letter words.

mod compare;
mod session;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use migrate::Endpoint;
use report::failure::Failure;
use report::output;
use zookeeper_machine::{Acl, Settings};
use zookeeper_store::options::{
    MAX_CLIENT_CONNECTIONS, MAX_PACKET_BYTES, MAX_SESSION_TIMEOUT, MIN_SESSION_TIMEOUT, PACKET_BYTES_LIMIT,
};

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::{self, Guard};
use crate::print::counted;
use crate::sizing::{Data, Needs, Storage};
pub(crate) use compare::Sides;
use session::{Contents, Found, Session, Walk, word};

const READ_NODES_MAX: u64 = 200_000;
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// What a `create` takes besides the path and the data, with a short ACL.
const PACKET_OVERHEAD_BYTES: usize = 64;

/// The lines of `conf`, and the options that they are.
const OPTIONS: [(&str, &str); 3] = [
    ("minSessionTimeout", MIN_SESSION_TIMEOUT),
    ("maxSessionTimeout", MAX_SESSION_TIMEOUT),
    ("maxClientCnxns", MAX_CLIENT_CONNECTIONS),
];

#[derive(Default)]
struct Census {
    nodes: u64,
    bytes: u64,
    packet_bytes_max: usize,
    denied: Vec<String>,
}

pub(crate) async fn examine(
    endpoint: &Endpoint,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let server = word(endpoint, "srvr").await;
    let field = |name| server.as_deref().ok().and_then(|text| value(text, name, ':'));
    assessment.version = field("Zookeeper version").and_then(|it| it.split(['-', ',']).next()).map(excerpt);

    let mut session = Session::open(endpoint).await?;
    let (mut walk, mut census) = (Walk::new(Contents::Size), Census::default());
    while !walk.is_complete() && census.nodes < READ_NODES_MAX {
        for (path, found) in walk.next(&mut session).await? {
            census.add(path, found, assessment);
        }
    }
    session.close().await;
    if let Some(first) = census.denied.first() {
        let failure = Failure::new(format_args!(
            "{} and all below, because of ACLs, first \"{}\"",
            counted(census.denied.len() as u64, "node"),
            excerpt(first)
        ));
        let failure =
            failure.next("zookeeper://USER:PASSWORD@HOST, with the right password of the super user");
        if census.nodes == 0 {
            return Err(Failure::new(format_args!("cannot read {failure}")));
        }
        assessment.not_seen(failure);
    }
    if !walk.is_complete() {
        assessment.not_seen(format_args!("the nodes after the first {}", census.nodes));
    }
    match &server {
        Ok(_) if field("Mode") == Some("standalone") => {}
        Ok(_) => assessment.not_seen("the clients of the other servers: assess those too"),
        Err(why) => assessment.not_seen(format_args!("the version, and the number of nodes: {why}")),
    }
    let mut set = settings(endpoint, assessment).await;
    examine_clients(endpoint, options.watch, assessment).await;

    let is_whole = walk.is_complete() && census.denied.is_empty();
    let total = field("Node count").and_then(|count| count.parse().ok()).filter(|_| !is_whole);
    let items = total.unwrap_or(0).max(census.nodes);
    let bytes = (census.bytes as f64 * items as f64 / census.nodes as f64) as u64;
    let needs = Needs::of(Data { noun: "node", items, bytes, limit_bytes: 0, storage: Storage::Memory });
    if census.packet_bytes_max > Settings::default().packet_bytes_max {
        let limit = (2 * census.packet_bytes_max).next_power_of_two().min(PACKET_BYTES_LIMIT);
        set.insert(MAX_PACKET_BYTES, limit as u64);
    }
    let keyspace = options.keyspace.as_deref().unwrap_or(zookeeper_store::MODEL);
    let guard = Guard {
        requires_login: requires_login(endpoint).await,
        ..Guard::of_transport(Some(endpoint), &options.credentials)
    };
    assessment.member_flags.push(guard.listen_flag(keyspace, 2181));
    assessment.commands.push(needs.keyspace_command(keyspace, zookeeper_store::MODEL, &Vec::from_iter(set)));
    if guard.requires_login {
        guard::plan_user(keyspace, assessment);
    }
    assessment.commands.push(format!("althing import --keyspace {keyspace} DATA_DIR"));
    assessment.needs = Some(needs);
    Ok(())
}

/// Whether it refuses a session without a login. What only ACLs protect stays protected, since an import copies those.
async fn requires_login(endpoint: &Endpoint) -> bool {
    if endpoint.login.is_empty() {
        return false;
    }
    let mut anonymous = endpoint.clone();
    anonymous.login.clear();
    let Ok(session) = Session::open(&anonymous).await else { return true };
    session.close().await;
    false
}

/// Of the line that starts with `name` and `separator`.
fn value<'a>(text: &'a str, name: &str, separator: char) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(separator)).map(str::trim)
}

/// The options in which the source differs from a new keyspace.
async fn settings(endpoint: &Endpoint, assessment: &mut Assessment) -> BTreeMap<&'static str, u64> {
    assessment.not_seen(
        "SASL users, the super user, the AdminServer and other settings in files; `althing keyspace create --from-config` checks those",
    );
    let configuration = word(endpoint, "conf").await.unwrap_or_else(|why| {
        assessment.not_seen(format_args!("the limits on session timeouts: {why}"));
        String::new()
    });
    let changed = OPTIONS.into_iter().filter_map(|(name, option)| {
        let (number, mut settings) =
            (value(&configuration, name, '=')?.parse::<u64>().ok()?, Settings::default());
        if let Err(why) = zookeeper_store::options::set(&mut settings, option, &number.to_string()) {
            assessment.block(Finding::new("setting", name, why));
        }
        (settings != Settings::default()).then_some((option, number))
    });
    changed.collect()
}

/// ZooKeeper shows each connection's last request, and no other traffic. So a watch asks again and again.
async fn examine_clients(endpoint: &Endpoint, watch: Option<Duration>, assessment: &mut Assessment) {
    let deadline = Instant::now() + watch.unwrap_or_default();
    loop {
        let (connections, metrics) = (word(endpoint, "cons").await, word(endpoint, "mntr").await);
        match &connections {
            Ok(connections) => {
                assessment.not_seen(
                    "requests other than the last of each connection, which --watch reads every second",
                );
                if connections.contains("lop=RECO") {
                    assessment.block(Finding::new(
                        "api",
                        "reconfig",
                        "members are changed with `althing members`",
                    ));
                }
            }
            Err(why) => assessment.not_seen(format_args!("the requests of clients: {why}")),
        }
        match &metrics {
            Ok(metrics) => {
                if value(metrics, "zk_local_sessions", '\t').is_some_and(|count| count != "0") {
                    assessment.warn(Finding::new(
                        "setting",
                        "localSessionsEnabled",
                        "every session is replicated here",
                    ));
                }
                if value(metrics, "zk_server_state", '\t') == Some("read-only") {
                    assessment.warn(Finding::new(
                        "setting",
                        "readonlymode",
                        "a member without a quorum serves no reads",
                    ));
                }
            }
            Err(why) => assessment.not_seen(format_args!("local sessions and the read-only mode: {why}")),
        }
        if Instant::now() + WATCH_INTERVAL > deadline || (connections.is_err() && metrics.is_err()) {
            return;
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

impl Census {
    fn add(&mut self, path: String, found: Found, assessment: &mut Assessment) {
        let node = match found {
            Found::Node(node) => node,
            Found::Denied => return self.denied.push(path),
            Found::Missing => return,
        };
        let content_bytes = path.len() + node.stat.data_length.unsigned_abs() as usize;
        self.nodes += 1;
        self.bytes += zookeeper_machine::node_bytes(content_bytes, &node.acl);
        self.packet_bytes_max = self.packet_bytes_max.max(content_bytes + PACKET_OVERHEAD_BYTES);
        if content_bytes + PACKET_OVERHEAD_BYTES > PACKET_BYTES_LIMIT {
            let detail = format!("a packet has at most {}", output::size(PACKET_BYTES_LIMIT as u64));
            assessment.block(Finding::new("size", "of a node", detail).at(&path));
        }
        if path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_limits") {
            let detail = "hard limits refuse writes only with the option enforce-quota";
            assessment.warn(Finding::new("setting", "quota", detail).at(&path));
        }
        node.acl.iter().for_each(|entry| check_acl(entry, &path, assessment));
    }
}

/// An id may be a password's hash, so none is printed.
fn check_acl(entry: &Acl, path: &str, assessment: &mut Assessment) {
    if !entry.is_valid() {
        let detail = "ACL entries of this scheme and form match nobody here";
        assessment.block(Finding::new("login", excerpt(&entry.scheme), detail).at(path));
    } else if entry.scheme == "sasl" && entry.id.contains(['@', '/']) {
        let detail = "an ACL names a principal, and SASL has only DIGEST-MD5 here";
        assessment.block(Finding::new("login", "Kerberos", detail).at(path));
    } else if entry.scheme == "sasl" {
        let detail = "DIGEST-MD5 works once the keyspace has the JAAS file, and Kerberos does not";
        assessment.warn(Finding::new("login", "sasl", detail).at(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_blocks_if_no_client_could_match_it() {
        for (scheme, id, expected) in [
            ("world", "anyone", "; "),
            ("digest", "ann:x", "; "),
            ("sasl", "ann", "; sasl"),
            ("sasl", "kafka/host@EXAMPLE.COM", "Kerberos; "),
            ("key", "7", "key; "),
        ] {
            let mut assessment = Assessment::empty();
            check_acl(&Acl { permissions: 1, scheme: scheme.into(), id: id.into() }, "/a", &mut assessment);
            assert_eq!(assessment.names(), expected);
        }
    }
}
