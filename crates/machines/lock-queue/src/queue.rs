//! The queue of one lock, and the rule that says who holds it.
//!
//! Nothing records a grant: an entry holds the lock once the entries ahead of it allow that.
//!
//! Invariants:
//!   Exclusion     holders are one exclusive entry, or only readers, or at most `permits` semaphore entries
//!   QueueOrder    no entry holds the lock while an entry ahead of it waits
//!   GrantIsFinal  a holder stays one until its key is deleted, because entries ahead of it can only leave
//!
//! A queue can follow the changes of its keys. Neither a change nor a question about one entry reads the other entries.

use std::collections::{BTreeMap, VecDeque, vec_deque};

use bytes::Bytes;
use etcd_machine::{KeyValue, LeaseId, Revision};

use crate::entry::{self, Entry};
use crate::view::{Kind, Lease, Lock, Member, State};

/// The entries of a lock, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    name: String,
    /// Ordered by fence and key.
    entries: VecDeque<Entry>,
    /// How many entries at the front hold the lock.
    holders: usize,
    /// Keys that keep a place, by fence and key. Such a key counts only when no other entry has its fence.
    hidden: BTreeMap<(Revision, Bytes), Entry>,
    /// Of every key, hidden or not.
    fences: BTreeMap<Bytes, Revision>,
    /// The permits of semaphores, by fence and key.
    permits: BTreeMap<(Revision, Bytes), u32>,
}

/// Changes.
impl Queue {
    /// Reads the keys that start with `NAME/`.
    pub fn new(name: &str, pairs: impl IntoIterator<Item = KeyValue>) -> Queue {
        Queue::of(name, pairs.into_iter().map(|pair| Entry::parse(name, pair)).collect())
    }

    /// A queue of entries that are given in any order.
    pub fn of(name: &str, mut entries: Vec<Entry>) -> Queue {
        entries.sort_by_key(|entry| entry.fence);
        let mut queue = Queue { name: name.to_owned(), ..Queue::default() };
        entries.into_iter().for_each(|entry| queue.put(entry));
        queue
    }

    /// Adds a key, or replaces its value.
    pub fn put(&mut self, entry: Entry) {
        let role = |it: &Entry| (it.fence, it.claim.kind, it.claim.permits, it.claim.is_delay);
        if let Some(index) =
            self.index_of(&entry.key).filter(|index| role(&self.entries[*index]) == role(&entry))
        {
            self.entries[index] = entry;
            return;
        }
        self.delete(&entry.key);
        self.fences.insert(entry.key.clone(), entry.fence);
        self.permits.extend(entry.claim.permits.map(|permits| ((entry.fence, entry.key.clone()), permits)));
        let first = self.count_ahead(entry.fence);
        match self.entries.get(first).filter(|other| other.fence == entry.fence) {
            Some(_) if entry.claim.is_delay => self.hide(entry),
            Some(other) if other.claim.is_delay => {
                let delay = self.replace(first, entry);
                self.hide(delay);
            }
            _ => {
                let index =
                    self.entries.partition_point(|it| (it.fence, &it.key) < (entry.fence, &entry.key));
                self.entries.insert(index, entry);
                self.holders = self.holders.min(index);
            }
        }
        self.admit_waiters();
    }

    /// Removes a key. Returns its fence, if it was there.
    pub fn delete(&mut self, key: &[u8]) -> Option<Revision> {
        let index = self.index_of(key);
        let (key, fence) = self.fences.remove_entry(key)?;
        let gone = match index {
            Some(index) => self.vacate(index),
            None => self.hidden.remove(&(fence, key)).expect("a key is an entry, or hidden"),
        };
        self.permits.remove(&(fence, gone.key));
        self.admit_waiters();
        Some(fence)
    }

    /// Removes the other entries, as if they had been released.
    pub fn retain(&mut self, mut keep: impl FnMut(&Entry) -> bool) {
        let mut doomed = Vec::new();
        for entry in self.entries.iter().filter(|entry| !keep(entry)) {
            doomed.extend(self.hidden_at(entry.fence).chain([entry]).map(|it| it.key.clone()));
        }
        for key in doomed {
            self.delete(&key);
        }
    }

