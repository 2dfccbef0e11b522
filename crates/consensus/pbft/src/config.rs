//! What a replica is told, and who makes a quorum.

use consensus::{FaultModel, Membership};
use types::NodeId;

/// Identity, group, time-outs, windows and keys of one replica. But for `common.id` and `common.keys` the same at every replica.
#[derive(Clone, Debug, Hash)]
pub struct Config {
    /// What every protocol is told. Who takes part is fixed: the voters of `membership`, in the order of their ids.
    pub common: consensus::Config,
    /// How many slots above the stable checkpoint may be in use: `L` of the paper.
    pub window: u64,
    /// While so many slots are under way, a primary proposes full batches only: a busy group has larger ones, not more.
    pub inflight_slots_max: u64,
    /// Replicas tell each other how far they have executed every so many slots: `K` of the paper.
    pub checkpoint_interval: u64,
    /// They digest their whole state, and keep it for who lags, every so many slots.
    pub snapshot_interval: u64,
    /// A primary may be so many milliseconds ahead of a backup's clock: time must not run away with a liar.
    pub wall_ahead_max_ms: i64,
    /// Who takes part, in the order in which they become primary: everything that is checked asks for it.
    replicas: Vec<NodeId>,
}

/// The window is as large as the batches in it are worth keeping in memory.
const WINDOW: u64 = 256;
/// A slot costs each replica a signature of every other, twice, whatever is in it. Without this bound seven replicas on two
/// processors were so busy with small batches that they took their primaries for dead.
const INFLIGHT_SLOTS_MAX: u64 = 4;
/// Far more than clocks that anybody looks after are apart, far less than a lease or a session lasts.
const WALL_AHEAD_MAX_MS: i64 = 10_000;

impl Config {
    /// The same with another group.
    pub(crate) fn with_membership(self, membership: Membership) -> Config {
        let replicas = membership.voters().collect();
        Config { common: consensus::Config { membership, ..self.common }, replicas, ..self }
    }

    /// Whether a node takes part.
    pub(crate) fn is_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    /// Everybody else.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|node| *node != self.common.id).collect()
    }

    /// `f`: how many may lie.
    pub(crate) fn faulty_max(&self) -> usize {
        FaultModel::Byzantine.liars_max(self.replicas.len() as u64) as usize
    }

    /// Any two sets of this size share an honest replica, and the honest ones alone are one: `2f + 1` of `3f + 1`.
    pub(crate) fn quorum(&self) -> usize {
        FaultModel::Byzantine.quorum(self.replicas.len() as u64) as usize
    }

    /// Any set of this size has an honest replica: `f + 1`.
    pub(crate) fn weak_quorum(&self) -> usize {
        self.faulty_max() + 1
    }

    /// How many bytes of requests of one replica may wait.
    pub(crate) fn queue_bytes_max(&self) -> u64 {
        self.common.inflight_bytes_max.min(self.common.unapplied_bytes_max)
    }

    /// The primary of a view: each replica in its turn.
    pub(crate) fn primary(&self, view: u64) -> Option<NodeId> {
        let turn = view.checked_rem(self.replicas.len() as u64)?;
        self.replicas.get(usize::try_from(turn).ok()?).copied()
    }
}

impl From<consensus::Config> for Config {
    fn from(common: consensus::Config) -> Config {
        let snapshot_interval = common.checkpoint_entries.clamp(1, 4 * WINDOW);
        let window = snapshot_interval.min(WINDOW);
        Config {
            window,
            inflight_slots_max: common.inflight_messages_max.clamp(1, INFLIGHT_SLOTS_MAX),
            checkpoint_interval: (window / 4).max(1),
            snapshot_interval,
            wall_ahead_max_ms: WALL_AHEAD_MAX_MS,
            replicas: common.membership.voters().collect(),
            common,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(replicas: u64) -> Config {
        consensus::Config::new(NodeId(1), (1..=replicas).map(NodeId)).into()
    }

    #[test]
    fn quorums_share_a_correct_replica_and_the_correct_replicas_form_one() {
        for n in 1..=20 {
            let config = of(n);
            let (n, f) = (n as usize, config.faulty_max());
            assert!(
                3 * f < n && 3 * (f + 1) >= n,
                "{n} replicas survive {f} Byzantine ones, and not one more"
            );
            assert!(2 * config.quorum() - n > f, "{n}");
            assert!(config.quorum() <= n - f, "{n}");
            assert!(config.weak_quorum() > f);
        }
        assert_eq!((of(4).quorum(), of(7).quorum()), (3, 5), "2f + 1");
    }

    #[test]
    fn the_primary_rotates_with_the_view() {
        let config = of(4);
        let primaries: Vec<u64> = (0..5).filter_map(|view| Some(config.primary(view)?.0)).collect();
        assert_eq!(primaries, [1, 2, 3, 4, 1]);
        assert_eq!(of(0).primary(7), None);
    }
}
