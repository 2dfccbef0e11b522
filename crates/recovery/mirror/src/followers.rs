//! What a source knows of its mirrors.
//!
//! Group 0 stores which mirrors there are, and which of them are behind. Each member also keeps in memory how far each has come, so that
//! its logs keep what a mirror lacks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyspaces::GroupId;
use recovery_core::mirror::{Contact, Followers, Phase, Role};
use rpc::{Codec, Method};
use sim_hooks::knob;
use timeline::time::now_ms;
use tokio::time::{Instant, sleep};
use types::Slot;
use types::sync::lock;

use crate::api::Follower;
use crate::error::{Error, Refusal};
use crate::protocol::Cursor;
use crate::{Mirror, Result};

const NOTICE: Method<Notice, bool> = Method::new("mirror.notice", Codec::WIRE, Codec::WIRE);
/// The name of the cluster record.
const RECORD: &str = "mirrors";

knob! {
    /// How many bytes of entries each log keeps for a mirror past its compaction. One that is further behind copies the shard again.
    const BACKLOG_BYTES: u64 = 256 << 20, simulated: 256 << 10..=2 << 20;
}
/// A mirror that has been silent for this long holds nothing back from the others.
const HOLD_TIME: Duration = Duration::from_secs(600);
/// A mirror that has called within this time counts as running.
const ALIVE_TIME: Duration = Duration::from_secs(3);
const TRACK_INTERVAL: Duration = Duration::from_secs(1);

/// Tells a member that a mirror has called.
#[derive(Clone)]
pub(crate) struct Notice {
    pub(crate) mirror: u64,
    pub(crate) cursors: Vec<Cursor>,
    /// As [`Follower::lag_ms`].
    pub(crate) lag_ms: Option<u64>,
}

types::wire_fields! { Notice { mirror, cursors, lag_ms } }

/// The last call of each mirror since this member started.
pub(crate) struct Contacts {
    started: Instant,
    calls: Mutex<BTreeMap<u64, LastCall>>,
}

struct LastCall {
    at: Instant,
    /// The mirror has stored the entries up to these slots.
    slots: BTreeMap<GroupId, Slot>,
    /// The cursors of its last fetch from this member.
    fetch_slots: BTreeMap<GroupId, Slot>,
    lag_ms: Option<u64>,
    /// [`Mirror::logged_bytes`] then.
    logged_bytes: u64,
}

impl Contacts {
    pub(crate) fn new() -> Contacts {
        Contacts { started: Instant::now(), calls: Mutex::default() }
    }

    /// For a cluster that has stopped being a source.
    pub(crate) fn clear(&self) {
        lock(&self.calls).clear();
    }

    /// The mirrors that have called at all.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.ids_within(Duration::MAX)
    }

    /// Returns the cursors up to which the mirror has stored its entries. A fetch that continues a cut is sent while the last answer
    /// is being stored, so the logs must keep that answer's entries for one more call.
    pub(crate) fn record_fetch(&self, id: u64, cursors: &[Cursor], continues_cut: bool) -> Vec<Cursor> {
        let mut stored = cursors.to_vec();
        let mut calls = lock(&self.calls);
        let Some(call) = calls.get_mut(&id) else { return stored };
        let previous = std::mem::replace(&mut call.fetch_slots, slots_of(cursors));
        if continues_cut {
            for cursor in &mut stored {
                if let Some(slot) = previous.get(&cursor.group).max(call.slots.get(&cursor.group)) {
                    cursor.slot = cursor.slot.min(*slot);
                }
            }
        }
        stored
    }

    fn ids_within(&self, age: Duration) -> Vec<u64> {
        lock(&self.calls).iter().filter(|(_, call)| call.at.elapsed() < age).map(|(id, _)| *id).collect()
    }

    fn of(&self, id: u64) -> Contact {
        let elapsed_ms = |since: Instant| since.elapsed().as_millis() as u64;
        match lock(&self.calls).get(&id) {
            None => Contact::Silent { uptime_ms: elapsed_ms(self.started) },
            Some(LastCall { lag_ms: None, .. }) => Contact::Copying,
            Some(LastCall { lag_ms: Some(lag_ms), at, .. }) => {
                Contact::Following { lag_ms: lag_ms.saturating_add(elapsed_ms(*at)) }
            }
        }
    }
}

impl Mirror {
    pub(crate) fn serve_notices(self: &Arc<Self>) {
        let mirror = self.clone();
        self.cluster.serve(&NOTICE, move |_, notice| {
            mirror.on_notice(notice);
            async { Ok(true) }
        });
    }

    /// Tells every member, and waits for none. One that misses it hears of the mirror's next call.
    pub(crate) fn announce(&self, notice: &Notice) {
        let timeout = self.timeout();
        for member in self.cluster.host().members() {
            let cluster = self.cluster.clone();
            let notice = notice.clone();
            self.cluster
                .host()
                .spawn(async move { _ = cluster.call(member.id, &NOTICE, &notice, timeout).await });
        }
    }

