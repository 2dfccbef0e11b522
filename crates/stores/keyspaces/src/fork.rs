//! What a restore, a forced promotion and a repair write, because they can lose acknowledged writes (decision 45).
//!
//! Not here: what the services make of it (`service_kit::fork`).

pub use api_types::fork::ForkCause;
use api_types::fork::{Fork, KEY};
use etcd_machine::{Caller, Command, Proposal, PutRequest};
use keyspace_catalog::SYSTEM;
use node::{Feature, OfflineMember, Version};
use sim_hooks::planted;
pub use state_machine::mirror::Bump;
use types::Wire;

use crate::model::Model;

/// Covers a wrong clock, and a lost history that goes on for a while.
const BUMP_MARGIN: i64 = 1 << 32;
/// 2026-01-01. Revisions stay exact in JSON for centuries.
const CLOCK_START_MS: i64 = 1_767_225_600_000;

/// What a shard does when it goes on without some of its acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFork {
    /// Clients remember its revisions, fences or the like. Its machine gets a [`Bump`] in `StateMachine::mirror`.
    RaiseCounters,
    /// It has no counter that must not go back.
    Nothing,
}

/// A fork that happens now, and leaves open work in doubt.
pub fn new(cause: ForkCause) -> Fork {
    Fork { id: format!("{:032x}", rand::random::<u128>()), cause, at_ms: now_ms(), is_resumed: false }
}

/// The write to `system` that tells the services of `fork`, in a cluster of this `version`.
pub fn event(fork: &Fork, version: Version) -> Proposal {
    let is_recorded = version.has(Feature::Forks);
    planted!(ForkHoldsNothing => let is_recorded = false);
    let value = if is_recorded { fork.to_value() } else { fork.id.clone() };
    Command::Put(PutRequest { key: KEY.into(), value: value.into(), ..PutRequest::default() })
        .by(Caller::Server)
}

/// Has a replica of `keyspace` record the fork with its repair, before it serves any client.
pub fn append_to(replica: &mut OfflineMember, keyspace: &str, model: &dyn Model) {
    let version = replica.survey().version;
    let raises_counters = model.on_fork() == OnFork::RaiseCounters && version.has(Feature::Forks);
    planted!(RepairWithoutBump => let raises_counters = false);
    if raises_counters {
        let now_ms = now_ms();
        replica.append(bump(now_ms, now_ms).to_command());
    }
    if keyspace == SYSTEM {
        replica.append(event(&new(ForkCause::Repair), version).to_bytes());
    }
}

/// Passes the counters of a history that went on from `cut_ms`, since no keyspace takes a million writes in a second. The clock in
/// microseconds also exceeds what another fork from the same state has led to.
pub fn bump(cut_ms: i64, now_ms: i64) -> Bump {
    let micros_since =
        |then_ms: i64| now_ms.saturating_sub(then_ms).max(0).saturating_mul(1000).saturating_add(BUMP_MARGIN);
    Bump { by: micros_since(cut_ms), at_least: micros_since(CLOCK_START_MS) }
}

fn now_ms() -> i64 {
    timing::unix_now().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bump_passes_the_source_and_an_earlier_promotion_from_a_later_cut() {
        const NOW_MS: i64 = 1_800_000_000_000;
        let (cut_ms, revision) = (NOW_MS - 3_600_000, 500);
        assert!(bump(cut_ms, NOW_MS).raise(revision) > revision + 3600 * 1_000_000);
        assert!(
            bump(NOW_MS + 60_000, NOW_MS).raise(revision) > revision + 60 * 1_000_000,
            "the source's clock was ahead"
        );
        assert!(bump(cut_ms, NOW_MS + 1000).raise(revision) > bump(NOW_MS, NOW_MS).raise(1 << 30));
    }

    #[test]
    fn the_event_is_only_an_id_before_version_5() {
        let fork = Fork { id: "1f".to_owned(), at_ms: 7, ..new(ForkCause::Repair) };
        let value = |version| match event(&fork, Version(version)).command {
            Command::Put(put) => put.value,
            other => panic!("{other:?}"),
        };
        assert_eq!(value(4), "1f");
        assert_eq!(value(5), r#"{"id":"1f","cause":"repair","at_ms":7,"is_resumed":false}"#);
    }
}
