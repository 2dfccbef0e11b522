//! The cluster that a seed's mix needs: its members, protocol, settings and knobs.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::ensure;
use consensus::FaultModel;
use consensus_dispatch::ProtocolName;
use sim_kernel::random;
use types::Rng;
use workloads::applications::Holders;

use crate::args::Options;
use crate::lasting::{Lasting, SMALL_MEMORY};
use crate::mix::{Feature, Mix, rng_of};
use crate::races::replicas;
use crate::services::CACHE;
use crate::{archive, attrition, bucket, first_start, forks, mix, outside, upgrade};

/// Holds the key of clusters that encrypt their data.
pub const KEY_FILE: &str = "data.key";

pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A seed takes one value of each flag. An empty one leaves the flag out.
const SETTINGS: &[(&str, &[&str])] = &[
    ("heartbeat-interval", &["", "200", "200"]),
    ("snapshot-count", &["", "10", "30", "100"]),
    ("snapshot-catchup-entries", &["", "1", "5", "20"]),
    ("quiesce-after", &["", "", "2000"]),
    ("memory-limit", &["", "0", "512MiB", "1GiB"]),
    ("disk-reserve", &["", "0", "16MiB"]),
    ("quota-backend-bytes", &["", "67108864"]),
    ("trace-memory", &["", "0", "1MiB"]),
    ("trace-sample-ratio", &["", "", "0.2"]),
    ("bcrypt-cost", &["4"]),
    ("allow-outbound", &["10.0.0.0/8"]),
];

/// The cluster of one run.
#[derive(Clone)]
pub struct Setup {
    pub seed: u64,
    pub mix: Mix,
    pub forks: forks::Plan,
    pub members: usize,
    pub protocol: ProtocolName,
    /// Flags of `althing serve`, for all members.
    pub flags: Vec<String>,
    /// The knobs that are turned, each with the seed of its value.
    pub knobs: BTreeMap<String, u64>,
    /// The members' `--replace-dead-after`.
    pub replace_dead_after: Duration,
    /// Whether the cluster turns authentication on by itself, and not its operator.
    pub has_initial_root: bool,
    /// How long a sync takes on a healthy disk.
    pub sync_time: Duration,
}

impl Setup {
    pub fn draw(seed: u64, options: &Options) -> anyhow::Result<Setup> {
        let mut rng = rng_of(seed, "cluster");
        let other = pick(&mut rng, ProtocolName::ALL);
        let mut protocol = pick(&mut rng, &[ProtocolName::default(), other]);
        if let Some(name) = &options.protocol {
            protocol = name.parse()?;
        } else if is_bft(protocol)
            && (options.all_services
                || options.members.is_some()
                || mix::has_turn_without_bft(seed)
                || Mix::draw(seed, options, true).is_err())
        {
            protocol = ProtocolName::default();
        }
        let mix = Mix::draw(seed, options, is_bft(protocol))?;
        let needed = match () {
            () if is_bft(protocol) => Some(4),
            () if mix.has(Feature::Attrition) => Some(attrition::MEMBERS),
            () if mix.has(Feature::Lasting) => Some(Lasting::of(seed).members(seed)),
            () => None,
        };
        let usual: &[usize] = match mix.has(Feature::Small) {
            // Only with a fourth member can a placed replica move, and does a member lack one.
            true if mix.services.iter().any(|it| it.needs_three_members()) => &[3, 4],
            true => &[3, 3, 3, 3, 3, 3, 3, 4],
            false => &[3, 3, 3, 3, 4, 5],
        };
        let members = options.members.or(needed).unwrap_or(pick(&mut rng, usual));
        ensure!(needed.is_none_or(|needed| needed == members), "{mix} cannot run with {members} members");
        // The first is shorter than the long faults, and the second is the default.
        let heals_soon = mix.has(Feature::Attrition)
            || mix.has(Feature::Lasting)
            || (seed.is_multiple_of(2) && !mix.has(Feature::Mild));
        let mut setup = Setup {
            seed,
            forks: forks::Plan::draw(seed, &mix),
            members,
            protocol,
            flags: Vec::new(),
            knobs: if mix.has(Feature::Knobs) { draw_knobs(seed, options) } else { BTreeMap::new() },
            replace_dead_after: Duration::from_secs(if heals_soon { 5 } else { 300 }),
            has_initial_root: mix.has(Feature::Authentication)
                && !mix.has(Feature::Mirror)
                && rng.below(2) == 0,
            sync_time: match mix.has(Feature::InterruptedStart) {
                true => first_start::SYNC_TIME,
                false => random::pick_micros(&mut rng_of(seed, "disks"), &[100, 1_000, 5_000]),
            },
            mix,
        };
        // In small parts, the large Redis request of the checks would wait for the slow disk dozens of times, as only a huge one does in production.
        if setup.has(Feature::Lasting) && Lasting::of(seed) == Lasting::SlowDisk {
            setup.knobs.remove("redis_store::link::parts::WHOLE_BYTES_MAX");
        }
        // Only the feature turns this knob, because the run must then finalize.
        setup.knobs.remove(upgrade::KNOB);
        if setup.has(Feature::Upgrade) {
            setup.knobs.insert(upgrade::KNOB.to_owned(), seed);
        }
        setup.flags = [setup.draw_settings(), setup.needed_flags()].concat();
        Ok(setup)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.mix.has(feature)
    }

