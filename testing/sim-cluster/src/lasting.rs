//! One fault that does not end, beside a healthy quorum, and no operator. The seed chooses it.
//!
//! ```text
//!   healthy: doctor is clean, can-stop says yes ─▶ the fault begins ─▶ the healthy members' clients recover ─▶ repairs end
//!            ─▶ no client stays refused ─▶ whoever may stop is stopped ─▶ the fault is removed, for the usual final checks
//! ```

mod checks;
mod measured;
mod refusals;
mod renewals;
mod ring;
mod shortages;

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use operator::Machines;
use sim_kernel::network::Disturbance;
use sim_kernel::schedule::Fault;
use types::sync::lock;
use types::{NodeId, Time};
use workloads::Running;
use workloads::healing::hosts;
use workloads::services::await_progress;

use self::measured::Measured;
use self::shortages::Shortage;
use crate::attrition::{FOR_GOOD, pass, until};
use crate::services::MEMORY_ONLY;
use crate::site::{DiskTrouble, Site};
use crate::{faults, journal, schedule};

/// Redis keyspaces of one shard and three replicas, for the checks' own clients. Each of four members leads one.
pub const KEYSPACES: [&str; 4] = ["ka", "kb", "kc", "kd"];

const SLOW_SYNC: Duration = Duration::from_millis(400);

/// The small member has the memory for three of the [`KEYSPACES`] at this size, and not for four.
pub const SMALL_MEMORY: &str = "--memory-limit=128MiB";
const VALUES_PER_KEYSPACE: usize = 104;
const VALUE_BYTES: usize = 128 << 10;

const SECTOR: usize = 512;

/// The member that has the fault. The first is the small one, and the one between the two ends of a broken link.
const VICTIM: usize = 2;

/// What stays wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    SlowDisk,
    HungDisk,
    /// The member runs out of something.
    Short(Shortage),
    /// The header of one replica's log is overwritten.
    DamagedReplica,
    /// A journal and a log are cut short, while only one other member has their last writes.
    TruncatedFiles,
    /// The member is up for two seconds in every nine.
    Flapping,
    BrokenLink,
    /// A member dies, and one of the others is too small for all of its replicas.
    UnequalMembers,
    /// A host of a memory-only keyspace dies, and another restarts.
    DeathAndRestart,
    /// A link carries heartbeats, and drops large packets.
    LargePackets,
    /// As `DamagedReplica`, in a keyspace that is on every member.
    DamagedUnplacedReplica,
    /// The same in an eventual keyspace.
    DamagedRing,
    /// These have steps of their own.
    Measured(Measured),
}

impl Lasting {
    pub const ALL: [Lasting; 20] = [
        Lasting::SlowDisk,
        Lasting::HungDisk,
        Lasting::Short(Shortage::NearlyFullDisk),
        Lasting::DamagedReplica,
        Lasting::TruncatedFiles,
        Lasting::Flapping,
        Lasting::BrokenLink,
        Lasting::UnequalMembers,
        Lasting::DeathAndRestart,
        Lasting::LargePackets,
        Lasting::DamagedUnplacedReplica,
        Lasting::Measured(Measured::SlowLinks),
        Lasting::Measured(Measured::StarvedLeader),
        Lasting::Measured(Measured::FreshFaults),
        Lasting::Measured(Measured::MachineFaults),
        Lasting::Short(Shortage::FullDisk),
        Lasting::Short(Shortage::Memory),
        Lasting::Short(Shortage::Descriptors),
        Lasting::Short(Shortage::Quota),
        Lasting::DamagedRing,
    ];

    /// Consecutive seeds take turns.
    pub fn of(seed: u64) -> Lasting {
        Lasting::ALL[(seed % Lasting::ALL.len() as u64) as usize]
    }

    /// Four have a member to spare.
    pub fn members(self, seed: u64) -> usize {
        match self {
            Lasting::SlowDisk | Lasting::HungDisk | Lasting::Flapping | Lasting::UnequalMembers => 4,
            Lasting::TruncatedFiles
            | Lasting::BrokenLink
            | Lasting::DeathAndRestart
            | Lasting::LargePackets
            | Lasting::Measured(_)
            | Lasting::DamagedUnplacedReplica => 3,
            // Each turn of all kinds has the other size.
            Lasting::Short(_) | Lasting::DamagedReplica | Lasting::DamagedRing => {
                3 + (seed / Lasting::ALL.len() as u64 % 2) as usize
            }
        }
    }

