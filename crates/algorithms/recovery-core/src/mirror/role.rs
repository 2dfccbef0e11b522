//! The role of a cluster, which group 0 stores, and the checks that every change of it passes.

use std::fmt;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::{Reader, Wire, WireError, assert_invariant};

/// What a cluster is to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Phase {
    /// It takes writes.
    #[default]
    Primary,
    /// It follows its source.
    Mirror,
    /// It is a mirror that has begun a switchover, which can still be given up.
    Switching,
    /// It is a mirror that looks for its last consistent cut.
    Forcing,
    /// It is about to take writes.
    Opening,
    /// It has stopped writing for a switchover, and waits to hear how that has ended.
    Frozen,
    /// It has stopped writing because its mirror was promoted by force.
    Superseded,
}

/// A cluster's phase, with what that phase needs. It is stored and sent as JSON: fields may be added, and are never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// Counts the changes. It is 0 while the cluster has no stored role.
    pub generation: u64,
    /// What the cluster is to its peer.
    pub phase: Phase,
    /// Random, and never changed. Cluster ids are not enough, since a cluster that is rebuilt from the same flags has the same.
    pub cluster: u64,
    /// Names one cluster's time as the primary, and a mirror has its source's. After a forced promotion it is the id of the new history.
    pub timeline: u64,
    /// The `History::log` of the logs that a mirror's cursors are in. A source stores none, and fills in its own when it is asked.
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub log: u64,
    /// After a promotion, the timeline before it. When superseded, that of the successor.
    pub peer_timeline: u64,
    /// The other cluster's URLs, or the location of its archive.
    pub peer: Vec<String>,
    /// While frozen, the mirror's `cluster`.
    pub successor: u64,
    /// While frozen, since when.
    pub frozen_ms: i64,
    /// The mirror's generation in which the switchover began that is under way, or that made this cluster the primary.
    pub switchover: u64,
    /// The generation in which it began to follow this source. It names the relay log's contents.
    pub relay: u64,
    /// How far a mirror stays behind on purpose.
    pub delay_ms: u64,
    /// The source has lost writes that this mirror has, so it has stopped following.
    pub is_diverged: bool,
    /// While forcing: the latest cut that may be applied.
    pub until_ms: Option<i64>,
    /// After a forced promotion of either cluster: the time of the last cut that both have.
    pub forced_at_ms: Option<i64>,
    /// After a forced promotion: whether the old source is known to take no writes.
    pub is_peer_fenced: bool,
    /// After a switchover: the shards and rings that had the old source's data.
    pub handback: Vec<Part>,
    /// Why the last promotion was given up.
    pub abort_reason: Option<String>,
}

/// One shard of a keyspace. The two clusters give it different group ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shard {
    /// The keyspace's name.
    pub keyspace: String,
    /// From 0.
    pub number: u32,
}

/// A shard or a ring in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// A ring counts as shard 0.
    pub shard: Shard,
    /// Its id there. It changes when a keyspace is replaced by another of the same name.
    pub id: u64,
}

types::wire_fields! {
    Shard { keyspace, number }
    Part { shard, id }
}

/// A decided and checked successor of one generation of the role.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Change(Box<Role>);

impl Change {
    /// The role to store, with its own generation.
    pub fn role(&self) -> &Role {
        &self.0
    }
}

impl Phase {
    /// The phases that can follow this one.
    fn successors(self) -> &'static [Phase] {
        use Phase::{Forcing, Frozen, Mirror, Opening, Primary, Superseded, Switching};
        match self {
            Primary => &[Primary, Mirror, Frozen, Superseded],
            Mirror => &[Mirror, Switching, Forcing],
            Switching => &[Mirror, Forcing, Opening],
            Forcing => &[Mirror, Opening],
            Opening => &[Primary],
            Frozen => &[Frozen, Primary, Mirror, Superseded, Opening],
            Superseded => &[Mirror, Opening],
        }
    }
}

impl Role {
    /// Gives a cluster its identity and its first timeline, which are random. `None` if it has them.
    pub fn identify(&self, cluster: u64, timeline: u64) -> Option<Change> {
        (self.generation == 0).then(|| self.change_to(Role { cluster, timeline, ..Role::default() }))
    }

    /// Whether it receives and applies a source's writes.
    pub fn follows(&self) -> bool {
        matches!(self.phase, Phase::Mirror | Phase::Switching | Phase::Forcing)
    }

    /// Whether its own logs hold `timeline`. A mirror's role has its source's timeline, but its logs do not.
    pub fn is_source_of(&self, timeline: u64) -> bool {
        matches!(self.phase, Phase::Primary | Phase::Frozen | Phase::Superseded) && self.timeline == timeline
    }

    /// Whether the peer is a running cluster, and not an archive.
    pub fn has_live_peer(&self) -> bool {
        self.peer.first().is_some_and(|peer| is_url(peer))
    }

    /// Whether it has taken the place of `timeline`, or has decided to.
    pub fn succeeds(&self, timeline: u64) -> bool {
        matches!(self.phase, Phase::Opening | Phase::Primary)
            && timeline != 0
            && self.peer_timeline == timeline
    }

