//! What a restore, a forced promotion and a repair write, because they can lose acknowledged writes (decision 45).
//!
//! Not here: how histories relate (`api_types::history`), and what the services make of a fork (`service_kit::fork`).

pub use api_types::fork::{Fork, ForkCause};
use api_types::fork::{KEY, RECORD};
pub use api_types::history::{History, HistoryId, Position, Relation};
use etcd_machine::{Caller, Command, Proposal, PutRequest};
use futures_util::future::BoxFuture;
use node::{Feature, OfflineMember, Version};
use sim_hooks::planted;
pub use state_machine::mirror::Bump;

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::model::Model;

/// 2026-01-01. Revisions stay exact in JSON for centuries.
const CLOCK_START_MS: i64 = 1_767_225_600_000;
/// How far a fork sets counters ahead of the clock, as release 0.6.0 did.
const CLOCK_LEAD: i64 = 1 << 32;
/// No keyspace takes more writes.
const WRITES_PER_MS_MAX: i64 = 1000;
/// A fork allows for at least this much lost time.
const LOST_MS_MIN: i64 = 1000;
/// And for at most this much if that time is a guess, because a clock is wrong or a shard was idle.
const GUESSED_MS_MAX: i64 = CLOCK_LEAD / WRITES_PER_MS_MAX;

/// What a shard does when it goes on without some of its acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFork {
    /// Clients remember its revisions, fences or the like. Its machine gets a [`Bump`] in `StateMachine::mirror`.
    RaiseCounters,
    /// It has no counter that must not go back.
    Nothing,
}

/// A fork that happens now, and keeps the writes of `parent` up to `until_ms`.
pub fn draw(cause: ForkCause, parent: &History, until_ms: Option<i64>) -> Fork {
    let now_ms = now_ms();
    Fork::new(cause, parent.child(parent.next_id(now_ms, rand::random()), until_ms), now_ms)
}

/// The write to `system` that tells the services of `fork`, in a cluster of this `version`.
pub fn event(fork: &Fork, version: Version) -> Proposal {
    let is_recorded = version.has(Feature::Forks);
    planted!(ForkHoldsNothing => let is_recorded = false);
    let history = fork.history.clone().filter(|_| version.has(Feature::HistoryIdentity));
    let value = if is_recorded { Fork { history, ..fork.clone() }.to_value() } else { fork.id.clone() };
    Command::Put(PutRequest { key: KEY.into(), value: value.into(), ..PutRequest::default() })
        .by(Caller::Server)
}

/// Has a replica raise its counters with its repair, before it serves any client. `last` is the cluster's fork before.
pub fn raise_counters(replica: &mut OfflineMember, model: &dyn Model, last: Option<&Fork>) {
    let version = replica.survey().version;
    let raises_counters = model.on_fork() == OnFork::RaiseCounters && version.has(Feature::Forks);
    planted!(RepairWithoutBump => let raises_counters = false);
    if raises_counters {
        let now_ms = now_ms();
        // The entries of an earlier repair have no time.
        let known_ms = replica.survey().time_ms.max(last.map(|last| last.at_ms)).unwrap_or(0);
        replica.append(bump(known_ms.max(now_ms - GUESSED_MS_MAX), now_ms).to_command());
    }
}

/// The one rule for the counters of all forks: they go on from the clock in microseconds. No keyspace counts that fast, so a later fork
/// passes all that an earlier one has led to, whichever state it begins with.
///
/// A counter that was ahead of the clock at `cut_ms`, as after an import, keeps its lead. The lead must not grow: a later fork from an older
/// state could not know of it.
pub fn bump(cut_ms: i64, now_ms: i64) -> Bump {
    let lost_ms = match now_ms.saturating_sub(cut_ms.max(CLOCK_START_MS)) {
        behind_ms @ ..0 => behind_ms.saturating_neg().min(GUESSED_MS_MAX),
        lost_ms => lost_ms,
    };
    planted!(ForksStackTheirMargins => let lost_ms = lost_ms + GUESSED_MS_MAX);
    let clock = now_ms.saturating_sub(CLOCK_START_MS).max(0).saturating_mul(WRITES_PER_MS_MAX);
    Bump {
        by: lost_ms.max(LOST_MS_MIN).saturating_mul(WRITES_PER_MS_MAX),
        at_least: clock.saturating_add(CLOCK_LEAD),
    }
}

