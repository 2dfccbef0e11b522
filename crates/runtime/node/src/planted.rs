//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A write that is slow to cross a narrow link is sent again and again
    SlowWritesAreRepeated,
    /// A restarted member serves its old state before it has caught up
    OldStateAfterRestart,
    /// A restarted replica of a memory-only keyspace votes as if it still had its log
    MemoryReplicaVotesAtOnce,
    /// A restart that replays the log in pieces leaves out every fourth entry
    ReplaySkipsEntries,
    /// After a leader's clock was ahead, nothing expires until real time catches up
    ClockFreezesExpiry,
    /// A member that wakes from a pause proposes the commands that waited in it, although their clients have left
    ThawRunsAbandonedCommands,
    /// A write that has waited behind late entries is refused as busy, and takes effect all the same
    RefusedWriteRuns,
    /// A checkpoint that was spilled to disk ends with its next chunk
    SpillEndsEarly,
    /// A replica loads a peer's state and goes on, although that state is not on its disk
    InstallIsNotDurable,
}

#[cfg(development)]
pub(crate) use wrong::{keep_vote, repeating_slow_commands, without_every_fourth};

#[cfg(development)]
mod wrong {
    use consensus::{Recovered, SubmitterConfig};
    use state_machine::Content;
    use types::{Epoch, NodeId, SlotState};

    use crate::driven::Driven;

    pub(crate) fn repeating_slow_commands(config: SubmitterConfig) -> SubmitterConfig {
        SubmitterConfig { planted: Some(consensus::Planted::RepeatsSlowCommands), ..config }
    }

    pub(crate) fn keep_vote<P: Driven>(disk: &mut Recovered<P>, NodeId(id): NodeId) {
        disk.meta = SlotState::Ok(P::initial_meta(id | 1));
        disk.tail_damaged = false;
    }

    pub(crate) fn without_every_fourth(mut entries: Vec<(Epoch, Content)>) -> Vec<(Epoch, Content)> {
        entries.iter_mut().step_by(4).for_each(|(_, content)| *content = Content::Nothing);
        entries
    }
}
