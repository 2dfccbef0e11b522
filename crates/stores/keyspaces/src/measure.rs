//! Measures this member's replicas every second, exchanges the results with the others, and turns them into the planner's signals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;

use catalog::{Catalog, GroupId, ShardLoad, Signals};
use node::{Feature, Notice};
use types::{NodeId, Wire};

use crate::census::{Census, INTERVAL, ReplicaLoad, Vitals};
use crate::cluster::Keyspaces;

/// The channel of group 0's notices that carries the reports.
const CHANNEL: u8 = 2;

impl Keyspaces {
    /// The size and the request rate of each group, as its replicas have last reported them. Empty before `Feature::SelfHealing`.
    pub fn shard_loads(&self) -> BTreeMap<GroupId, ShardLoad> {
        self.census().loads(Instant::now())
    }

    /// What the planner is told, given the `live` members. The rings count as filled until somebody has asked.
    pub(crate) fn signals(&self, catalog: &Catalog, live: &BTreeSet<NodeId>) -> Signals {
        let (followers, now) = (self.lower_priorities(), Instant::now());
        let census = self.census();
        let room = |member: &NodeId| Some((*member, census.report(*member, now)?.disk_room?));
        Signals {
            now: node::cluster_time::now(),
            overdue: self
                .0
                .settings
                .replace_dead_after
                .map(|limit| census.silent_for(limit))
                .unwrap_or_default(),
            are_rings_filled: true,
            shards: census.loads(now),
            disk_room: live.iter().filter_map(room).collect(),
            followers,
            lacks_sizes: live
                .iter()
                .any(|it| catalog.is_registered(*it) && census.report(*it, now).is_none()),
            are_rates_settled: census.are_rates_settled(now),
        }
    }

    pub(crate) fn census(&self) -> MutexGuard<'_, Census> {
        self.0.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It may wait for the state machines' locks.
    fn replica_loads(&self) -> Vec<ReplicaLoad> {
        let groups = self.groups();
        let loads = groups.iter().map(|group| ReplicaLoad {
            group: group.id,
            bytes: group.usage().size_bytes,
            requests: group.node.metrics().traffic.rate(),
        });
        loads.collect()
    }

    fn report(&self, catalog: &Catalog, replicas: Vec<ReplicaLoad>) {
        let (default, now) = (&self.0.default, Instant::now());
        let members: Vec<_> = default.members().iter().map(|member| member.id).collect();
        let hears = self.heard(&members);
        let mut census = self.census();
        census.update(&members, catalog.dead(), &hears, now);
        let broken_links = census.broken_links(default.id(), now) as u32;
        let vitals = Vitals { hears, broken_links, disk_room: budget::disk::room(), replicas };
        let bytes = vitals.to_bytes();
        census.record(default.id(), vitals, now);
        drop(census);
        for member in members.into_iter().filter(|member| *member != default.id()) {
            default.send_notice(member, CHANNEL, &bytes);
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    tokio::join!(measure(&keyspaces), receive(&keyspaces));
}

async fn measure(keyspaces: &Keyspaces) {
    let mut layouts = Vec::new();
    loop {
        let now = Instant::now();
        keyspaces.groups().iter().for_each(|group| group.node.metrics().traffic.tick(now));
        keyspaces
            .supervised_replicas()
            .iter()
            .filter_map(|replica| replica.handle.traffic())
            .for_each(|it| it.tick(now));
        let catalog = keyspaces.catalog();
        if keyspaces.has(Feature::SelfHealing) && catalog.is_registered(keyspaces.default_store().id()) {
            // A reshard moves requests from one group to another.
            let current: Vec<_> =
                catalog.keyspaces().iter().map(|it| it.layout.clone()).filter(|it| !it.is_empty()).collect();
            if std::mem::replace(&mut layouts, current) != layouts {
                keyspaces.census().disturb(now);
            }
            let measured = keyspaces.clone();
            if let Ok(replicas) = tokio::task::spawn_blocking(move || measured.replica_loads()).await {
                keyspaces.report(&catalog, replicas);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn receive(keyspaces: &Keyspaces) {
    let mut notices = keyspaces.default_store().notices(CHANNEL);
    while let Some(Notice { from, body }) = notices.recv().await {
        if let Ok(vitals) = Vitals::from_bytes(body) {
            keyspaces.census().record(from, vitals, Instant::now());
        }
    }
}
