//! The clients and the databases, which outlive every history and remember what each has told them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::wait::{eventually, until};
use cluster::{Cluster, http};
use operator::Machines;
use serde_json::json;
use types::sync::lock;
use workloads::forks::{address, admin};
use workloads::freshness::Feed;
use workloads::inserts::Set;
use workloads::memcached::Items;
use workloads::net;
use workloads::redis::RedisKeys;
use workloads::services::SHARDED;
use workloads::zookeeper::{Session, Znodes};

use crate::mix::Feature;
use crate::site::Site;
use crate::sql::Application;

const ZNODES: Znodes = Znodes("zookeeper");
const PAYERS: usize = 3;
const PAYMENT_PAUSE: Duration = Duration::from_millis(200);
const STEP_PAUSE: Duration = Duration::from_millis(40);
const STEPS_PER_FENCE: usize = 8;
/// What the clocks may have drifted during the faults.
const CLOCK_MARGIN_MS: u64 = 100;
/// So many of each workload's first writes are compared.
const COMPARED: u64 = 30;

pub struct Clients {
    pub application: Application,
    /// The steps go to these in turn, each after the last was acknowledged. So a moment has all steps up to some number.
    pub keyspaces: &'static [&'static str],
    /// What the workloads have left in their keyspaces, before any fork.
    contents: BTreeMap<String, BTreeSet<u64>>,
    seen: Mutex<Seen>,
}

#[derive(Clone, Default)]
struct Seen {
    /// Names the present steps.
    round: usize,
    /// When each of them was acknowledged.
    steps_ms: Vec<u64>,
    /// The highest of all histories.
    fence: u64,
    zxid: Option<u64>,
}

impl Clients {
    pub fn new(site: &Site) -> anyhow::Result<Clients> {
        // With `restore`, members may have no room for another group. With `forks`, a single member may go on.
        let mut keyspaces = &["default"][..];
        if !site.setup.has(Feature::Restore) {
            let placed = if site.setup.has(Feature::Forks) { "" } else { " --replicas 3" };
            site.admin().insist(&format!("keyspace create steps{placed}"), "already exists")?;
            keyspaces = &["default", "steps"];
        }
        Ok(Clients {
            application: Application::new("shop", &site.cluster)?,
            keyspaces,
            contents: contents(&site.cluster)?,
            seen: Mutex::default(),
        })
    }

