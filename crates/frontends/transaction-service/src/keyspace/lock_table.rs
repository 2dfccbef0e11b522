//! Shared and exclusive locks on keys, and who aborts when they conflict. It never waits itself.
//!
//! A request waits for conflicting holders, and for conflicting requests of older transactions. Two rules end a transaction:
//! - Deadlock: when waiting closes a cycle, the youngest transaction in it aborts.
//! - WoundWait: between two transactions in timestamp mode, the older one aborts a younger holder that has not begun to prepare.
//!
//! # Source
//! Rosenkrantz, Stearns and Lewis, "System level concurrency control for distributed database systems" (1978).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use transaction_contract::xid::{Attempt, TransactionId};

/// A transaction's place in the order of age: smaller is older.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Age {
    pub timestamp: u64,
    pub attempt: Attempt,
}

/// A key in its keyspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub keyspace: Arc<str>,
    pub key: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Shared,
    Exclusive,
}

/// Why a transaction must abort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// It was the youngest of these, each of which waits for the next.
    Deadlock(Vec<TransactionId>),
    /// An older transaction wanted this key.
    Wounded { by: TransactionId, key: Bytes },
}

/// See the module's description.
#[derive(Debug, Default)]
pub(super) struct LockTable {
    transactions: BTreeMap<Age, Transaction>,
    locks: BTreeMap<Key, Lock>,
    /// The transactions that should try their requests again.
    woken: BTreeSet<Age>,
}

#[derive(Debug)]
struct Transaction {
    id: TransactionId,
    /// Whether it is in timestamp mode.
    wounds: bool,
    is_preparing: bool,
    loss: Option<Loss>,
    /// Its open branches.
    branches: usize,
    /// The keys that it holds or waits for.
    keys: BTreeSet<Key>,
    waits_for: BTreeSet<Key>,
}

#[derive(Debug, Default)]
struct Lock {
    holders: BTreeMap<Age, Mode>,
    waiters: BTreeMap<Age, Mode>,
}

impl Lock {
    /// Whom a request waits for. A holder that upgrades passes the queue, which waits for it anyway.
    fn blockers(&self, requester: Age, mode: Mode) -> Vec<Age> {
        let is_holder = self.holders.contains_key(&requester);
        let queue = self.waiters.range(..requester).filter(|_| !is_holder);
        let conflicts =
            |(age, other): &(&Age, &Mode)| **age != requester && mode.max(**other) == Mode::Exclusive;
        self.holders.iter().chain(queue).filter(conflicts).map(|(age, _)| *age).collect()
    }
}

impl LockTable {
    /// A branch of a transaction begins.
    pub(super) fn join(&mut self, age: Age, id: &TransactionId, wounds: bool) {
        let (keys, waits_for) = Default::default();
        let new = Transaction {
            id: id.clone(),
            wounds,
            is_preparing: false,
            loss: None,
            branches: 0,
            keys,
            waits_for,
        };
        self.transactions.entry(age).or_insert(new).branches += 1;
    }

    /// A branch ends. Returns whether it was the transaction's last.
    pub(super) fn leave(&mut self, age: Age, keyspace: &str) -> bool {
        self.release(age, |key| *key.keyspace == *keyspace);
        let transaction = self.transaction(age);
        transaction.branches -= 1;
        transaction.branches == 0 && self.transactions.remove(&age).is_some()
    }

    pub(super) fn check_alive(&self, age: Age) -> Result<(), Loss> {
        self.transactions[&age].loss.clone().map_or(Ok(()), Err)
    }

    /// From now on the transaction is not wounded: a branch of it may have voted.
    pub(super) fn begin_prepare(&mut self, age: Age) -> Result<(), Loss> {
        self.transaction(age).is_preparing = true;
        self.check_alive(age)
    }

    /// Returns whether the lock is granted. If not, the request is queued, and is to be repeated when its transaction is woken.
    pub(super) fn request(&mut self, age: Age, key: &Key, mode: Mode) -> Result<bool, Loss> {
        self.check_alive(age)?;
        self.transaction(age).keys.insert(key.clone());
        self.transaction(age).waits_for.insert(key.clone());
        self.locks.entry(key.clone()).or_default().waiters.insert(age, mode);
        loop {
            let blockers = self.locks[key].blockers(age, mode);
            if blockers.is_empty() {
                self.grant(age, key, mode);
                return Ok(true);
            }
            if let Some(victim) = blockers.into_iter().find(|blocker| self.wounds(age, *blocker)) {
                self.abort(
                    victim,
                    Loss::Wounded { by: self.transactions[&age].id.clone(), key: key.key.clone() },
                );
            } else if let Some(cycle) = self.cycle_through(age) {
                let youngest = cycle.iter().copied().max().unwrap_or(age);
                self.abort(
                    youngest,
                    Loss::Deadlock(cycle.iter().map(|age| self.transactions[age].id.clone()).collect()),
                );
                self.check_alive(age)?;
            } else {
                return Ok(false);
            }
        }
    }

    /// Takes the transactions that should repeat their requests.
    pub(super) fn take_woken(&mut self) -> BTreeSet<Age> {
        std::mem::take(&mut self.woken)
    }

