//! What every member of a source knows of its mirrors: how far each has come, so that the logs keep what it lacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyspaces::GroupId;
use rpc::{Codec, Method};
use tokio::time::Instant;
use types::Slot;

use crate::api::Follower;
use crate::protocol::Cursor;
use crate::{Mirror, lock};

const NOTICE: Method<Notice, bool> = Method::new("mirror.notice", Codec::WIRE, Codec::WIRE);

/// How many bytes of entries each log keeps for a mirror past its compaction. One that is further behind copies the shard again.
const BACKLOG_BYTES: u64 = 256 << 20;
/// A mirror that has been silent for this long holds nothing back from the others.
const HOLD_TIME: Duration = Duration::from_secs(600);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);
const FOLLOWERS_MAX: usize = 16;

#[derive(Clone)]
pub(crate) struct Notice {
    pub(crate) mirror: u64,
    pub(crate) cursors: Vec<Cursor>,
    /// As [`Follower::lag_ms`].
    pub(crate) lag_ms: Option<u64>,
}

types::wire_fields! { Notice { mirror, cursors, lag_ms } }

#[derive(Default)]
pub(crate) struct Followers(Mutex<BTreeMap<u64, Heard>>);

struct Heard {
    at: Instant,
    slots: BTreeMap<GroupId, Slot>,
    lag_ms: Option<u64>,
    /// [`Mirror::logged_bytes`] then.
    logged_bytes: u64,
}

impl Mirror {
    pub(crate) fn serve_followers(self: &Arc<Self>) {
        let mirror = self.clone();
        self.cluster.serve(&NOTICE, move |_, notice| {
            mirror.hear(notice);
            async { Some(true) }
        });
    }

    /// Tells every member. It waits for none.
    pub(crate) fn announce(&self, notice: &Notice) {
        for member in self.cluster.host().members() {
            let (cluster, notice, timeout) = (self.cluster.clone(), notice.clone(), self.timeout());
            self.cluster
                .host()
                .spawn(async move { _ = cluster.call(member.id, &NOTICE, &notice, timeout).await });
        }
    }

    fn hear(&self, Notice { mirror, cursors, lag_ms }: Notice) {
        let slots = cursors.iter().map(|cursor| (cursor.group, cursor.slot)).collect();
        let mut followers = lock(&self.followers.0);
        followers
            .insert(mirror, Heard { at: Instant::now(), slots, lag_ms, logged_bytes: self.logged_bytes() });
        if followers.len() > FOLLOWERS_MAX {
            let oldest = followers.values().map(|heard| heard.at).min();
            followers.retain(|_, heard| Some(heard.at) != oldest);
        }
        for group in self.keyspaces().groups() {
            let recent = followers.values().filter(|heard| heard.at.elapsed() < HOLD_TIME);
            if let Some(slot) = recent.filter_map(|heard| heard.slots.get(&group.id)).min() {
                group.node.keep_for_mirror(*slot, BACKLOG_BYTES);
            }
        }
    }

    /// A cluster that follows another has none.
    pub(crate) fn forget_followers(&self) {
        lock(&self.followers.0).clear();
    }

    pub(crate) fn followers(&self) -> Vec<Follower> {
        let (followers, logged_bytes) = (lock(&self.followers.0), self.logged_bytes());
        let describe = |(id, heard): (&u64, &Heard)| Follower {
            id: format!("{id:x}"),
            lag_ms: heard.lag_ms.map(|lag_ms| lag_ms.saturating_add(heard.at.elapsed().as_millis() as u64)),
            lag_bytes: logged_bytes.saturating_sub(heard.logged_bytes),
        };
        followers.iter().filter(|(_, heard)| heard.at.elapsed() < FORGOTTEN_AFTER).map(describe).collect()
    }

    fn logged_bytes(&self) -> u64 {
        self.keyspaces().groups().iter().map(|group| group.node.metrics().log_bytes.get()).sum()
    }
}
