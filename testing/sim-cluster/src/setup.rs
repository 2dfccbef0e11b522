//! What a seed chooses besides its faults: members, protocol, services, settings and budgets.

use std::fmt;
use std::time::Duration;

use consensus::FaultModel;
use consensus_dispatch::ProtocolName;
use sim_kernel::random::{self, Purpose};
use types::Rng;

use crate::args::Options;
use crate::dialogues::DIALOGUES;
use crate::lasting::{Lasting, SMALL_MEMORY};
use crate::services::{
    ACL_USERS, CACHE, EXTRAS, FALLBACK, FOLLOWERS, HUNG_BACKENDS, HUNG_HOLDERS, HUNG_TRANSACTIONS,
    LIMITED_USERS, MEMORY_ONLY, SERVICES, SUBSCRIBERS, SYSTEM_QUOTA, Service,
};
use crate::{archive, attrition, narrow};

/// Holds the key of clusters that encrypt their data.
pub const KEY_FILE: &str = "data.key";

pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// One in so many seeds keeps a continuous archive.
const ARCHIVE_EVERY: u64 = 4;

const PEER_TLS: &str = "--peer-auto-tls";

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
    ("encryption-key-file", &["", "", KEY_FILE]),
    ("bcrypt-cost", &["4"]),
];

/// The cluster of one run.
#[derive(Clone)]
pub struct Setup {
    pub seed: u64,
    pub members: usize,
    pub protocol: ProtocolName,
    pub services: Vec<&'static Service>,
    /// Flags of `althing serve`, for all members.
    pub flags: Vec<String>,
    /// The members' `--replace-dead-after`.
    pub replace_dead_after: Duration,
    /// Whether the operator and the clients log in.
    pub has_authentication: bool,
    /// Whether the cluster turns authentication on by itself, and not its operator.
    pub has_initial_root: bool,
    pub has_zones: bool,
    /// Whether members die one after the other, in place of the faults.
    pub has_attrition: bool,
    /// The fault that does not end, in place of the others.
    pub lasting: Option<Lasting>,
    /// Whether links have a rate during the usual faults.
    pub has_link_rates: bool,
    /// Whether narrow links take the place of the faults.
    pub has_narrow_links: bool,
    /// Whether a second cluster mirrors this one.
    pub has_mirror: bool,
    /// Whether the history forks, in place of the faults.
    pub has_fork: bool,
    /// Whether clusters archive to a simulated bucket, in place of the services and the faults.
    pub has_bucket: bool,
    /// How long a sync takes on a healthy disk.
    pub sync_time: Duration,
}

