//! `metrics.md`, from a running member that has every service and option with metrics of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use cluster::wait::PATIENCE;

use super::{Page, code, is_updating, prose, table};
use crate::process::{Server, free_port};

/// Headings, with the prefixes of their metrics. The longest prefix wins.
const SECTIONS: &[(&str, &[&str])] = &[
    ("Member", &["althing_"]),
    ("Backups", &["althing_backup_", "althing_archive_"]),
    ("Mirrors", &["althing_mirror_"]),
    ("Groups", &["althing_group_"]),
    ("Redis and memcached", &["althing_redis_", "althing_memcached_"]),
    ("ZooKeeper", &["althing_zookeeper_"]),
    ("Eventual keyspaces", &["althing_eventual_"]),
    ("Locks, transactions and sagas", &["althing_lock_", "althing_transaction", "althing_dtm_"]),
    ("Open work and messages", &["althing_open_work", "althing_outbox_", "althing_subscription_"]),
    ("Registry and gossip", &["althing_registry_", "althing_gossip_"]),
    ("Gateway", &["althing_gateway_"]),
    ("Traces and anomalies", &["althing_trace", "althing_anomaly_"]),
    ("etcd", &["etcd_", "grpc_"]),
    ("Process", &[""]),
];

/// These sections have standard metrics, so they list only the names.
const NAMES_ONLY: [&str; 2] = ["etcd", "Process"];

/// The labels of families that have no samples on this member.
const WITHOUT_SAMPLES: &[(&str, &[&str])] = &[
    ("althing_condition", &["keyspace", "name", "severity"]),
    ("althing_gateway_certificate_expiry_timestamp_seconds", &["host"]),
    ("althing_subscription_oldest_message_seconds", &["subscription", "topic"]),
    ("althing_subscription_pending_messages", &["subscription", "topic"]),
    ("althing_subscription_set_aside_messages", &["subscription", "topic"]),
];

/// Some series appear only after a service's first background round.
const SETTLING_TIME: Duration = Duration::from_secs(10);

struct Family {
    help: String,
    kind: String,
    labels: BTreeSet<String>,
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux measures processes")]
fn the_page_is_current() {
    let backups = tempfile::tempdir().unwrap();
    let mut key = tempfile::NamedTempFile::new().unwrap();
    key.write_all(b"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n").unwrap();
    let ports: Vec<_> =
        dev_cluster::BUILT_IN.iter().map(|it| format!("{}=127.0.0.1:{}", it.name, free_port())).collect();
    let peer_url = format!("https://127.0.0.1:{}", free_port());
    let server = Server::start_with(&[
        &format!("--listen={}", ports.join(",")),
        &format!("--backup-to={}", backups.path().display()),
        &format!("--encryption-key-file={}", key.path().display()),
        &format!("--listen-peer-urls={peer_url}"),
        &format!("--initial-advertise-peer-urls={peer_url}"),
        &format!("--initial-cluster=solo={peer_url}"),
        "--peer-auto-tls",
        "--memory-limit=2GiB",
        "--prefix-quotas=/a/=1MiB",
    ]);
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let learner_url = format!("https://{}", silent_peer.local_addr().unwrap());
    server.client(&["keyspace", "create", "cart", "--model=eventual", "--replicas=1"]);
    server.client(&["service", "register", "web"]);
    server.client(&["route", "add", "web", "--service=web"]);
    server.client(&["members", "add", "learner", "--learner", "--peer-urls", &learner_url]);

    // The continuous archive takes the place of scheduled backups, and of their metrics.
    let archive = tempfile::tempdir().unwrap();
    let archiving =
        Server::start_with(&[&format!("--backup-to={}", archive.path().display()), "--backup-continuous"]);
    let (source, mirror) = crate::mirror::pair(&[]);
    mirror.client(&["mirror", "status", "--compare"]);
    let scrape_all = || {
        let mut families = scrape(&server);
        for (name, labels) in WITHOUT_SAMPLES {
            families.get_mut(*name).unwrap().labels.extend(labels.iter().map(|label| (*label).to_owned()));
        }
        families
            .extend(scrape(&archiving).into_iter().filter(|(name, _)| name.starts_with("althing_archive_")));
        families.extend(
            [&source, &mirror]
                .into_iter()
                .flat_map(scrape)
                .filter(|(name, _)| name.starts_with("althing_mirror_")),
        );
        families
    };

    let page = Page::read("metrics.md");
    let deadline = Instant::now() + if is_updating() { SETTLING_TIME } else { PATIENCE };
    let mut families = scrape_all();
    while Instant::now() < deadline && (is_updating() || !page.is_current(&blocks(&families))) {
        std::thread::sleep(Duration::from_millis(500));
        families = scrape_all();
    }
    page.check_or_update(&blocks(&families));

    let left_out = page.after.lines().filter(|line| line.starts_with("| `"));
    for name in left_out.flat_map(|line| line.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)) {
        assert!(!families.contains_key(name), "{name} is served, though the page says that it is left out");
    }
}

fn scrape(server: &Server) -> BTreeMap<String, Family> {
    let mut stream = TcpStream::connect(&server.endpoint).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut families = BTreeMap::new();
    for text in std::io::read_to_string(stream).unwrap().split("# HELP ").skip(1) {
        let mut lines = text.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap().to_owned();
        let pairs = lines.filter_map(|line| line.split_once('{')).flat_map(|(_, labels)| labels.split("\","));
        let labels =
            pairs.filter_map(|pair| Some(pair.split_once('=')?.0.to_owned())).filter(|label| label != "le");
        let family = Family { help: help.to_owned(), kind, labels: labels.collect() };
        assert!(families.insert(name.to_owned(), family).is_none(), "{name} is served twice");
    }
    families
}

fn blocks(families: &BTreeMap<String, Family>) -> Vec<String> {
    let longest_prefix = |name: &str| {
        let prefixes = SECTIONS.iter().flat_map(|(_, prefixes)| prefixes.iter().copied());
        prefixes.filter(|prefix| name.starts_with(prefix)).max_by_key(|prefix| prefix.len()).unwrap()
    };
    let mut blocks = Vec::new();
    for (heading, prefixes) in SECTIONS {
        let own = families.iter().filter(|(name, _)| prefixes.contains(&longest_prefix(name)));
        let listing = if NAMES_ONLY.contains(heading) {
            code(own.map(|(name, _)| name))
        } else {
            let rows =
                own.map(|(name, it)| [code([name]), it.kind.clone(), code(&it.labels), prose(&it.help)]);
            table(["metric", "type", "labels", "meaning"], rows)
        };
        blocks.extend([format!("## {heading}"), listing]);
    }
    blocks
}
