//! Harm of many kinds, one after the other, until the alerts about it fire.

use std::fs;
use std::ops::Bound::Unbounded;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::LIBFAKETIME;
use cluster::tracer::Tracer;
use cluster::wait::eventually_within;
use rustix::process::Signal;
use storage::{Engine, Scan, Space, View, WriteBatch};

use super::prometheus::ops;
use super::rules::{self, FACTOR};
use super::service_causes::{
    dead_subscriber, failing_gateway, failing_service, stranger, stuck_branch, unreadable_gossip,
};
use super::stage::{LIMIT, Stage, is_among};
use super::traffic::Traffic;
use crate::bad_input::disks::{flip_a_bit_in_use, newest_segment};
use crate::bad_input::state::truncate_a_table;

/// How long an alert may take where much has to be written first: the entries from one comparison of states to the next, or a quota's worth.
const WRITING_LIMIT: Duration = Duration::from_secs(600);

/// Alerts that only `promtool` tests, by the beginning of their names.
const NOT_CAUSED: [&str; 13] = [
    "AlthingDns",
    "AlthingEventual",
    "AlthingKeyspaceDamaged",
    "AlthingKeyspaceNearlyFull",
    "AlthingKeyspaceStatesDiffer",
    "AlthingLock",
    "AlthingOperation",
    "AlthingRecoveryScan",
    "AlthingRedis",
    "AlthingSaga",
    "AlthingTrace",
    "AlthingXds",
    "AlthingZooKeeper",
];

type Cause = fn(&mut Stage) -> anyhow::Result<()>;

/// In the order in which they run.
const CAUSES: [(&str, Cause); 21] = [
    ("certificates", certificates),
    ("wrong_clock", wrong_clock),
    ("few_files", few_files),
    ("restless_leaders", restless_leaders),
    ("slow_peers", slow_peers),
    ("slow_disk", slow_disk),
    ("cut_off", cut_off),
    ("dead_member", dead_member),
    ("damaged_log", damaged_log),
    ("damaged_state", damaged_state),
    ("dead_cluster", dead_cluster),
    ("odd_state", odd_state), // while nobody is behind: a checkpoint would mend it
    ("stuck_member", stuck_member),
    ("long_transactions", long_transactions),
    ("stranger", stranger),
    ("stuck_branch", stuck_branch),
    ("dead_subscriber", dead_subscriber),
    ("unreadable_gossip", unreadable_gossip),
    ("failing_service", failing_service),
    ("failing_gateway", failing_gateway),
    ("full_quota", full_quota),
];

/// Causes everything, or `only` what has these names, and prints what fired after how long.
///
/// # Errors
/// An alert does not fire, or fires before its cause.
pub fn run(mut stage: Stage, only: &[String]) -> anyhow::Result<()> {
    println!("\nA minute of the rules is {} second(s) here.\n", 60 / FACTOR);
    println!("| alert | severity | how it was caused | fired after |\n|---|---|---|---|");
    let names = CAUSES.map(|(name, _)| name);
    ensure!(only.iter().all(|name| names.contains(&name.as_str())), "the causes are {}", names.join(", "));
    for (_, cause) in CAUSES.iter().filter(|(name, _)| only.is_empty() || only.iter().any(|it| it == name)) {
        cause(&mut stage)?;
    }
    if !only.is_empty() {
        return Ok(());
    }
    let rules = fs::read_to_string(ops("prometheus/alerts.yaml"))?;
    let mut all = rules::alerts(&rules);
    all.retain(|(name, _)| !NOT_CAUSED.iter().any(|prefix| name.starts_with(prefix)));
    let silent: Vec<_> = all.iter().filter(|alert| !is_among(alert, &stage.fired)).collect();
    ensure!(silent.is_empty(), "nothing here causes {silent:?}");
    println!("\n{} alerts have fired", all.len());
    Ok(())
}

fn certificates(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingCertificateExpires", "warning"), ("AlthingCertificateExpires", "critical")];
    stage.until_fired("certificates that are good for a day", &alerts, |_| Ok(()))
}

