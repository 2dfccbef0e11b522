//! The queue of one lock, and the rule that says who holds it.
//!
//! Nothing records a grant: an entry holds the lock once the entries ahead of it allow that.
//!
//! Invariants:
//!   Exclusion     holders are one exclusive entry, or only readers, or at most `permits` semaphore entries
//!   QueueOrder    no entry holds the lock while an entry ahead of it waits
//!   GrantIsFinal  a holder stays one until its key is deleted, because entries ahead of it can only leave

use etcd_machine::{KeyValue, LeaseId, Revision};

use crate::entry::{self, Entry};
use crate::view::{Kind, Lease, Lock, Member, State};

/// The entries of a lock, oldest first.
#[derive(Clone, Debug)]
pub struct Queue {
    name: String,
    entries: Vec<Entry>,
    /// How many entries at the front hold the lock.
    holders: usize,
}

impl Queue {
    /// Reads the keys that start with `NAME/`.
    pub fn new(name: &str, pairs: impl IntoIterator<Item = KeyValue>) -> Queue {
        let mut entries: Vec<Entry> = pairs.into_iter().map(|pair| Entry::parse(name, pair)).collect();
        // A lock-delay key counts only when its holder's key is gone.
        entries.sort_by_key(|entry| (entry.fence, entry.claim.is_delay));
        entries.dedup_by(|later, earlier| later.claim.is_delay && later.fence == earlier.fence);
        let holders = count_holders(&entries);
        Queue { name: name.to_owned(), entries, holders }
    }

    /// The key of the holder with this fence. A write is safe while that key's `create_revision` is the fence.
    pub fn holder_key(&self, fence: Revision) -> Option<&[u8]> {
        let holder = self.holders().iter().find(|entry| entry.fence == fence && !entry.claim.is_delay)?;
        Some(&holder.key)
    }

    /// The lock's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The holders, then the waiters.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entries that hold the lock.
    pub fn holders(&self) -> &[Entry] {
        &self.entries[..self.holders]
    }

    /// The entries that wait, the next one first.
    pub fn waiters(&self) -> &[Entry] {
        &self.entries[self.holders..]
    }

    /// The lease's entry, if it holds the lock or waits for it.
    pub fn entry_of(&self, lease: LeaseId) -> Option<&Entry> {
        let key = entry::key(&self.name, lease);
        self.entries.iter().find(|entry| entry.key == key && !entry.claim.is_delay)
    }

    /// 0 for a holder, 1 for the first waiter, and so on.
    pub fn place(&self, entry: &Entry) -> usize {
        self.waiters().partition_point(|waiter| waiter.fence <= entry.fence)
    }

    /// Whether a new entry would hold the lock at once.
    pub fn admits(&self, kind: Kind, permits: Option<u32>) -> bool {
        self.waiters().is_empty() && shares_with(self.holders(), kind, permits)
    }

    /// The entries ahead of a waiter that it may have to wait for, oldest first.
    pub fn blockers<'q>(&'q self, waiter: &'q Entry) -> impl DoubleEndedIterator<Item = &'q Entry> {
        let both_read = |other: &Entry| waiter.claim.kind == Kind::Read && other.claim.kind == Kind::Read;
        self.entries.iter().filter(move |other| other.fence < waiter.fence && !both_read(other))
    }

    /// Entries of which one must leave before the waiter can hold the lock: the nearest, or as many as there are permits.
    pub fn predecessors<'q>(&'q self, waiter: &'q Entry) -> impl Iterator<Item = &'q Entry> {
        self.blockers(waiter).rev().take(waiter.claim.permits.unwrap_or(1) as usize)
    }

    /// Removes the other entries, as if they had left.
    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
        self.holders = count_holders(&self.entries);
    }

    /// The lock as a listing shows it.
    pub fn describe(&self) -> Lock {
        Lock {
            name: self.name.clone(),
            holders: self.holders().iter().map(|entry| self.describe_entry(entry)).collect(),
            waiters: self.waiters().iter().map(|entry| self.describe_entry(entry)).collect(),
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
            label: entry.claim.label.clone(),
        }
    }
}

fn count_holders(entries: &[Entry]) -> usize {
    let holds = |index: &usize| {
        let claim = &entries[*index].claim;
        shares_with(&entries[..*index], claim.kind, claim.permits)
    };
    (0..entries.len()).take_while(holds).count()
}

/// Whether one more entry may join `holders`, which are all of one kind and one number of permits.
fn shares_with(holders: &[Entry], kind: Kind, permits: Option<u32>) -> bool {
    let Some(first) = holders.first() else { return true };
    match kind {
        _ if first.claim.kind != kind || first.claim.permits != permits => false,
        Kind::Read => true,
        Kind::Semaphore => holders.len() < permits.unwrap_or(1) as usize,
        Kind::Consensus | Kind::Token | Kind::Ticket | Kind::Write => false,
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
        assert_eq!(queue.predecessors(&queue.entries[3]).next().unwrap().fence, 12);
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

    /// Exclusion and GrantIsFinal, and that a waiter need only watch its predecessors.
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
                let kinds: Vec<Kind> = after.holders().iter().map(|entry| entry.claim.kind).collect();
                let only = |kind| kinds.iter().all(|held| *held == kind);
                assert!(
                    kinds.len() == 1 || only(Kind::Read) || only(Kind::Semaphore) && kinds.len() == 2,
                    "seed {seed}"
                );
                for entry in before.entries.iter().filter(|entry| after.entries.contains(entry)) {
                    let holds = after.place(entry) == 0;
                    assert!(holds || before.place(entry) > 0, "seed {seed}: a grant was taken back");
                    let is_blocked = before.place(entry) > 0
                        && before.predecessors(entry).all(|ahead| after.entries.contains(ahead));
                    assert!(!(holds && is_blocked), "seed {seed}: granted without a wake-up");
                }
                before = after;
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