    /// Does `work` while the clients use the members that run now. It begins once they have made progress.
    pub fn during<T>(
        &self,
        site: &mut Site,
        work: impl FnOnce(&mut Site) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let running = site.cluster.running();
        let members = Vec::from_iter(running.iter().map(|node| site.cluster.addresses("default")[*node]));
        let znodes = site.setup.has_port(ZNODES.0).then(|| site.cluster.addresses(ZNODES.0)[running[0]]);
        let is_over = &AtomicBool::new(false);
        let steps_due = lock(&self.seen).steps_ms.len() + STEPS_PER_FENCE;
        std::thread::scope(|scope| {
            for member in members.iter().cycle().take(PAYERS) {
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        // The history has the outcome.
                        self.application.transact(*member).ok();
                        sleep(PAYMENT_PAUSE);
                    }
                });
            }
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    self.step(members[0], znodes);
                    sleep(STEP_PAUSE);
                }
            });
            let outcome =
                until("the clients make progress", || Ok(lock(&self.seen).steps_ms.len() > steps_due))
                    .and_then(|()| work(site));
            is_over.store(true, Ordering::Relaxed);
            outcome
        })
    }

    /// A new history has the workloads' data, and every step that was acknowledged before `complete_ms`. If it `is_one_moment`, it
    /// has no step without the earlier ones. The steps then begin anew.
    pub fn check_data(
        &self,
        cluster: &Cluster,
        complete_ms: u64,
        is_one_moment: bool,
    ) -> anyhow::Result<String> {
        let found = contents(cluster)?;
        ensure!(found == self.contents, "{:?} was saved, and {found:?} is left", self.contents);
        let Seen { round, steps_ms, .. } = lock(&self.seen).clone();
        let prefix = format!("step/{round}/");
        let mut steps = BTreeSet::new();
        for keyspace in self.keyspaces {
            let keys = eventually(|| {
                admin(cluster).run(&format!("get {prefix} --prefix --keys-only --keyspace {keyspace}"))
            })?;
            steps.extend(
                keys.split_whitespace().filter_map(|key| key.strip_prefix(&prefix)?.parse::<usize>().ok()),
            );
        }
        let count = (0..).take_while(|step| steps.contains(step)).count();
        ensure!(
            count == steps.len() || !is_one_moment,
            "the steps {steps:?} are no moment of the lost history"
        );
        let due = steps_ms.iter().filter(|ms| **ms + CLOCK_MARGIN_MS < complete_ms).count();
        ensure!(
            count >= due,
            "{count} steps are there, and {due} were acknowledged before the state was copied"
        );
        let mut seen = lock(&self.seen);
        seen.round += 1;
        seen.steps_ms.clear();
        Ok(format!("{count} of {} steps", steps_ms.len()))
    }

    /// A new history's fences and zxids exceed those of all earlier ones.
    pub fn check_fences(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let seen = lock(&self.seen).clone();
        let fence = eventually(|| acquire(address(cluster)))?;
        ensure!(fence > seen.fence, "the fence {fence} is granted after an earlier history's {}", seen.fence);
        ensure!(fence < 1 << f64::MANTISSA_DIGITS, "the fence {fence} is not exact in JSON");
        if let Some(zxid) = seen.zxid {
            eventually(|| Session::open(cluster.addresses(ZNODES.0)[cluster.running()[0]], zxid))
                .context("a ZooKeeper client that kept running cannot connect")?;
        }
        Ok(())
    }

    /// What fails is not remembered, and is repeated.
    fn step(&self, member: SocketAddr, znodes: Option<SocketAddr>) {
        let round = lock(&self.seen).round;
        let step = lock(&self.seen).steps_ms.len();
        if put(member, self.keyspaces[step % self.keyspaces.len()], &format!("step/{round}/{step}")).is_err()
        {
            return;
        }
        lock(&self.seen).steps_ms.push(now_ms());
        if step.is_multiple_of(STEPS_PER_FENCE) {
            let fence = acquire(member).unwrap_or(0);
            let zxid = znodes.and_then(|address| ZNODES.write(address, step as u64).ok());
            let mut seen = lock(&self.seen);
            seen.fence = seen.fence.max(fence);
            seen.zxid = seen.zxid.max(zxid);
        }
    }
}

/// Sets a key to `yes`, with one attempt.
pub fn put(member: SocketAddr, keyspace: &str, key: &str) -> anyhow::Result<()> {
    let header = format!("Grpc-Metadata-Althing-Keyspace: {keyspace}\r\n");
    let request = json!({ "key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode("yes") });
    http::json_over(net::connect(member)?, "POST /v3/kv/put", &header, &request).map(drop)
}

pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// The fence of a lock that nobody holds.
fn acquire(member: SocketAddr) -> anyhow::Result<u64> {
    let request = json!({ "name": format!("lock-{}", now_ms()), "ttl_seconds": 12, "timeout_ms": 1_000 });
    net::json(member, "POST /althing/v1/locks/acquire", &request)?["fence"]
        .as_u64()
        .context("a grant without a fence")
}

fn contents(cluster: &Cluster) -> anyhow::Result<BTreeMap<String, BTreeSet<u64>>> {
    let sets = [
        read(cluster, &RedisKeys(SHARDED)),
        read(cluster, &RedisKeys("cart")),
        read(cluster, &Items),
        read(cluster, &ZNODES),
    ];
    sets.into_iter().flatten().collect()
}

fn read(cluster: &Cluster, set: &impl Set) -> Option<anyhow::Result<(String, BTreeSet<u64>)>> {
    let port = cluster.port_names().find(|port| *port == set.port())?;
    let member = cluster.addresses(port)[cluster.running()[0]];
    Some(eventually(|| Ok((port.to_owned(), set.read(&mut set.connect(member)?, COMPARED)?))))
}
