//! The cluster archives to S3 through its faults. Afterwards the key changes. For an even seed the bucket then expires old objects and is
//! locked, and for an odd one its narrow link fails. No request may break one of Amazon's rules.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use bucket_model::Bucket;
use cluster::Cluster;
use cluster::wait::{eventually, eventually_within};
use sim_kernel::random::millis_between;
use types::Rng;
use types::sync::lock;
use workloads::catch_up::{CatchUp, archive_lag};

use crate::site::Site;
use crate::{journal, processes};

const STORE_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 1);
const ENDPOINT: &str = "http://10.0.3.1:9000";
const LOCATION: &str = "s3://b/cluster";
const CREDENTIALS: &str = "credentials";
const SECRET: &str = "simulated";
const INTERVAL: Duration = Duration::from_secs(4);
const SHORT_RETENTION: Duration = Duration::from_secs(24);
/// No base is due during the outage, so only entries cross the link.
const LONG_RETENTION: Duration = Duration::from_secs(3600);
/// Twice the time for which a file stays after its last use, and the longest pause between deletions.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

/// The bucket, and the link to it.
pub struct Store {
    bucket: Arc<Mutex<Bucket>>,
    is_down: Arc<AtomicBool>,
}

struct Run<'a> {
    cluster: &'a Cluster,
    bucket: &'a Mutex<Bucket>,
}

/// The environment of the members and the commands.
pub fn variables(seed: u64) -> Vec<(&'static str, &'static str)> {
    let mut variables = vec![("AWS_ENDPOINT_URL", ENDPOINT), ("AWS_SHARED_CREDENTIALS_FILE", CREDENTIALS)];
    if uses_sha256(seed) {
        variables.push(("AWS_CHECKSUM_ALGORITHM", "sha256"));
    }
    variables
}

/// Half of the even seeds, and half of the odd ones, upload as to Amazon. The others have a store that takes only MD5.
fn uses_sha256(seed: u64) -> bool {
    (seed / 2).is_multiple_of(2)
}

pub fn flags(seed: u64) -> Vec<String> {
    let retention = if seed.is_multiple_of(2) { SHORT_RETENTION } else { LONG_RETENTION };
    vec![
        format!("--backup-to={LOCATION}"),
        "--backup-continuous".to_owned(),
        format!("--archive-interval={INTERVAL:?}"),
        format!("--archive-retention={retention:?}"),
    ]
}

impl Store {
    pub fn start(site: &mut Site) -> anyhow::Result<Store> {
        let mut bucket = Bucket::with_key("", SECRET);
        bucket.lacks_sha256 = !uses_sha256(site.setup.seed);
        let store = Store { bucket: Arc::new(Mutex::new(bucket)), is_down: Arc::default() };
        let served = store.bucket.clone();
        processes::machine(STORE_IP).spawn(move || {
            let listener = TcpListener::bind(ENDPOINT.trim_start_matches("http://"));
            listener.and_then(|listener| bucket_model::serve(&listener, &served)).map_or(1, |()| 0)
        });
        let is_down = store.is_down.clone();
        let latency = millis_between(&mut site.rng, 1, 30);
        let between_members = site.delays();
        sim_env::set_network(move |now, from, to| match [from, to].contains(&STORE_IP) {
            true => (!is_down.load(Ordering::Relaxed)).then_some(latency),
            false => between_members(now, from, to),
        });
        set_key(&store.bucket, "first")?;
        Ok(store)
    }

    /// All workloads must have ended, and authentication must be off.
    pub fn check(&self, site: &mut Site) -> anyhow::Result<()> {
        let outcome = self.check_archive(site);
        // A broken rule explains whatever else has failed.
        let violations = lock(&self.bucket).violations.clone();
        ensure!(
            violations.is_empty(),
            "the bucket has refused {} requests: {}",
            violations.len(),
            violations[0]
        );
        outcome
    }