    /// Drops the locks and requests of a transaction on the keys that are `chosen`.
    pub(super) fn release(&mut self, age: Age, chosen: impl Fn(&Key) -> bool) {
        let transaction = self.transaction(age);
        let (released, kept): (BTreeSet<_>, _) =
            std::mem::take(&mut transaction.keys).into_iter().partition(&chosen);
        transaction.keys = kept;
        transaction.waits_for.retain(|key| !chosen(key));
        for key in released {
            let Some(lock) = self.locks.get_mut(&key) else { continue };
            lock.holders.remove(&age);
            lock.waiters.remove(&age);
            self.woken.extend(lock.waiters.keys());
            if lock.holders.is_empty() && lock.waiters.is_empty() {
                self.locks.remove(&key);
            }
        }
    }

    fn grant(&mut self, age: Age, key: &Key, mode: Mode) {
        self.transaction(age).waits_for.remove(key);
        let lock = self.locks.entry(key.clone()).or_default();
        lock.waiters.remove(&age);
        lock.holders.entry(age).and_modify(|held| *held = mode.max(*held)).or_insert(mode);
        // They wait for one more now, which may close a cycle or call for a wound.
        self.woken.extend(lock.waiters.keys());
    }

    /// WoundWait.
    fn wounds(&self, requester: Age, blocker: Age) -> bool {
        let victim = &self.transactions[&blocker];
        requester < blocker && self.transactions[&requester].wounds && victim.wounds && !victim.is_preparing
    }

    /// A victim has a branch that cannot vote yes any more, so all its locks can go at once.
    fn abort(&mut self, age: Age, loss: Loss) {
        self.transaction(age).loss = Some(loss);
        self.release(age, |_| true);
        self.woken.insert(age);
    }

    /// The shortest chain of waiting transactions from `start` back to it.
    fn cycle_through(&self, start: Age) -> Option<Vec<Age>> {
        let mut reached_from = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(waiter) = queue.pop_front() {
            for blocker in self.waited_for(waiter) {
                if blocker == start {
                    let mut cycle: Vec<Age> =
                        std::iter::successors(Some(waiter), |age| reached_from.get(age).copied()).collect();
                    cycle.reverse();
                    return Some(cycle);
                }
                if let Entry::Vacant(entry) = reached_from.entry(blocker) {
                    entry.insert(waiter);
                    queue.push_back(blocker);
                }
            }
        }
        None
    }

    fn waited_for(&self, waiter: Age) -> impl Iterator<Item = Age> {
        let locks = self.transactions[&waiter].waits_for.iter().map(|key| &self.locks[key]);
        locks.flat_map(move |lock| lock.blockers(waiter, lock.waiters[&waiter]))
    }

    fn transaction(&mut self, age: Age) -> &mut Transaction {
        self.transactions.get_mut(&age).expect("a transaction stays while it has a branch")
    }
}

#[cfg(test)]
mod tests {
    use super::Mode::{Exclusive, Shared};
    use super::*;

    #[test]
    fn readers_share_and_do_not_overtake_an_older_writer() {
        let (mut table, [a, b, writer, late]) = table(false);
        assert_eq!([a, b].map(|reader| table.request(reader, &key("x", "k"), Shared)), [Ok(true), Ok(true)]);
        assert_eq!(table.request(writer, &key("x", "k"), Exclusive), Ok(false));
        assert_eq!(table.request(late, &key("x", "k"), Shared), Ok(false));
        table.leave(a, "x");
        table.leave(b, "x");
        assert!(table.take_woken().contains(&writer));
        assert_eq!(table.request(writer, &key("x", "k"), Exclusive), Ok(true));
        table.leave(writer, "x");
        table.leave(late, "x");
        assert!(table.locks.is_empty() && table.transactions.is_empty());
    }

    #[test]
    fn the_youngest_of_a_deadlock_across_keyspaces_aborts_whoever_closes_it() {
        let (mut table, [old, young]) = table(false);
        table.request(old, &key("x", "k"), Exclusive).unwrap();
        table.request(young, &key("y", "k"), Exclusive).unwrap();
        assert_eq!(table.request(young, &key("x", "k"), Shared), Ok(false));
        assert_eq!(table.request(old, &key("y", "k"), Shared), Ok(true));
        assert_eq!(table.check_alive(young), Err(Loss::Deadlock(vec![id(0), id(1)])));
    }

    #[test]
    fn by_timestamp_the_older_wins_unless_the_younger_prepares() {
        let (mut table, [old, young, preparing]) = table(true);
        table.request(young, &key("x", "a"), Exclusive).unwrap();
        table.request(preparing, &key("x", "b"), Exclusive).unwrap();
        table.begin_prepare(preparing).unwrap();
        assert_eq!(table.request(old, &key("x", "a"), Shared), Ok(true));
        assert_eq!(table.begin_prepare(young), Err(Loss::Wounded { by: id(0), key: "a".into() }));
        assert_eq!(table.request(old, &key("x", "b"), Shared), Ok(false));
    }

    /// A table with `N` transactions, the oldest first.
    fn table<const N: usize>(wounds: bool) -> (LockTable, [Age; N]) {
        let mut table = LockTable::default();
        let ages = std::array::from_fn(|number| {
            let age = Age { timestamp: number as u64, attempt: Attempt { origin: 0, epoch: 0, sequence: 0 } };
            table.join(age, &id(number), wounds);
            age
        });
        (table, ages)
    }

    fn id(number: usize) -> TransactionId {
        format!("t{number}").try_into().unwrap()
    }

    fn key(keyspace: &str, key: &'static str) -> Key {
        Key { keyspace: keyspace.into(), key: key.into() }
    }
}