    /// A role in `phase` that keeps only the cluster's identity and timeline.
    pub(super) fn reset_to(&self, phase: Phase) -> Role {
        Role { phase, cluster: self.cluster, timeline: self.timeline, ..Role::default() }
    }

    /// Numbers `next` as the successor of this role, and asserts the invariants of a change.
    pub(super) fn change_to(&self, next: Role) -> Change {
        let next = Role { generation: self.generation + 1, ..next };
        let is_known = self.phase.successors().contains(&next.phase);
        assert_invariant!(is_known, KnownTransition, "from {} to {}", self.phase, next.phase);
        if self.generation == 0 {
            return Change(Box::new(next));
        }
        assert_invariant!(next.cluster == self.cluster, IdentityIsFixed, "from {self:?} to {next:?}");
        if next.phase == Phase::Opening {
            assert_invariant!(next.timeline != self.timeline, PromotionForks, "from {self:?} to {next:?}");
            let is_marked = next.forced_at_ms.is_some() != (self.phase == Phase::Switching);
            assert_invariant!(is_marked, ForcedIsMarked, "from {self:?} to {next:?}");
        } else {
            let has_new_relay = next.phase == Phase::Mirror && next.relay == next.generation;
            let is_allowed = (next.timeline == self.timeline && (next.log == self.log || !next.follows()))
                || has_new_relay;
            assert_invariant!(is_allowed, NeverFollowsAStranger, "from {self:?} to {next:?}");
        }
        Change(Box::new(next))
    }
}

/// Whether `address` names a running cluster, and not an archive.
pub fn is_url(address: &str) -> bool {
    address.starts_with("http://") || address.starts_with("https://")
}

impl Wire for Role {
    fn encode(&self, out: &mut Vec<u8>) {
        Bytes::from(serde_json::to_vec(self).expect("a role has no map and no float")).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Role, WireError> {
        serde_json::from_slice(&Bytes::decode(input)?)
            .map_err(|_| WireError::Range { what: "role of a cluster" })
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyspace, self.number)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::panic::{UnwindSafe, catch_unwind};

    use types::BrokenInvariant;

    use super::*;

    pub(crate) const EAST: u64 = 0xea57;
    pub(crate) const WEST: u64 = 0x3e57;
    /// East's, and the one that a promotion begins.
    pub(crate) const TIMELINE: u64 = 11;
    pub(crate) const NEXT_TIMELINE: u64 = 12;

    #[test]
    fn a_change_that_breaks_an_invariant_is_stopped() {
        let opening = Role { timeline: NEXT_TIMELINE, ..west(Phase::Opening) };
        let cases = [
            (west(Phase::Mirror), west(Phase::Primary), "KnownTransition"),
            (east(Phase::Superseded), east(Phase::Primary), "KnownTransition"),
            (west(Phase::Mirror), east(Phase::Mirror), "IdentityIsFixed"),
            (west(Phase::Switching), west(Phase::Opening), "PromotionForks"),
            (west(Phase::Mirror), Role { log: 99, ..west(Phase::Mirror) }, "NeverFollowsAStranger"),
            (west(Phase::Forcing), opening, "ForcedIsMarked"),
            (west(Phase::Mirror), Role { timeline: 99, ..west(Phase::Mirror) }, "NeverFollowsAStranger"),
        ];
        for (before, after, invariant) in cases {
            assert_eq!(broken_invariant(move || before.change_to(after)), invariant);
        }
    }

    #[test]
    fn a_cluster_is_identified_once() {
        let first = Role::default().identify(EAST, TIMELINE).unwrap();
        assert_eq!(first.role(), &Role { generation: 1, ..east(Phase::Primary) });
        assert_eq!(first.role().identify(WEST, NEXT_TIMELINE), None);
    }

    #[test]
    fn a_role_is_read_with_fields_missing_or_added() {
        let json = r#"{"generation":5,"phase":"superseded","cluster":59991,"timeline":11,"later":true}"#;
        assert_eq!(Role::from_bytes(Bytes::from(json).to_bytes()), Ok(east(Phase::Superseded)));
    }

    /// The source.
    pub(crate) fn east(phase: Phase) -> Role {
        Role { generation: 5, phase, cluster: EAST, timeline: TIMELINE, ..Role::default() }
    }

    /// Its mirror.
    pub(crate) fn west(phase: Phase) -> Role {
        Role { cluster: WEST, peer: urls("east"), relay: 2, ..east(phase) }
    }

    /// The mirror after a promotion.
    pub(crate) fn promoted_west(phase: Phase) -> Role {
        Role { generation: 9, timeline: NEXT_TIMELINE, peer_timeline: TIMELINE, ..west(phase) }
    }

    pub(crate) fn urls(host: &str) -> Vec<String> {
        vec![format!("http://{host}:2379")]
    }

    pub(crate) fn broken_invariant<T: fmt::Debug>(work: impl FnOnce() -> T + UnwindSafe) -> String {
        BrokenInvariant::from_panic(&*catch_unwind(work).unwrap_err()).unwrap().name
    }
}