    /// The services that it needs.
    pub fn services(self) -> &'static [&'static str] {
        match self {
            Lasting::UnequalMembers | Lasting::Measured(_) => &["placed-etcd"],
            Lasting::HungDisk => &["placed-etcd", "placed-redis", "zookeeper", "registry"],
            Lasting::DeathAndRestart => &["placed-etcd", MEMORY_ONLY],
            Lasting::Short(Shortage::Quota) | Lasting::DamagedRing => &["placed-etcd"],
            // Each protocol has its own way to send a client away.
            Lasting::Short(_) => &["placed-etcd", "zookeeper", "memcached", "eventual"],
            _ => &["placed-etcd", "placed-redis"],
        }
    }

    /// Whether it is a fault of an eventual keyspace, which exists only for as long.
    fn has_ring(self) -> bool {
        matches!(self, Lasting::Short(Shortage::Quota) | Lasting::DamagedRing)
    }

    /// Whether further services leave its checks alone, which count replicas or read the first line of `doctor`.
    pub fn allows_other_services(self) -> bool {
        !matches!(self, Lasting::UnequalMembers | Lasting::Measured(_))
    }
}

/// Ends with the fault removed, so that the workloads can read through each member.
pub fn run(site: &mut Site, loads: &mut [Running], fault: Lasting) -> anyhow::Result<()> {
    until(site, "automation is on", |site| site.admin().run("automation on").map(drop))?;
    let placement = if fault == Lasting::DamagedUnplacedReplica { "" } else { " --replicas 3" };
    for name in KEYSPACES {
        site.admin().insist(&format!("keyspace create {name} --model redis{placement}"), "already exists")?;
    }
    let all: Vec<_> = (0..site.setup.members).collect();
    checks::clients_recover(site, &all)?;
    if let Lasting::Measured(faults) = fault {
        return measured::run(site, faults);
    }
    checks::diagnosis_follows_the_clients(site)?;
    checks::every_member_may_stop(site)?;

    let victim = match fault {
        Lasting::UnequalMembers => fill(site)?,
        Lasting::Short(Shortage::Quota) => ring::exceed_quota(site)?,
        _ => VICTIM,
    };
    let healthy: Vec<_> = all.iter().copied().filter(|node| *node != victim).collect();
    journal::note(None, "lasting", format!("{fault:?} at {}", site.cluster.name(victim)));
    let holder = (fault == Lasting::HungDisk).then(|| renewals::Holder::acquire(site, victim)).transpose()?;
    begin(site, fault, victim)?;
    let crowd = (fault == Lasting::Short(Shortage::Descriptors)).then(|| shortages::crowd(site, victim));
    // Longer than the cluster waits before it acts, so that what it does is judged too.
    pass(site, 15_000, 15_000)?;
    holder.into_iter().try_for_each(|holder| holder.renews(site))?;
    if site.rng.below(2) == 0 {
        add_passing_faults(site)?;
    }
    checks::clients_recover(site, &healthy)?;
    match fault {
        Lasting::HungDisk | Lasting::Flapping | Lasting::UnequalMembers => checks::repairs_end(site, victim)?,
        Lasting::DamagedReplica | Lasting::DamagedUnplacedReplica | Lasting::TruncatedFiles => {
            checks::every_member_may_stop(site)?
        }
        _ => checks::doctor_names(site, victim)?,
    }
    checks::clients_recover(site, &healthy)?;
    refusals::no_client_stays_refused(site, fault, victim)?;
    await_progress(loads, &healthy, 1)?;
    // No answer of `can-stop` can foresee the next crash of a member that is up just then.
    if fault != Lasting::Flapping {
        healthy.iter().try_for_each(|node| checks::stop_if_allowed(site, *node, &healthy))?;
    }

    drop(crowd);
    if let Lasting::Short(shortage) = fault {
        shortage.spread_and_end(site)?;
    }
    if fault.has_ring() {
        ring::delete(site)?;
    }
    site.is_flapping = false;
    sim_env::drop_large_packets(None);
    site.end_disk_troubles(victim);
    site.release(victim);
    Ok(())
}

fn begin(site: &mut Site, fault: Lasting, victim: usize) -> anyhow::Result<()> {
    match fault {
        Lasting::Measured(_) => unreachable!("these faults have steps of their own"),
        Lasting::SlowDisk => site.trouble_disk(victim, DiskTrouble::Slow(SLOW_SYNC), FOR_GOOD),
        Lasting::HungDisk => site.trouble_disk(victim, DiskTrouble::Hangs, FOR_GOOD),
        Lasting::Short(shortage) => shortage.begin(site, victim),
        Lasting::DamagedReplica | Lasting::DamagedUnplacedReplica => damage_replica(site, victim)?,
        Lasting::DamagedRing => ring::damage(site, victim)?,
        Lasting::TruncatedFiles => truncate_files(site, victim)?,
        Lasting::Flapping => {
            site.is_flapping = true;
            flap(site, victim)?;
        }
        Lasting::BrokenLink => {
            let (one, other) = (NodeId(2), NodeId(victim as u64 + 1));
            let key = site.next_key();
            lock(&site.network).disturb(key, [(one, other), (other, one)].into(), Disturbance::Cut);
        }
        Lasting::LargePackets => sim_env::drop_large_packets(Some((site.machine(1), site.machine(victim)))),
        Lasting::UnequalMembers => site.lose_power(victim, FOR_GOOD)?,
        Lasting::DeathAndRestart => {
            site.lose_power(victim, FOR_GOOD)?;
            site.lose_power(1, Duration::from_secs(1))?;
        }
    }
    Ok(())
}

