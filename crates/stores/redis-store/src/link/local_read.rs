//! Reads that this member's replica answers in a plain call, under the leader's lease. Whatever would have to wait is left to [`Link::run`].
//!
//! **Invariant** `LeaseAtRoundTime`: the lease is judged at the time of the request's round, and before the state is read. The request had
//! been sent by that time, and no other leader could have acknowledged a write. So the state holds every write that came before the
//! request, however long the process is frozen afterwards.

use redis_machine::memcached::Reply;
use redis_machine::{DbKey, DirectRead, Lookups, Outcome, Output, Request, Rights, StateGuard, slot_of};
use serving::lifecycle::RoundTime;

use super::Link;
use super::route::{Replica, Use};
use crate::reads::{quick_limit, read_quickly};
use crate::shard::trial::may_change_nothing;
use crate::shard::{Mode, Shard, traffic};

/// A replica's state, with every write that was acknowledged before a round. No entry is applied while it exists.
pub struct LocalState<'a> {
    node: &'a node::Handle,
    state: StateGuard<'a>,
    now_ms: i64,
}

/// What [`Link::try_local`] has found out about a request that may write.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "it is matched where it is returned, and a box would cost every poll an allocation"
)]
pub enum Trial {
    /// It has changed nothing.
    Answered(Outcome),
    /// It should go to the log at once.
    Writes,
    /// [`Link::try_as_read`] can tell.
    Undecided,
}

impl Link {
    /// As [`try_as_read`](Link::try_as_read), as far as that needs no waiting.
    #[inline]
    pub fn try_local(&self, time: RoundTime, request: &Request, seed: u64) -> Trial {
        let _use = Use(&self.route);
        let trial = self.route.look(|replica| {
            let Replica::Local(shard) = replica else { return None };
            if self.users_check.is_needed() || shard.node().is_read_only() {
                return Some(Trial::Writes);
            }
            let Some(local) = LocalState::of(shard, time) else {
                let state = shard.reader().try_lock()?;
                let writes = !may_change_nothing(&state, request, shard.read_time_ms());
                return Some(if writes { Trial::Writes } else { Trial::Undecided });
            };
            if !may_change_nothing(&local.state, request, local.now_ms) {
                return Some(Trial::Writes);
            }
            local.run(request, seed, Mode::Log).map(Trial::Answered)
        });
        trial.unwrap_or(Trial::Undecided)
    }

    /// Calls `read`, if this member's replica can answer the requests of the round at `time` without waiting. It must be quick.
    #[inline]
    pub fn read_local<T>(
        &self,
        time: RoundTime,
        read: impl FnOnce(&LocalState<'_>) -> Option<T>,
    ) -> Option<T> {
        if self.users_check.is_needed() {
            return None;
        }
        let _use = Use(&self.route);
        self.route.look(|replica| match replica {
            Replica::Local(shard) => read(&LocalState::of(shard, time)?),
            Replica::Remote(_) => None,
        })
    }
}

impl<'a> LocalState<'a> {
    #[inline]
    fn of(shard: &'a Shard, time: RoundTime) -> Option<LocalState<'a>> {
        let node = shard.node();
        if !node.is_read_local_at(time.since_boot()) || node.is_copying() {
            return None;
        }
        let state = shard.reader().try_lock()?;
        // As in `Shard::read_time_ms`.
        let now_ms = if node.is_read_only() { 0 } else { node::cluster_time::at(time.since_boot()).0 };
        Some(LocalState { node, state, now_ms })
    }

    /// [`StateGuard::read_direct`], within the limits of a quick read. `seed` is for the commands that pick at random.
    #[inline]
    pub fn command(&self, read: &DirectRead<'_>, seed: u64, out: &mut Output) -> Option<Lookups> {
        let lookups = self.state.read_direct(read, self.now_ms, seed, quick_limit(), out)?;
        let traffic = &self.node.metrics().traffic;
        if traffic.count(1).is_some() {
            let key = read.spec.keys_of(read.args).next();
            traffic.sample(key.unwrap_or_default(), key.map(|key| slot_of(key) as u16), 1);
        }
        Some(lookups)
    }

    /// Runs several reads together. `None` if one needs the log or another shard, or they exceed the limits of a quick read.
    pub fn batch(&self, request: &Request, seed: u64) -> Option<Outcome> {
        self.run(request, seed, Mode::Read)
    }

    fn run(&self, request: &Request, seed: u64, mode: Mode) -> Option<Outcome> {
        let outcome = match request {
            Request::Batch(batch) => read_quickly(&self.state, batch, self.now_ms, seed, mode)?.ok()?,
            Request::Memcached(batch) => self.state.read_memcached(batch, self.now_ms)?,
            _ => return None,
        };
        if outcome.refusal.is_some() {
            return None;
        }
        traffic::record(&self.node.metrics().traffic, request);
        Some(outcome)
    }

    /// [`StateGuard::read_item`], unless the value is larger than `bytes_max`.
    #[inline]
    pub fn item(
        &self,
        key: &[u8],
        rights: Option<&Rights>,
        bytes_max: usize,
        used: &mut Vec<DbKey>,
    ) -> Option<(Reply, &[u8])> {
        let found = self.state.read_item(key, rights, self.now_ms, used);
        let found = found.filter(|(_, value)| value.len() <= bytes_max)?;
        self.node.metrics().traffic.record(key);
        Some(found)
    }
}
