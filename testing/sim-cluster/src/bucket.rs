//! `--bucket`: a cluster archives to S3. Its key changes, the bucket expires old objects and is then locked, and its narrow link fails.

mod server;

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{eventually, eventually_within};
use sim_kernel::random::millis_between;
use types::Rng;
use types::sync::lock;
use workloads::catch_up::{CatchUp, archive_lag};

use self::server::Bucket;
use crate::setup::Setup;
use crate::site::place;
use crate::{journal, processes};

/// The environment of the members and the commands.
pub const VARIABLES: [(&str, &str); 2] =
    [("AWS_ENDPOINT_URL", ENDPOINT), ("AWS_SHARED_CREDENTIALS_FILE", CREDENTIALS)];

const STORE_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 1);
const ENDPOINT: &str = "http://10.0.3.1:9000";
const CREDENTIALS: &str = "credentials";
const PORTS: (u16, u16) = (2379, 2380);
const LOCAL_DELAY: Duration = Duration::from_micros(200);
const INTERVAL: Duration = Duration::from_secs(4);
const SHORT_RETENTION: Duration = Duration::from_secs(24);
/// No base is due during the outage, so only entries cross the link.
const LONG_RETENTION: Duration = Duration::from_secs(3600);
/// Twice the time for which a file stays after its last use, and the longest pause between deletions.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

struct Run {
    cluster: Cluster,
    location: String,
    bucket: Arc<Mutex<Bucket>>,
}

pub fn run(setup: &Setup, rng: &mut Rng) -> anyhow::Result<()> {
    let bucket = Arc::new(Mutex::new(Bucket::default()));
    let served = bucket.clone();
    processes::machine(STORE_IP)
        .spawn(move || server::serve(ENDPOINT.trim_start_matches("http://"), &served).map_or(1, |()| 0));
    let is_down = Arc::new(AtomicBool::new(false));
    let (drops, latency) = (is_down.clone(), millis_between(rng, 1, 30));
    sim_env::set_network(move |_, from, to| match [from, to].contains(&STORE_IP) {
        true => (!drops.load(Ordering::Relaxed)).then_some(latency),
        false => Some(LOCAL_DELAY),
    });
    set_key(&bucket, "first")?;

    let mut run = Run::start(setup, 1, SHORT_RETENTION, bucket.clone())?;
    set_key(&bucket, "second")?;
    run.expire().context("with a new key and an expiry rule")?;
    run.lock().context("with a lock")?;
    run.cluster.kill(&run.cluster.running())?;

    let mut run = Run::start(setup, 2, LONG_RETENTION, bucket)?;
    run.catch_up(rng, &is_down).context("on a narrow link")?;
    run.cluster.kill(&run.cluster.running())
}

fn set_key(bucket: &Mutex<Bucket>, id: &str) -> anyhow::Result<()> {
    std::fs::write(
        CREDENTIALS,
        format!("[default]\naws_access_key_id={id}\naws_secret_access_key=simulated\n"),
    )?;
    lock(bucket).key_id = id.to_owned();
    Ok(())
}

impl Run {
    fn start(
        setup: &Setup,
        subnet: u8,
        retention: Duration,
        bucket: Arc<Mutex<Bucket>>,
    ) -> anyhow::Result<Run> {
        let location = format!("s3://b/cluster-{subnet}");
        let flags = [
            format!("--backup-to={location}"),
            "--backup-continuous".to_owned(),
            format!("--archive-interval={INTERVAL:?}"),
            format!("--archive-retention={retention:?}"),
            format!("--allow-outbound={STORE_IP}"),
        ];
        let althing = Althing { binary: "althing".into(), consensus: setup.protocol };
        let mut cluster = Cluster::plan_at(&althing, &vec![PORTS; setup.members])?.with_flags(&flags);
        place(&mut cluster, subnet)?;
        let run = Run { cluster: cluster.started()?, location, bucket };
        eventually(|| run.cluster.admin().run("put setting written-once"))?;
        eventually(|| run.is_current())?;
        Ok(run)
    }

    fn expire(&self) -> anyhow::Result<()> {
        lock(&self.bucket).expires_after = Some(2 * SHORT_RETENTION);
        sleep(3 * SHORT_RETENTION);
        let expired = std::mem::take(&mut lock(&self.bucket).expired);
        ensure!(expired.iter().any(|name| name.contains("/base/")), "no base has expired");
        ensure!(expired.iter().all(|name| name.contains("/timeline-")), "the marker has expired");
        lock(&self.bucket).expires_after = None;
        self.check_restore("expired")
    }

    fn lock(&self) -> anyhow::Result<()> {
        for (is_locked, name) in [(true, "locked"), (false, "unlocked")] {
            lock(&self.bucket).is_locked = is_locked;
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
        self.cluster.admin().mentions(&format!("snapshot verify {}", self.location), "is sound")
    }

    fn check_restore(&self, name: &str) -> anyhow::Result<()> {
        self.is_current()?;
        self.verify()?;
        let admin = self.cluster.admin();
        admin.run(&format!("snapshot restore {} --keyspace default --as {name}", self.location))?;
        eventually(|| admin.prints(&format!("get setting --keyspace {name}"), "written-once"))?;
        journal::note(None, "checked", format!("bucket: {name}"));
        admin.insist(&format!("keyspace delete {name}"), "does not exist")
    }
}