    fn check_archive(&self, site: &mut Site) -> anyhow::Result<()> {
        let run = Run { cluster: &site.cluster, bucket: &self.bucket };
        eventually(|| run.cluster.admin().run("put setting written-once"))?;
        eventually(|| run.is_current())?;
        set_key(&self.bucket, "second")?;
        if !site.setup.seed.is_multiple_of(2) {
            return run.catch_up(&mut site.rng, &self.is_down).context("on a narrow link");
        }
        run.expire().context("with a new key and an expiry rule")?;
        run.lock().context("with a lock")
    }
}

fn set_key(bucket: &Mutex<Bucket>, id: &str) -> anyhow::Result<()> {
    std::fs::write(
        CREDENTIALS,
        format!("[default]\naws_access_key_id={id}\naws_secret_access_key={SECRET}\n"),
    )?;
    lock(bucket).key_id = id.to_owned();
    Ok(())
}

impl Run<'_> {
    fn expire(&self) -> anyhow::Result<()> {
        lock(self.bucket).expires_after = Some(2 * SHORT_RETENTION);
        sleep(3 * SHORT_RETENTION);
        let expired = std::mem::take(&mut lock(self.bucket).expired);
        ensure!(expired.iter().any(|name| name.contains("/base/")), "no base has expired");
        ensure!(expired.iter().all(|name| name.contains("/timeline-")), "the marker has expired");
        lock(self.bucket).expires_after = None;
        self.check_restore("expired")
    }

    fn lock(&self) -> anyhow::Result<()> {
        for (is_locked, name) in [(true, "locked"), (false, "unlocked")] {
            lock(self.bucket).is_locked = is_locked;
            eventually_within(DELETION_LIMIT, || {
                sleep(2 * INTERVAL);
                let said = self.cluster.admin().output("doctor --json")?;
                ensure!(said.contains("cannot be deleted") == is_locked, "the bucket is {name}: {said}");
                Ok(())
            })?;
            self.check_restore(name)?;
        }
        Ok(())
    }

    fn catch_up(&self, rng: &mut Rng, is_down: &AtomicBool) -> anyhow::Result<()> {
        let members: Vec<_> = self.cluster.nodes.iter().map(|node| node.ip).collect();
        let member = self.cluster.addresses("default")[0];
        let bytes_per_second = rng.between(300_000, 500_000);
        sim_env::set_rate(&members, &[STORE_IP], Some(bytes_per_second));
        let catch_up = CatchUp {
            member,
            bytes_per_second,
            outage: millis_between(rng, 20_000, 30_000),
            lag_max: INTERVAL * 3 / 2,
            set_down: &|down| is_down.store(down, Ordering::Relaxed),
            sent_bytes: &|| members.iter().map(|ip| sim_env::bytes_sent(*ip, STORE_IP)).sum(),
            lag: &|| archive_lag(member),
        };
        journal::note(None, "checked", format!("bucket: {}", catch_up.check()?));
        self.verify()
    }

    fn is_current(&self) -> anyhow::Result<()> {
        sleep(INTERVAL / 4);
        let lag = archive_lag(self.cluster.addresses("default")[0])?;
        ensure!(lag <= INTERVAL * 3 / 2, "the archive is {lag:?} behind");
        Ok(())
    }

    fn verify(&self) -> anyhow::Result<()> {
        self.cluster.admin().mentions(&format!("snapshot verify {LOCATION}"), "is sound")
    }

    fn check_restore(&self, name: &str) -> anyhow::Result<()> {
        self.is_current()?;
        self.verify()?;
        let admin = self.cluster.admin();
        admin.run(&format!("snapshot restore {LOCATION} --keyspace default --as {name}"))?;
        eventually(|| admin.prints(&format!("get setting --keyspace {name}"), "written-once"))?;
        journal::note(None, "checked", format!("bucket: {name}"));
        admin.insist(&format!("keyspace delete {name}"), "does not exist")
    }
}