    /// Takes an entry out. A hidden key inherits its place.
    fn vacate(&mut self, index: usize) -> Entry {
        let fence = self.entries[index].fence;
        let is_alone = self.entries_at(fence).len() == 1;
        let heir = self.hidden_at(fence).next().filter(|_| is_alone).map(|heir| (fence, heir.key.clone()));
        if let Some(heir) = heir.and_then(|heir| self.hidden.remove(&heir)) {
            return self.replace(index, heir);
        }
        self.holders -= usize::from(index < self.holders);
        self.entries.remove(index).expect("the index is an entry's")
    }

    fn replace(&mut self, index: usize, entry: Entry) -> Entry {
        let old = &self.entries[index].claim;
        if (old.kind, old.permits) != (entry.claim.kind, entry.claim.permits) {
            self.holders = self.holders.min(index);
        }
        std::mem::replace(&mut self.entries[index], entry)
    }

    fn hide(&mut self, entry: Entry) {
        self.hidden.insert((entry.fence, entry.key.clone()), entry);
    }

    fn admit_waiters(&mut self) {
        while self
            .waiters()
            .next()
            .is_some_and(|next| self.shares(self.holders, next.claim.kind, next.claim.permits))
        {
            self.holders += 1;
        }
    }
}

/// Views.
impl Queue {
    /// The key of the holder with this fence. A write is safe while that key's `create_revision` is the fence.
    pub fn holder_key(&self, fence: Revision) -> Option<&[u8]> {
        let holder = self.entries_at(fence).next().filter(|entry| !entry.claim.is_delay)?;
        (self.count_ahead(fence) < self.holders).then_some(&holder.key[..])
    }

    /// The lock's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The holders, then the waiters.
    pub fn entries(&self) -> &VecDeque<Entry> {
        &self.entries
    }