impl Setup {
    pub fn draw(seed: u64, options: &Options) -> anyhow::Result<Setup> {
        let lasting = options.lasting.then(|| Lasting::of(seed));
        let mut options = options.clone();
        if let Some(fault) = lasting.filter(|_| !options.all_services && options.service.is_empty()) {
            options.service = fault.services().iter().map(|name| (*name).to_owned()).collect();
        }
        if options.narrow && !options.all_services && options.service.is_empty() {
            options.service.push(narrow::SERVICE.to_owned());
        }
        if options.forks {
            options.service = ["locks", "transactions", "outbox", "sagas"].map(str::to_owned).into();
        }
        let options = &options;
        let mut rng = random::rng(seed, Purpose::Setup, [0; 3]);
        let other = pick(&mut rng, ProtocolName::ALL);
        let drawn = pick(&mut rng, &[ProtocolName::default(), other]);
        // A BFT cluster has only the keyspace `default`, and no scoped permissions.
        let is_bft = |protocol: ProtocolName| protocol.capabilities().fault == FaultModel::Byzantine;
        let names_services = options.bucket
            || options.attrition
            || options.mirror
            || options.all_services
            || !options.service.is_empty();
        let drawn = if is_bft(drawn) && names_services { ProtocolName::default() } else { drawn };
        let protocol = options.protocol.as_ref().map_or(Ok(drawn), |name| name.parse())?;
        let members = match protocol.capabilities().fault {
            FaultModel::Crash => pick(&mut rng, &[3, 3, 3, 4, 4, 5]),
            FaultModel::Byzantine => 4,
        };
        let members = if options.attrition { attrition::MEMBERS } else { members };
        let members = if options.narrow { narrow::MEMBERS } else { members };
        let members = lasting.map_or(members, |fault| fault.members(seed));
        let members = if options.bucket { 3 } else { members };
        let setting = |(name, values): &(&str, &[&str])| {
            let value = pick(&mut rng, values);
            (!value.is_empty()).then(|| format!("--{name}={value}"))
        };
        let mut flags: Vec<String> = SETTINGS.iter().filter_map(setting).collect();
        if !protocol.capabilities().extras.contains(&consensus::Extra::Quiescence) {
            flags.retain(|flag| !flag.starts_with("--quiesce-after"));
        }
        if flags.iter().any(|flag| flag == "--trace-memory=0") {
            flags.retain(|flag| !flag.starts_with("--trace-sample-ratio"));
        }
        flags.push("--allow-outbound=10.0.0.0/8".to_owned());
        if options.service.iter().any(|name| name == CACHE) {
            flags.retain(|flag| !flag.starts_with("--memory-limit"));
        }
        if options.lasting {
            flags.retain(|flag| !flag.starts_with("--memory-limit") && !flag.starts_with("--disk-reserve"));
        }
        // The first is shorter than the long faults, and the second is the default.
        let heals_soon = options.attrition || options.lasting || seed.is_multiple_of(2);
        let replace_dead_after = Duration::from_secs(if heals_soon { 5 } else { 300 });
        flags.extend(heals_soon.then(|| format!("--replace-dead-after={}s", replace_dead_after.as_secs())));
        let has_schedule =
            !options.forks && !options.narrow && !options.attrition && !options.lasting && !options.mirror;
        if seed.is_multiple_of(ARCHIVE_EVERY) && !is_bft(protocol) && has_schedule {
            flags.extend(workloads::ladder::flags(archive::DIRECTORY));
        }
        let (wants_authentication, has_zones) = (rng.below(4) == 0 && !is_bft(protocol), rng.below(3) == 0);
        // The clients of `--lasting`, `--forks` and `--narrow` do not log in.
        let wants_authentication =
            wants_authentication && !options.lasting && !options.forks && !options.narrow;
        let sync_time = random::pick_micros(&mut rng, &[100, 1_000, 5_000]);
        let mut services = choose_services(&mut rng, options, wants_authentication);
        if options.mirror {
            flags.push("--allow-anonymous-backups".to_owned());
            services.retain(|service| service.name != MEMORY_ONLY);
        } else {
            services.extend(choose_dialogues(seed, options, wants_authentication));
        }
        if is_bft(protocol) && !names_services {
            services = SERVICES.iter().filter(|service| service.name == "etcd").collect();
        }
        let allows_authentication = services.iter().all(|it| it.allows_authentication());
        let needs_authentication =
            options.service.iter().any(|name| name == LIMITED_USERS || name == ACL_USERS);
        anyhow::ensure!(
            allows_authentication || !needs_authentication,
            "{LIMITED_USERS} and {ACL_USERS} cannot run with etcd-clients or a dialogue, which do not log in"
        );
        let has_authentication = (wants_authentication || needs_authentication) && allows_authentication;
        let extras = choose_extras(seed, options, !names_services && !is_bft(protocol), has_authentication);
        anyhow::ensure!(extras.is_empty() || !options.mirror, "--mirror cannot run with {}", extras[0].name);
        services.extend(extras);
        let has_other = services.iter().any(|service| service.name != "etcd");
        anyhow::ensure!(!(is_bft(protocol) && has_other), "{protocol} runs only with --service etcd");
        if services.iter().any(|service| service.name == "admin-api") {
            // It reads traces.
            flags.retain(|flag| flag != "--trace-memory=0");
        }
        if services.iter().any(|service| service.port == "gossip") {
            flags.push(format!("--gossip-key-file={KEY_FILE}"));
        }
        if rng.below(5) == 0 {
            flags.push(PEER_TLS.to_owned());
        }
        anyhow::ensure!(
            !(is_bft(protocol) && (options.attrition || options.lasting)),
            "{protocol} replaces no members"
        );
        anyhow::ensure!(!(is_bft(protocol) && options.mirror), "{protocol} has no mirrors");
        anyhow::ensure!(
            !(is_bft(protocol) && options.narrow),
            "{protocol} has no Redis keyspaces, which --narrow needs"
        );
        anyhow::ensure!(!(is_bft(protocol) && options.bucket), "{protocol} has no archive");
        let draws_initial_root = random::rng(seed, Purpose::Setup, [3, 0, 0]).below(2) == 0;
        Ok(Setup {
            has_initial_root: has_authentication && draws_initial_root && !options.mirror,
            has_mirror: options.mirror,
            has_bucket: options.bucket,
            has_fork: options.forks,
            seed,
            has_link_rates: has_schedule && !options.bucket && options.service.is_empty(),
            has_narrow_links: options.narrow,
            has_attrition: options.attrition,
            lasting,
            members,
            protocol,
            services,
            flags,
            replace_dead_after,
            has_authentication,
            has_zones,
            sync_time,
        })
    }