    pub fn has_service(&self, name: &str) -> bool {
        self.mix.services.iter().any(|service| service.name == name)
    }

    /// Whether a replica that is only a few entries behind can need a checkpoint.
    pub fn has_short_logs(&self) -> bool {
        self.has(Feature::Buggify) || self.flags.iter().any(|it| it.starts_with("--snapshot-catchup-entries"))
    }

    /// Whether a service of this run uses this port.
    pub fn has_port(&self, port: &str) -> bool {
        self.mix.services.iter().any(|service| service.port == port)
    }

    /// The ports that speak Redis' protocol. Their clients are on another machine, and so need a login or `auth=none`.
    pub fn redis_ports(&self) -> Vec<&'static str> {
        let services = self.mix.services.iter();
        let of_redis = services
            .filter(|it| it.port == "redis" || it.create.is_some_and(workloads::services::speaks_redis));
        let mut ports: Vec<_> = of_redis.map(|it| it.port).collect();
        ports.extend(self.has(Feature::Narrow).then_some(crate::narrow::KEYSPACE));
        ports.extend(self.lasting().iter().flat_map(|_| crate::lasting::KEYSPACES));
        ports
    }

    /// Whether its members gossip, which their own nodes need.
    pub fn has_gossip(&self) -> bool {
        self.has_port("gossip") || self.has_port(Holders::NODE_PORT)
    }

    /// The fault that does not end.
    pub fn lasting(&self) -> Option<Lasting> {
        self.has(Feature::Lasting).then(|| Lasting::of(self.seed))
    }

    /// Further flags of `althing serve` for one member.
    pub fn flags_of(&self, node: usize) -> Option<String> {
        let is_small = self.has_service(CACHE) || self.lasting() == Some(Lasting::UnequalMembers);
        (is_small && node == 0).then(|| SMALL_MEMORY.to_owned())
    }

    fn draw_settings(&self) -> Vec<String> {
        let value_of = |name: &str, values: &[&'static str]| pick(&mut rng_of(self.seed, name), values);
        let mut values: BTreeMap<_, _> =
            SETTINGS.iter().map(|(name, values)| (*name, value_of(name, values))).collect();
        if self.has_service(replicas::SERVICE) {
            values.extend(replicas::SETTINGS);
        }
        let is_traced = values["trace-memory"] != "0";
        values.retain(|name, value| {
            let fits = match *name {
                "quiesce-after" => {
                    self.protocol.capabilities().extras.contains(&consensus::Extra::Quiescence)
                }
                "memory-limit" => !self.has_service(CACHE) && !self.has(Feature::Lasting),
                "disk-reserve" => !self.has(Feature::Lasting),
                // With so few, a short pause needs a checkpoint, and a replica that has skipped messages must disconnect its subscribers.
                "snapshot-catchup-entries" => !self.has(Feature::Mild),
                "trace-memory" if self.has_service(crate::traces::SERVICE) => false,
                // That dialogue reads traces.
                "trace-memory" => is_traced || !self.has_service("admin-api"),
                "trace-sample-ratio" => is_traced,
                _ => true,
            };
            fits && !value.is_empty()
        });
        values.iter().map(|(name, value)| format!("--{name}={value}")).collect()
    }

    fn needed_flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--replace-dead-after={}s", self.replace_dead_after.as_secs())];
        if self.has_service(crate::traces::SERVICE) {
            flags.push(format!("--trace-memory={}", crate::traces::MEMORY));
        }
        flags.extend(self.has_gossip().then(|| format!("--gossip-key-file={KEY_FILE}")));
        for feature in &self.mix.features {
            match feature {
                Feature::Encryption => flags.push(format!("--encryption-key-file={KEY_FILE}")),
                Feature::PeerTls => flags.push("--peer-auto-tls".to_owned()),
                Feature::Mirror | Feature::Forks => flags.push("--allow-anonymous-backups".to_owned()),
                Feature::Archive => flags.extend(workloads::ladder::flags(archive::DIRECTORY)),
                Feature::Bucket => flags.extend(bucket::flags(self.seed)),
                _ => {}
            }
        }
        flags.extend(self.has_service(crate::old_ids::SERVICE).then(|| crate::old_ids::FLAG.to_owned()));
        flags.extend(self.has_service(outside::SERVICE).then(|| format!("--backup-to={}", outside::SHARE)));
        // So that the calls of sagas queue. These two services would take the wait for a fault.
        let is_timed = self.has_service("hung-backends") || self.has_service("short-steps");
        if self.has(Feature::Knobs) && self.has_service("sagas") && !is_timed {
            let calls = rng_of(self.seed, "calls of sagas").between(1, workloads::sagas::HELD);
            flags.push(format!("--saga-calls-per-destination={calls}"));
        }
        // So that finished sagas are reduced to their outcomes. The dialogue and the forks look at records much later.
        let reads_records = self.has_service("coordinator-api") || self.has(Feature::Forks);
        if self.has(Feature::Knobs) && self.has_service("sagas") && !reads_records {
            flags.push("--saga-retention=15".to_owned());
        }
        flags.extend(self.forks.flags());
        flags
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} members, {}, {}{}", self.members, self.protocol, self.mix, self.forks)?;
        self.lasting().map_or(Ok(()), |fault| write!(f, ", {fault:?}"))
    }
}

fn is_bft(protocol: ProtocolName) -> bool {
    protocol.capabilities().fault == FaultModel::Byzantine
}

/// Some seeds turn few knobs, and some most. `--without` takes any beginning of a knob's name, such as its crate.
fn draw_knobs(seed: u64, options: &Options) -> BTreeMap<String, u64> {
    let percent = pick(&mut rng_of(seed, "share of knobs"), &[15, 40, 75]);
    let names = sim_hooks::simulated::knobs().map(|knob| (knob.name)());
    let allowed = names.filter(|name| !options.without.iter().any(|start| name.starts_with(start)));
    let draw = |name: String| {
        let mut rng = rng_of(seed, &name);
        (rng.below(100) < percent).then(|| (name, rng.next_u64()))
    };
    allowed.filter_map(draw).collect()
}

/// One of `choices`.
pub fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    *rng.pick(choices).expect("there is a choice")
}