    /// The entries that hold the lock.
    pub fn holders(&self) -> vec_deque::Iter<'_, Entry> {
        self.entries.range(..self.holders)
    }

    /// The entries that wait, the next one first.
    pub fn waiters(&self) -> vec_deque::Iter<'_, Entry> {
        self.entries.range(self.holders..)
    }

    /// The entries with this fence. There are several only if one transaction has created them.
    pub fn entries_at(&self, fence: Revision) -> vec_deque::Iter<'_, Entry> {
        self.entries.range(self.count_ahead(fence)..self.count_upto(fence))
    }

    /// The keys that would keep the place of the entry with this fence.
    pub fn hidden_at(&self, fence: Revision) -> impl Iterator<Item = &Entry> {
        self.hidden
            .range((fence, Bytes::new())..)
            .map(|(_, entry)| entry)
            .take_while(move |entry| entry.fence == fence)
    }

    /// The entry just ahead of a fence.
    pub fn predecessor(&self, fence: Revision) -> Option<&Entry> {
        self.entries.get(self.count_ahead(fence).checked_sub(1)?)
    }

    /// The lease's entry, if it holds the lock or waits for it.
    pub fn entry_of(&self, lease: LeaseId) -> Option<&Entry> {
        self.entries.get(self.index_of(&entry::key(&self.name, lease))?).filter(|entry| !entry.claim.is_delay)
    }

    /// Whether this key exists, hidden or not.
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.fences.contains_key(key)
    }

    /// How many keys it has, hidden or not.
    pub fn key_count(&self) -> usize {
        self.fences.len()
    }

    /// The permits of the newest semaphore entry, unless they are `permits`.
    pub fn other_permits(&self, permits: u32) -> Option<u32> {
        self.permits.values().next_back().copied().filter(|other| *other != permits)
    }

    /// 0 for a holder, 1 for the first waiter, and so on.
    pub fn place(&self, entry: &Entry) -> usize {
        self.count_upto(entry.fence).saturating_sub(self.holders)
    }

    /// Whether a new entry would hold the lock at once.
    pub fn admits(&self, kind: Kind, permits: Option<u32>) -> bool {
        self.shares(self.entries.len(), kind, permits)
    }

    /// Whether the entries ahead of `entry` let it hold the lock. It need not be in the queue any more.
    pub fn would_grant(&self, entry: &Entry) -> bool {
        self.shares(self.count_ahead(entry.fence), entry.claim.kind, entry.claim.permits)
    }

    /// The entries ahead of a waiter that it may have to wait for, oldest first.
    pub fn blockers<'q>(&'q self, waiter: &'q Entry) -> impl Iterator<Item = &'q Entry> {
        let both_read = |other: &Entry| waiter.claim.kind == Kind::Read && other.claim.kind == Kind::Read;
        self.entries.range(..self.count_ahead(waiter.fence)).filter(move |other| !both_read(other))
    }

    /// The lock as a listing shows it.
    pub fn describe(&self) -> Lock {
        Lock {
            name: self.name.clone(),
            holders: self.holders().map(|entry| self.describe_entry(entry)).collect(),
            waiters: self.waiters().map(|entry| self.describe_entry(entry)).collect(),
        }
    }

    /// An entry as its client sees it.
    pub fn describe_entry(&self, entry: &Entry) -> Member {
        let place = self.place(entry);
        let state = match place {
            _ if entry.claim.is_delay => State::Expired,
            0 => State::Held,
            _ => State::Waiting,
        };
        Member {
            state,
            kind: entry.claim.kind,
            permits: entry.claim.permits,
            fence: entry.fence,
            place,
            key: String::from_utf8_lossy(&entry.key).into_owned(),
            lease: Lease(entry.lease),
            count: entry.claim.holds.len(),
            min_hold_seconds: entry.claim.min_hold.map(|it| it.seconds),
            label: entry.claim.label.clone(),
            user: entry.claim.user.clone(),
            since_ms: entry.claim.since_ms,
        }
    }

    /// Whether the first `ahead` entries all hold the lock, and one more may join them.
    fn shares(&self, ahead: usize, kind: Kind, permits: Option<u32>) -> bool {
        let Some(first) = self.entries.front().filter(|_| ahead > 0) else { return true };
        match kind {
            _ if ahead > self.holders || first.claim.kind != kind || first.claim.permits != permits => false,
            Kind::Read => true,
            Kind::Semaphore => ahead < permits.unwrap_or(1) as usize,
            Kind::Consensus | Kind::Token | Kind::Ticket | Kind::Write => false,
        }
    }

    fn index_of(&self, key: &[u8]) -> Option<usize> {
        let wanted = (*self.fences.get(key)?, key);
        self.entries.binary_search_by(|entry| (entry.fence, &entry.key[..]).cmp(&wanted)).ok()
    }

    fn count_ahead(&self, fence: Revision) -> usize {
        self.entries.partition_point(|entry| entry.fence < fence)
    }

    fn count_upto(&self, fence: Revision) -> usize {
        self.entries.partition_point(|entry| entry.fence <= fence)
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;
    use crate::entry::Claim;

    #[test]
    fn readers_share_but_do_not_overtake_a_writer() {
        let queue = queue(
            "l",
            &[(1, 10, Kind::Read), (2, 11, Kind::Read), (3, 12, Kind::Write), (4, 13, Kind::Read)],
        );
        assert_eq!(places(&queue), [0, 0, 1, 2]);
        assert!(!queue.admits(Kind::Read, None));
        assert_eq!(queue.predecessor(13).unwrap().fence, 12);
        assert_eq!(queue.holder_key(11), Some(&b"l/2"[..]));
        assert_eq!(queue.holder_key(12), None, "a waiter's number guards nothing");
    }

    #[test]
    fn a_lock_delay_keeps_the_place_of_an_expired_holder() {
        let claim = Claim::new(Kind::Write, None, None);
        let keys = [pair("l", 9, 10, &claim.delay()), pair("l", 1, 10, &claim), pair("l", 2, 11, &claim)];
        assert_eq!(places(&Queue::new("l", keys.clone())), [0, 1]);

        let expired = Queue::new("l", [keys[0].clone(), keys[2].clone()]);
        assert_eq!(places(&expired), [0, 1]);
        assert_eq!(expired.describe().holders[0].state, State::Expired);
        assert_eq!(expired.holder_key(10), None);
    }

    /// Exclusion and GrantIsFinal.
    #[test]
    fn random_arrivals_and_departures_keep_the_invariants() {
        const KINDS: [Kind; 6] =
            [Kind::Read, Kind::Read, Kind::Semaphore, Kind::Semaphore, Kind::Semaphore, Kind::Write];
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut present = Vec::new();
            let mut before = queue("l", &present);
            for revision in 1..40 {
                if present.is_empty() || rng.below(5) < 3 {
                    present.push((revision, revision, KINDS[rng.below(6) as usize]));
                } else {
                    present.remove(rng.below(present.len() as u64) as usize);
                }
                let after = queue("l", &present);
                let kinds: Vec<Kind> = after.holders().map(|entry| entry.claim.kind).collect();
                let only = |kind| kinds.iter().all(|held| *held == kind);
                assert!(
                    kinds.len() == 1 || only(Kind::Read) || only(Kind::Semaphore) && kinds.len() == 2,
                    "seed {seed}"
                );
                for entry in before.entries.iter().filter(|entry| after.entries.contains(entry)) {
                    let holds = after.place(entry) == 0;
                    assert!(holds || before.place(entry) > 0, "seed {seed}: a grant was taken back");
                    assert_eq!(after.would_grant(entry), holds, "seed {seed}");
                }
                before = after;
            }
        }
    }

    #[test]
    fn a_queue_that_follows_changes_equals_one_that_is_read_anew() {
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            let mut stored = BTreeMap::<LeaseId, KeyValue>::new();
            let mut followed = Queue::new("l", []);
            for step in 0..80 {
                let lease = rng.between(1, 9) as LeaseId;
                if rng.below(3) == 0 {
                    let fence = stored.remove(&lease).map(|pair| pair.create_revision);
                    assert_eq!(followed.delete(&entry::key("l", lease)), fence);
                } else {
                    let kind = *rng.pick(&[Kind::Read, Kind::Read, Kind::Semaphore, Kind::Write]).unwrap();
                    let mut claim = Claim::new(kind, (kind == Kind::Semaphore).then_some(2), None);
                    // Two keys can share a revision, and one of them may keep the other's place.
                    claim.is_delay = lease == 5 && rng.below(4) > 0;
                    let fence = stored.get(&lease).map_or(step / 2, |pair| pair.create_revision);
                    stored.insert(lease, pair("l", lease, fence, &claim));
                    followed.put(Entry::parse("l", stored[&lease].clone()));
                }
                let read = Queue::new("l", stored.values().cloned());
                assert_eq!(
                    (&followed.entries, followed.holders),
                    (&read.entries, read.holders),
                    "seed {seed}"
                );
                assert_eq!(
                    (&followed.hidden, &followed.permits),
                    (&read.hidden, &read.permits),
                    "seed {seed}"
                );
            }
        }
    }

    /// A queue of (lease, fence, kind). Semaphores have two permits.
    fn queue(name: &str, entries: &[(LeaseId, Revision, Kind)]) -> Queue {
        let pairs = entries.iter().map(|&(lease, fence, kind)| {
            pair(name, lease, fence, &Claim::new(kind, (kind == Kind::Semaphore).then_some(2), None))
        });
        Queue::new(name, pairs)
    }

    fn pair(name: &str, lease: LeaseId, fence: Revision, claim: &Claim) -> KeyValue {
        let (key, value) = (entry::key(name, lease), claim.encode());
        KeyValue { key, value, lease, create_revision: fence, ..KeyValue::default() }
    }

    fn places(queue: &Queue) -> Vec<usize> {
        queue.entries.iter().map(|entry| queue.place(entry)).collect()
    }
}