    /// Further flags of `althing serve` for one member.
    pub fn flags_of(&self, node: usize) -> Option<String> {
        let is_small = self.has_service(CACHE) && node == 0;
        self.lasting.and_then(|fault| fault.flags(node)).or(is_small.then(|| SMALL_MEMORY.to_owned()))
    }

    /// Whether the run checks the bytes on its links. That takes a Redis keyspace, which a BFT cluster cannot have.
    /// With an archive the bytes needed are unknown, because its writer reads the bases of all keyspaces over the same links.
    pub fn counts_bytes(&self) -> bool {
        (self.has_narrow_links || self.has_link_rates)
            && !self.has_archive()
            && self.protocol.capabilities().fault == FaultModel::Crash
    }

    pub fn has_archive(&self) -> bool {
        self.flags.iter().any(|flag| flag == "--backup-continuous")
    }

    pub fn has_service(&self, name: &str) -> bool {
        self.services.iter().any(|service| service.name == name)
    }

    /// Whether a service of this run uses this port.
    pub fn has_port(&self, port: &str) -> bool {
        self.services.iter().any(|service| service.port == port)
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_bucket {
            return write!(f, "{} members, {}, a bucket", self.members, self.protocol);
        }
        let names: Vec<_> = self.services.iter().map(|it| it.name).collect();
        let services = if names.iter().eq(SERVICES.iter().map(|it| &it.name)) {
            "all services".to_owned()
        } else {
            names.join(" ")
        };
        let login = match (self.has_authentication, self.has_initial_root) {
            (_, true) => ", authentication from the start",
            (true, false) => ", authentication",
            (false, false) => "",
        };
        let tls = if self.flags.iter().any(|flag| flag == PEER_TLS) { ", peer TLS" } else { "" };
        let lasting = self.lasting.map(|fault| format!(", {fault:?}")).unwrap_or_default();
        write!(f, "{} members, {}{login}{tls}, {services}{lasting}", self.members, self.protocol)
    }
}

/// Few services make a cheap run, in which each meets more faults per second of CPU.
fn choose_services(rng: &mut Rng, options: &Options, with_authentication: bool) -> Vec<&'static Service> {
    if options.all_services || !options.service.is_empty() {
        let is_named = |service: &&Service| options.service.iter().any(|name| name == service.name);
        return SERVICES.iter().filter(|service| options.all_services || is_named(service)).collect();
    }
    let mut services: Vec<_> =
        SERVICES.iter().filter(|it| !with_authentication || it.allows_authentication()).collect();
    let count = rng.between(2, 6) as usize;
    while services.len() > count {
        services.remove(rng.below(services.len() as u64) as usize);
    }
    services
}

/// They have a random stream of their own, so that a seed keeps all its other choices.
fn choose_extras(
    seed: u64,
    options: &Options,
    seed_chooses: bool,
    has_authentication: bool,
) -> Vec<&'static Service> {
    let mut rng = random::rng(seed, Purpose::Setup, [2, 0, 0]);
    let is_chosen = |extra: &&Service| {
        let is_drawn = rng.below(3) == 0;
        // Only a quarter of the seeds have authentication.
        let is_drawn = if extra.name == LIMITED_USERS { has_authentication && !is_drawn } else { is_drawn };
        (seed_chooses
            && is_drawn
            && ![
                CACHE,
                ACL_USERS,
                FALLBACK,
                FOLLOWERS,
                HUNG_BACKENDS,
                HUNG_HOLDERS,
                SUBSCRIBERS,
                HUNG_TRANSACTIONS,
                SYSTEM_QUOTA,
            ]
            .contains(&extra.name))
            || options.service.iter().any(|name| name == extra.name)
    };
    EXTRAS.iter().filter(is_chosen).collect()
}

/// Even seeds take turns, so that a short search runs every dialogue.
fn choose_dialogues(
    seed: u64,
    options: &Options,
    with_authentication: bool,
) -> impl Iterator<Item = &'static Service> {
    let seed_chooses = !options.all_services && options.service.is_empty() && !with_authentication;
    let turn = seed_chooses.then_some(seed % (2 * DIALOGUES.len() as u64));
    DIALOGUES.iter().zip(0..).filter_map(move |(dialogue, index)| {
        let is_named = options.service.iter().any(|name| name == dialogue.name);
        (options.all_dialogues || is_named || turn == Some(2 * index)).then_some(dialogue)
    })
}

/// One of `choices`.
pub fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    *rng.pick(choices).expect("there is a choice")
}