fn wrong_clock(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingClockOff", "warning"), ("AlthingCondition", "warning")];
    stage.calm(&alerts)?;
    ensure!(fs::exists(LIBFAKETIME)?, "{LIBFAKETIME} is missing: apt-get install libfaketime");
    let victim = stage.follower()?;
    stage.cluster.stop(victim, Signal::KILL)?;
    let ahead = [("LD_PRELOAD", LIBFAKETIME), ("FAKETIME", "+10"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    stage.cluster.spawn_with(victim, &ahead)?;
    stage.until_fired("a member's clock is 10 s ahead (libfaketime)", &alerts, |_| Ok(()))?;
    stage.cluster.stop(victim, Signal::KILL)?;
    stage.restart(victim)
}

#[cfg(not(target_os = "linux"))]
fn few_files(_: &mut Stage) -> anyhow::Result<()> {
    anyhow::bail!("changing the limits of another process needs Linux")
}

#[cfg(target_os = "linux")]
fn few_files(stage: &mut Stage) -> anyhow::Result<()> {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let alerts = [("AlthingFewFileDescriptors", "warning")];
    stage.calm(&alerts)?;
    let pid = stage.pid(0)?;
    let used = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
    let limit = |limit| prlimit(Pid::from_raw(pid.cast_signed()), Resource::Nofile, limit);
    // It has inherited ours.
    let before = limit(Rlimit { current: Some(used + used / 10), ..getrlimit(Resource::Nofile) })?;
    stage.until_fired("a member may have a tenth more file descriptors than it has", &alerts, |_| Ok(()))?;
    limit(before)?;
    Ok(())
}

fn restless_leaders(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingManyLeaderChanges", "warning")];
    stage.calm(&alerts)?;
    // Changes of leader in the minute after a member's start do not count.
    stage.until_fired_within(2 * LIMIT, "`althing move-leader`, every second", &alerts, |stage| {
        let next = stage.cluster.nodes[stage.follower()?].name.clone();
        stage.althing(&["move-leader", &next])?;
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    })
}

fn slow_peers(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingPeersSlow", "warning"), ("AlthingRequestsSlow", "critical")];
    stage.calm(&alerts)?;
    let leader = stage.leader()?;
    // No more clients than the steady ones: who writes as fast as it can has 99 of 100 answers while the followers run.
    let followers: Vec<usize> = (0..stage.access.ports.len()).filter(|member| *member != leader).collect();
    let signal =
        |stage: &Stage, signal| followers.iter().try_for_each(|member| stage.cluster.signal(*member, signal));
    stage.until_fired("both followers stand still (SIGSTOP) for 0.7 of each second", &alerts, |stage| {
        signal(stage, Signal::STOP)?;
        std::thread::sleep(Duration::from_millis(700));
        signal(stage, Signal::CONT)?;
        std::thread::sleep(Duration::from_millis(100));
        Ok(())
    })
}

fn slow_disk(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingDiskSlow", "warning"), ("AlthingDiskSlow", "critical")];
    stage.calm(&alerts)?;
    let _slowly = Tracer::attach(stage.pid(stage.follower()?)?, "fdatasync:delay_exit=1500000")?;
    stage.until_fired("every `fdatasync` of a member takes 1.5 s longer (strace)", &alerts, |_| Ok(()))
}

fn cut_off(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingPeersCutOff", "warning")];
    stage.calm(&alerts)?;
    let leader = stage.leader()?;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let _deaf = Tracer::attach(stage.pid(one)?, "connect:error=EHOSTUNREACH")?;
    stage.cluster.stop(other, Signal::KILL)?;
    stage.restart(other)?;
    stage.until_fired("a member can reach nobody anew (strace), and another restarts", &alerts, |_| Ok(()))
}

fn dead_member(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingMemberDown", "warning"), ("AlthingAnomaly", "warning")];
    stage.calm(&alerts[..1])?; // earlier harm may have left an anomaly
    let victim = stage.follower()?;
    stage.cluster.stop(victim, Signal::KILL)?;
    stage.until_fired("`kill -9` of a member", &alerts, |_| Ok(()))?;
    stage.restart(victim)
}

fn damaged_log(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingLogDamaged", "warning")];
    stage.calm(&alerts)?;
    let victim = stage.follower()?;
    stage.cluster.stop(victim, Signal::KILL)?;
    flip_a_bit_in_use(&newest_segment(&stage.cluster.nodes[victim].data_dir)?)?;
    stage.restart(victim)?;
    stage.until_fired("a flipped bit in the log of a member that was down", &alerts, |_| Ok(()))
}

fn damaged_state(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingStateDamaged", "warning")];
    stage.calm(&alerts)?;
    let victim = stage.follower()?;
    stage.cluster.stop(victim, Signal::TERM)?;
    truncate_a_table(&stage.cluster.nodes[victim].data_dir)?;
    stage.restart(victim)?;
    stage.until_fired("a truncated state table of a member that was down", &alerts, |_| Ok(()))
}

fn dead_cluster(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [
        ("AlthingNoLeader", "critical"),
        ("AlthingQuorumLost", "critical"),
        ("AlthingProposalsFail", "warning"),
    ];
    let forgotten = [("AlthingMemberRecovering", "warning")];
    stage.calm(&alerts)?;
    stage.calm(&forgotten)?;
    let first = stage.follower()?;
    let members = 0..stage.access.ports.len();
    for member in members.clone() {
        stage.cluster.stop(member, Signal::KILL)?;
    }
    let disk = stage.cluster.nodes[first].data_dir.clone();
    let aside = disk.with_extension("aside");
    fs::rename(&disk, &aside)?;
    stage.cluster.spawn(first)?;
    let writes = eventually_within(LIMIT, || Traffic::of_writes(&stage.runtime, &stage.access, first, 50))
        .context("the first one does not start")?;
    let how = "`kill -9` of all, and one returns, with an empty directory; 50 clients write";
    stage.until_fired(how, &alerts, |_| Ok(()))?;
    drop(writes);
    members.filter(|member| *member != first).try_for_each(|member| stage.cluster.spawn(member))?;
    stage.until_fired("then the others return, who know another disk of it", &forgotten, |_| Ok(()))?;
    stage.cluster.stop(first, Signal::KILL)?;
    fs::remove_dir_all(&disk)?;
    fs::rename(&aside, &disk)?;
    stage.restart(first)
}

fn stuck_member(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingMemberBehind", "warning"), ("AlthingCondition", "critical")];
    stage.calm(&alerts)?;
    let _stuck = Tracer::attach(stage.pid(stage.follower()?)?, "fdatasync:delay_exit=600s")?;
    let _writes = Traffic::of_writes(&stage.runtime, &stage.access, stage.leader()?, 3)?;
    let how = "a member's `fdatasync` does not return (strace); clients write";
    stage.until_fired_within(WRITING_LIMIT, how, &alerts, |_| Ok(()))
}

fn odd_state(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingStatesDiffer", "critical")];
    stage.calm(&alerts)?;
    let victim = stage.follower()?;
    let data_dir = stage.cluster.nodes[victim].data_dir.clone();
    stage.cluster.stop(victim, Signal::TERM)?;
    set_stray_key(&data_dir, true)?;
    stage.restart(victim)?;
    let writes = Traffic::of_writes(&stage.runtime, &stage.access, stage.leader()?, 3)?;
    let how =
        "a key is slipped into the state of a member that is down; clients write until states are compared";
    stage.until_fired_within(WRITING_LIMIT, how, &alerts, |_| Ok(()))?;
    drop(writes);
    stage.cluster.wait_until_ended(victim)?;
    set_stray_key(&data_dir, false)?;
    stage.restart(victim)
}

/// Adds a key that no command has written to the state of a stopped member, as a bug could; or takes it away again.
fn set_stray_key(data_dir: &Path, is_there: bool) -> anyhow::Result<()> {
    const LATEST: Space = Space(1); // docs/internals/state-format.md
    let engine = node::StateEngine::open(&data_dir.join("member/state"))?;
    let all = Scan { space: LATEST, low: Unbounded, high: Unbounded, descending: false };
    // A pair that begins with 0 has its value in another row, which the copy would lack.
    let is_whole = |pair: &[u8]| pair.first() != Some(&0);
    let found = engine.view().scan(all).find(|row| row.as_ref().ok().is_none_or(|(_, pair)| is_whole(pair)));
    let (_, pair) = found.context("the member has no pair to copy")??;
    let mut batch = WriteBatch::default();
    batch.changes.push((LATEST, "stray".into(), is_there.then_some(pair)));
    engine.write(batch)?;
    Ok(engine.persist()?)
}

fn long_transactions(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingStateSlow", "warning")];
    stage.calm(&alerts)?;
    let _long = Traffic::of_long_deletes(&stage.runtime, &stage.access, stage.leader()?, LONG_RANGES)?;
    stage.until_fired(&format!("transactions that delete up to {LONG_RANGES} empty ranges"), &alerts, |_| {
        Ok(())
    })
}

/// Takes the state longer than the alert allows, and no room.
const LONG_RANGES: usize = 50_000;

/// Fill the quota in a few transactions.
const GIANT_KEYS: usize = 100_000;

fn full_quota(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [
        ("AlthingQuotaSoonFull", "warning"),
        ("AlthingQuotaNearlyFull", "critical"),
        ("AlthingRequestsFail", "critical"),
        ("AlthingRequestsFail", "warning"),
    ];
    stage.calm(&alerts[1..])?;
    let _giants = Traffic::of_giants(&stage.runtime, &stage.access, stage.leader()?, GIANT_KEYS)?;
    let how = "writes until the quota is full, and then more";
    stage.until_fired_within(WRITING_LIMIT, how, &alerts, |_| Ok(()))
}
