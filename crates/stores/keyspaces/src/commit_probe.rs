//! Measures every second how long a commit would take if this member led: its wait for a CPU, the round trips to a quorum, and that
//! quorum's syncs.
//!
//! The times of real commits would not do. Only a busy leader has them, so they show neither who would be quicker nor when a member has
//! recovered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rpc::{Codec, Method};
use sim_hooks::planted;
use types::NodeId;

use crate::census::INTERVAL;
use crate::cluster::Keyspaces;
use crate::commit_times::{CommitReport, SlowCommits, nth_shortest};

const PROBE: Method<(), CommitReport> = Method::new("keyspaces.commit-probe", Codec::EMPTY, Codec::WIRE);

/// Not a multiple of 100 ms, or each probe would begin just when the kernel renews a CPU quota.
const PAUSE: Duration = Duration::from_millis(1030);

impl Keyspaces {
    /// This member's commit time, while it is far above the others'.
    pub fn slow_commits(&self) -> Option<SlowCommits> {
        self.census().commit_times.slowness()
    }

    /// The members that should not lead, because their commits are slow or lately were.
    pub(crate) fn slow_members(&self) -> Vec<NodeId> {
        planted!(SlowMemberKeepsLeading => return Vec::new());
        self.census().commit_times.avoided(PAUSE + 2 * self.probe_timeout(), Instant::now())
    }

    fn probe_timeout(&self) -> Duration {
        2 * self.0.config.election_timeout.max(INTERVAL)
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let probed = keyspaces.clone();
    let _probes = keyspaces
        .rpc()
        .serve(&PROBE, move |()| std::future::ready(Ok(probed.census().commit_times.report(Instant::now()))));
    keyspaces.wait_to_take_part().await;
    loop {
        let due = Instant::now() + PAUSE;
        tokio::time::sleep(PAUSE).await;
        probe(&keyspaces, due).await;
    }
}

/// Times count from when the probe was `due`, so they include this member's wait for a CPU.
async fn probe(keyspaces: &Keyspaces, due: Instant) {
    let me = keyspaces.0.default.id();
    let stored_after = |member| due.elapsed() + keyspaces.sync_time(member).unwrap_or_default();
    let mut stored = BTreeMap::from([(me, stored_after(me))]);
    let ask = |member| async move {
        let report = keyspaces.rpc().call(member, &PROBE, &(), keyspaces.probe_timeout()).await.ok();
        (member, report, stored_after(member))
    };
    let calls: Vec<_> = keyspaces
        .0
        .default
        .members()
        .iter()
        .map(|member| member.id)
        .filter(|id| *id != me)
        .map(ask)
        .collect();
    let mut answers = Vec::new();
    for (member, report, time) in join_all(calls).await {
        stored.extend(report.map(|_| (member, time)));
        answers.push((member, report));
    }
    // The quickest group counts: a member is not at fault if the other replicas of one group are far away.
    let sample = keyspaces.groups().iter().filter_map(|group| commit_time(&group.node, &stored)).min();
    keyspaces.census().commit_times.record(sample, &answers, Instant::now());
}

/// When a quorum of the group would have `stored` an entry. `None` if this member cannot lead the group, or no other can.
fn commit_time(group: &node::Handle, stored: &BTreeMap<NodeId, Duration>) -> Option<Duration> {
    let (voters, quorum) = group.voters();
    if quorum < 2 || !voters.contains(&group.id()) {
        return None;
    }
    nth_shortest(voters.iter().filter_map(|voter| stored.get(voter)).copied().collect(), quorum - 1)
}