impl Keyspaces {
    /// The cluster's last fork, as this member has applied it. A mirror has that of its source.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0, or the record is damaged.
    pub fn last_fork(&self) -> Result<Option<Fork>, KeyspaceError> {
        Fork::from_value(&self.record(RECORD)?.bytes).map_err(unavailable)
    }

    /// The history that it began.
    ///
    /// # Errors
    /// As for [`last_fork`](Keyspaces::last_fork).
    pub fn history(&self) -> Result<History, KeyspaceError> {
        self.last_fork().map(Fork::history_after)
    }

    /// Replaces the last fork by what `next` makes of it, and returns that. Under PBFT nothing is stored.
    ///
    /// # Errors
    /// Group 0 is not available. The change may still take effect.
    pub fn record_fork<'a>(
        &'a self,
        next: &'a (dyn Fn(Option<Fork>) -> Option<Fork> + Sync),
    ) -> BoxFuture<'a, Result<Option<Fork>, KeyspaceError>> {
        Box::pin(async move {
            loop {
                self.barrier().await?;
                let stored = self.record(RECORD)?;
                let fork = next(Fork::from_value(&stored.bytes).map_err(unavailable)?);
                let value = fork.as_ref().map(Fork::to_value).unwrap_or_default();
                if !self.0.default.trusts_peers()
                    || stored.bytes == value
                    || self.set_record(RECORD, stored.generation, value.into()).await?
                {
                    return Ok(fork);
                }
            }
        })
    }
}

fn now_ms() -> i64 {
    node::cluster_time::now().0
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn each_of_four_forks_passes_all_earlier_ones_whichever_state_it_begins_with() {
        const APART_MS: i64 = 5000;
        for mut choices in 0..2 * 4 * 6 * 8 {
            // Each history has a state at its start, and one after a second at the top rate.
            let mut states = vec![(NOW_MS - 3_600_000, 1), (NOW_MS, 500)];
            for now_ms in (1..=4).map(|fork| NOW_MS + fork * APART_MS) {
                let (cut_ms, revision) = states[choices % states.len()];
                choices /= states.len();
                let raised = bump(cut_ms, now_ms).raise(revision);
                assert!(states.iter().all(|(_, seen)| raised > *seen), "{raised} after {states:?}");
                states.extend([(now_ms, raised), (now_ms + 1000, raised + 1_000_000)]);
            }
        }
    }

    #[test]
    fn a_counter_that_is_ahead_of_the_clock_rises_by_what_can_have_been_lost() {
        for cut_ms in [NOW_MS - 60_000, NOW_MS + 60_000] {
            assert_eq!(bump(cut_ms, NOW_MS).raise(1 << 60), (1 << 60) + 60_000_000);
        }
    }

    #[test]
    fn counters_are_exact_in_json_for_two_centuries() {
        assert!(bump(0, NOW_MS + 200 * 366 * 86_400_000).raise(500) < 1 << 53);
    }

    #[test]
    fn the_event_has_the_form_of_its_version() {
        let fork =
            Fork { id: "1f".to_owned(), at_ms: 7, ..draw(ForkCause::Repair, &History::default(), None) };
        let value = |version| match event(&fork, Version(version)).command {
            Command::Put(put) => put.value,
            other => panic!("{other:?}"),
        };
        assert_eq!(value(4), "1f");
        assert_eq!(value(5), r#"{"id":"1f","cause":"repair","at_ms":7,"is_resumed":false}"#);
        assert_eq!(Fork::from_value(&value(6)).unwrap().as_ref(), Some(&fork));
    }
}