    fn on_notice(&self, Notice { mirror, cursors, lag_ms }: Notice) {
        let slots = slots_of(&cursors);
        let mut calls = lock(&self.contacts.calls);
        let fetch_slots = calls.remove(&mirror).map(|call| call.fetch_slots).unwrap_or_default();
        calls.insert(
            mirror,
            LastCall { at: Instant::now(), slots, fetch_slots, lag_ms, logged_bytes: self.logged_bytes() },
        );
        if calls.len() > Followers::COUNT_MAX {
            let oldest = calls.values().map(|call| call.at).min();
            calls.retain(|_, call| Some(call.at) != oldest);
        }
        for group in self.keyspaces().groups() {
            let recent = calls.values().filter(|call| call.at.elapsed() < HOLD_TIME);
            if let Some(slot) = recent.filter_map(|call| call.slots.get(&group.id)).min() {
                group.node.keep_for_mirror(*slot, BACKLOG_BYTES.get());
            }
        }
    }

    /// The stored mirrors, as this member has applied them.
    pub(crate) fn followers(&self, role: &Role) -> Result<Followers> {
        Ok(decode(&self.keyspaces().record(RECORD)?.bytes)?.under(role))
    }

    /// Stores a mirror that calls, before it gets any data. So every mirror that can be promoted is known after a restart.
    pub(crate) async fn remember(&self, id: u64, urls: &[String]) -> Result<()> {
        self.change_followers(|known| known.with_caller(id, urls)).await.map(drop)
    }

    /// Forgets a mirror that is gone for good. `name` is its id as the status shows it.
    pub(crate) async fn forget(&self, name: &str) -> Result<()> {
        let unknown = || Refusal::UnknownFollower(name.to_owned());
        let id = u64::from_str_radix(name, 16).map_err(|_| unknown())?;
        // Its next call would store it again.
        if self.contacts.ids_within(ALIVE_TIME).contains(&id) {
            return Err(Refusal::FollowerAlive(name.to_owned()).into());
        }
        self.current_role().await?;
        if self.change_followers(|known| known.without(id)).await? { Ok(()) } else { Err(unknown().into()) }
    }

    /// Stores which mirrors fall behind or catch up. It runs on the leader, and writes nothing while nothing changes.
    pub(crate) async fn track_followers(&self, role: &Role) {
        if role.phase != Phase::Primary {
            return;
        }
        loop {
            sleep(TRACK_INTERVAL).await;
            let mark = |known: &Followers| known.with_contacts(now_ms(), |id| self.contacts.of(id));
            if let Err(error) = self.change_followers(mark).await {
                tracing::warn!("cannot store which mirrors are behind: {}", error.describe());
            }
        }
    }

    /// Stores what `change` makes of the list, unless that is `None`. Returns whether it has stored something.
    async fn change_followers(&self, change: impl Fn(&Followers) -> Option<Followers>) -> Result<bool> {
        loop {
            let role = self.role();
            if role.phase != Phase::Primary {
                return Ok(false);
            }
            let record = self.keyspaces().record(RECORD)?;
            let Some(next) = change(&decode(&record.bytes)?.under(&role)) else { return Ok(false) };
            let bytes = serde_json::to_vec(&next).expect("the list has no map and no float");
            // If another change has come first, this member has applied it by now.
            if self.keyspaces().set_record(RECORD, record.generation, bytes.into()).await? {
                return Ok(true);
            }
        }
    }

    /// The stored mirrors, and those that have called and are not stored.
    pub(crate) fn describe_followers(&self, role: &Role) -> Vec<Follower> {
        // While a checkpoint replaces group 0, only the calls are known.
        let mut mirrors = self.followers(role).map(|known| known.mirrors().to_vec()).unwrap_or_default();
        for id in self.contacts.ids_within(ALIVE_TIME) {
            if mirrors.iter().all(|mirror| mirror.id != id) {
                mirrors.push(recovery_core::mirror::Follower { id, ..Default::default() });
            }
        }
        let logged_bytes = self.logged_bytes();
        let logged_then = |id| lock(&self.contacts.calls).get(&id).map_or(0, |call| call.logged_bytes);
        let describe = |mirror: recovery_core::mirror::Follower| Follower {
            id: format!("{:x}", mirror.id),
            lag_ms: mirror.lag_ms(self.contacts.of(mirror.id), now_ms()),
            lag_bytes: logged_bytes.saturating_sub(logged_then(mirror.id)),
        };
        mirrors.into_iter().map(describe).collect()
    }

    /// What this member's replicas have logged since they started.
    fn logged_bytes(&self) -> u64 {
        self.keyspaces().groups().iter().map(|group| group.node.metrics().log_bytes.get()).sum()
    }
}

fn slots_of(cursors: &[Cursor]) -> BTreeMap<GroupId, Slot> {
    cursors.iter().map(|cursor| (cursor.group, cursor.slot)).collect()
}

fn decode(record: &[u8]) -> Result<Followers> {
    match record {
        [] => Ok(Followers::default()),
        _ => serde_json::from_slice(record).map_err(Error::UndecodableFollowers),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_keep_the_answer_that_a_mirror_may_still_be_storing() {
        let at = |slot| [Cursor { group: GroupId(0), slot: Slot(slot), fingerprint: None }];
        let contacts = Contacts::new();
        let call = LastCall {
            at: Instant::now(),
            slots: slots_of(&at(10)),
            fetch_slots: BTreeMap::new(),
            lag_ms: None,
            logged_bytes: 0,
        };
        lock(&contacts.calls).insert(1, call);
        for (asked, continues_cut, stored) in
            [(20, true, 10), (30, true, 20), (25, false, 25), (35, true, 25), (40, false, 40)]
        {
            assert_eq!(contacts.record_fetch(1, &at(asked), continues_cut)[0].slot, Slot(stored), "{asked}");
        }
    }
}