/// A round of the faults that end by themselves and restart nobody.
fn add_passing_faults(site: &mut Site) -> anyhow::Result<()> {
    let mut round = schedule::machine_faults(&site.setup, &mut site.rng);
    round.faults.retain(|it| {
        matches!(it.fault, Fault::Cut { .. } | Fault::Clog { .. } | Fault::Reset { .. } | Fault::Pause { .. })
    });
    let end_ms = round.end().since(Time(0)).as_millis() as u64;
    faults::arm(site, round.faults);
    pass(site, end_ms, end_ms)
}

fn flap(site: &mut Site, node: usize) -> anyhow::Result<()> {
    if !site.is_flapping {
        return Ok(());
    }
    site.try_after(Duration::from_secs(9), move |site| flap(site, node));
    site.lose_power(node, Duration::from_secs(7))
}

/// Fills the keyspaces, and returns a member whose replicas would not all fit on the others.
fn fill(site: &mut Site) -> anyhow::Result<usize> {
    let value = "v".repeat(VALUE_BYTES);
    for name in KEYSPACES {
        for key in 0..VALUES_PER_KEYSPACE {
            let line = format!("set large{key} {value}");
            until(site, "the data is accepted", |site| site.cluster.redis(name, 1)?.expect(&line, "OK"))?;
        }
    }
    until(site, "doctor warns of the loss", |site| {
        let plan = site.admin().json("keyspace plan --json")?;
        ensure!(plan["moves"].as_array().is_some_and(Vec::is_empty), "moves are left: {}", plan["moves"]);
        let held = hosts(&site.admin())?;
        let lost = plan["misfits"][0]["members"][0]["name"].as_str();
        let lost = lost.with_context(|| format!("every loss is said to fit, with replicas on {held:?}"))?;
        (0..site.setup.members).find(|node| site.cluster.name(*node) == lost).context("no such member")
    })
}

fn damage_replica(site: &mut Site, node: usize) -> anyhow::Result<()> {
    site.lose_power(node, Duration::from_secs(1))?;
    overwrite_header(site, node, &replica_log(site, node)?)?;
    site.damaged = Some(node);
    Ok(())
}

fn overwrite_header(site: &Site, node: usize, log: &Path) -> anyhow::Result<()> {
    let segment = newest_segment(log)?.context("the replica has no log")?;
    fs::File::options().write(true).open(segment)?.write_all_at(&[0xee; 8 * SECTOR], 0)?;
    site.machine(node).sync_disk();
    Ok(())
}

/// The victim and the first member acknowledge writes. The second, which missed them, then comes back with the victim alone.
fn truncate_files(site: &mut Site, victim: usize) -> anyhow::Result<()> {
    site.lose_power(1, FOR_GOOD)?;
    let mut acknowledged = Vec::new();
    for _ in 0..40 {
        let increment = |name| until(site, "a write is accepted", |site| checks::add(site, name, 0, 1));
        acknowledged = KEYSPACES.into_iter().map(increment).collect::<anyhow::Result<_>>()?;
    }
    site.lose_power(0, Duration::from_secs(12))?;
    site.lose_power(victim, Duration::ZERO)?;
    for directory in [site.cluster.nodes[victim].data_dir.join("journal"), replica_log(site, victim)?] {
        let Some(segment) = newest_segment(&directory)? else { continue };
        let used = fs::read(&segment)?.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let kept = (used * 3 / 4).next_multiple_of(SECTOR).max(8 * SECTOR);
        fs::File::options().write(true).open(segment)?.set_len(kept as u64)?;
    }
    site.machine(victim).sync_disk();
    site.damaged = Some(victim);
    site.release(1);
    pass(site, 12_000, 12_000)?;
    for (name, before) in KEYSPACES.into_iter().zip(acknowledged) {
        let now = until(site, "the keyspace serves", |site| checks::add(site, name, 0, 0))?;
        ensure!(now >= before, "{name} had acknowledged {before} increments, and has {now}");
    }
    Ok(())
}

/// The directory of the log of a member's replica of one of the [`KEYSPACES`].
fn replica_log(site: &Site, node: usize) -> anyhow::Result<PathBuf> {
    let is_own = |replica: &PathBuf| {
        let label = fs::read_to_string(replica.join("keyspace")).unwrap_or_default();
        label.lines().next().is_some_and(|name| KEYSPACES.contains(&name))
    };
    let replicas = fs::read_dir(site.cluster.nodes[node].data_dir.join("groups"))?.flatten();
    let replica = replicas.map(|entry| entry.path()).filter(is_own).min();
    Ok(replica.context("the member has no replica")?.join("member/log"))
}

fn newest_segment(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    if !directory.exists() {
        return Ok(None);
    }
    let files = fs::read_dir(directory)?.flatten();
    Ok(files
        .filter(|file| file.file_name().as_encoded_bytes().starts_with(b"log-"))
        .map(|file| file.path())
        .max())
}
