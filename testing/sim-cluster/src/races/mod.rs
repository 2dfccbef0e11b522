//! Races that random faults seldom hit, staged in the healthy cluster. Slow disks widen the window, and a signal lands in it.

pub mod gateway;
mod leases;
pub mod locks;
pub mod memcached;
pub mod outbox;
mod planned_stop;
pub mod redis;
pub mod registry;
pub mod replicas;
mod sessions;
pub mod slots;
pub mod transactions;
pub mod zookeeper;

use std::thread::sleep;
use std::time::Duration;

use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use sim_env::DiskFaults;

use crate::mix::Feature;
use crate::scenario::await_replicas;
use crate::site::Site;

/// The races pass the real limits with megabytes of data, and are timed for fast links.
pub const EXCLUDED: &[Feature] = &[Feature::Knobs, Feature::LinkRates, Feature::Narrow, Feature::Bucket];

/// A member has read a request this long after it was sent.
const ARRIVAL: Duration = Duration::from_millis(100);

/// Long enough for a member to notice, and too short for an election.
const SHORT_PAUSE: Duration = Duration::from_millis(850);

/// By then, a member that hears no other has given up waiting for an election.
const CUT_OFF_AFTER: Duration = Duration::from_secs(9);

/// Does `work` while each sync of these members takes `slow`.
fn with_slow_disks<T>(site: &Site, nodes: &[usize], slow: Duration, work: impl FnOnce() -> T) -> T {
    let set = |slow| {
        for node in nodes {
            site.machine(*node).set_disk_faults(DiskFaults { slow, ..DiskFaults::default() });
        }
    };
    set(slow);
    let outcome = work();
    set(site.setup.sync_time);
    outcome
}

/// Freezes a member once it has read what was sent to it. The clients `leave` meanwhile.
fn pause(site: &Site, node: usize, leave: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    sleep(ARRIVAL);
    site.signal(node, Signal::STOP)?;
    leave()?;
    sleep(SHORT_PAUSE);
    site.signal(node, Signal::CONT)
}

/// Does `work` once a member knows that it is cut off from all others.
fn while_cut_off(site: &Site, node: usize, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let others = Vec::from_iter(site.cluster.running().into_iter().filter(|other| *other != node));
    let signal_others = |signal| others.iter().try_for_each(|other| site.signal(*other, signal));
    signal_others(Signal::STOP)?;
    sleep(CUT_OFF_AFTER);
    work()?;
    sleep(10 * ARRIVAL);
    signal_others(Signal::CONT)?;
    await_replicas(&site.admin())
}

fn lead(site: &Site, node: usize, keyspace: &str) -> anyhow::Result<()> {
    let line = format!("move-leader {} --keyspace {keyspace}", site.cluster.name(node));
    eventually(|| site.admin().run(&line)).map(drop)
}

/// A text in which every piece differs from its neighbours.
fn large_value(bytes: usize) -> String {
    (0..bytes / 1024).map(|piece| format!("{piece:08}").repeat(128)).collect()
}

/// Runs `count` clients at once.
fn at_once<T: Send>(count: u32, client: impl Fn(u32) -> anyhow::Result<T> + Sync) -> anyhow::Result<Vec<T>> {
    let client = &client;
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..count).map(|number| scope.spawn(move || client(number))));
        threads.into_iter().map(|thread| thread.join().expect("a panic ends the run")).collect()
    })
}
