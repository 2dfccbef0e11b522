//! How far a member lets its keyspaces grow: the one rule by which writes are admitted and replicas are placed.
//!
//! `budget` applies it to what a member holds now, and the planner in `keyspace-catalog` to what the member would hold after a move. So no move
//! leaves a member refusing the writes that it accepted before.

const MIB: u64 = 1 << 20;

/// A keyspace may always have this much memory, so that locks and sessions work on a full member.
const SHARE_BYTES_MIN: u64 = 4 * MIB;

/// With more keyspaces than this, they divide that many minimums.
const MINIMUMS_MAX: u64 = 16;

/// The journal's own limits on the records that wait in memory: for one replica, and for all.
const JOURNALED_BYTES_PER_REPLICA: u64 = MIB;
const JOURNALED_BYTES_MAX: u64 = 64 * MIB;

/// How large one of a member's `keyspaces` in memory may be: 7/8 of what the others leave of `capacity_bytes`.
pub fn memory_share(capacity_bytes: u64, others_bytes: u64, keyspaces: usize) -> u64 {
    (capacity_bytes.saturating_sub(others_bytes) / 8 * 7).max(memory_share_min(keyspaces))
}

/// What each of so many keyspaces may have, however full the member is.
pub fn memory_share_min(keyspaces: usize) -> u64 {
    SHARE_BYTES_MIN * MINIMUMS_MAX / MINIMUMS_MAX.max(keyspaces as u64)
}

/// The disk that must be free, besides the reserve, for a keyspace in memory to grow. Its next checkpoint is written beside the last.
pub fn checkpoint_bytes(keyspace_bytes: u64) -> u64 {
    keyspace_bytes
}

/// The memory that the journaled records of so many busy replicas can take.
pub fn journal_bytes(replicas: usize) -> u64 {
    (replicas as u64).saturating_mul(JOURNALED_BYTES_PER_REPLICA).min(JOURNALED_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_leaves_an_eighth_and_never_gets_less_than_its_minimum() {
        let share = |others: u64, keyspaces| memory_share(96 * MIB, others * MIB, keyspaces) / MIB;
        assert_eq!([share(0, 1), share(16, 2), share(200, 2), share(200, 32)], [84, 70, 4, 2]);
    }
}
