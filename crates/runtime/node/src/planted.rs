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
    /// A leader whose virtual machine was paused reads by its old lease, although its wall clock shows the pause
    LeaseTrustsOneClock,
    /// A write whose client has left is proposed again, to a new leader or after a timeout
    RetryWithoutClient,
    /// A replica acknowledges and answers a write before its log has synced it
    AnswerBeforeSync,
    /// A write that has waited behind late entries is refused as busy, and takes effect all the same
    RefusedWriteRuns,
    /// A write that a long script has held up polls for the shard, and loses it to the next script again and again
    HeldWritesPoll,
    /// Writes whose clients wait are refused, because other clients have left
    DeparturesShedOthers,
    /// A checkpoint that was spilled to disk ends with its next chunk
    SpillEndsEarly,
    /// A replica loads a peer's state and goes on, although that state is not on its disk
    InstallIsNotDurable,
    /// A copy of the disk of a member that is down starts at another address, although no operator has confirmed a move
    CopyTakesThePlace,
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

/// Simulated clusters seldom have late entries or a large state, so tests of this crate catch the bugs that need those.
#[cfg(test)]
pub(crate) mod tests {
    #[cfg(development)]
    const VARIABLE: &str = "SIM_TEST_PLANTS";

    pub(crate) fn plant_if_asked() {
        #[cfg(development)]
        if let Ok(bug) = std::env::var(VARIABLE) {
            sim_hooks::simulated::plant(&bug);
        }
    }

    /// A bug is planted in a whole process, so each test runs in one of its own.
    #[cfg(development)]
    #[test]
    fn tests_fail_where_bugs_are_planted() {
        for (bug, test, complaint) in [
            (
                "refused-write-runs",
                "a_write_that_is_refused_behind_a_stalled_entry",
                "a refused write has run",
            ),
            ("spill-ends-early", "a_spilled_checkpoint_has_the_same_chunks", "left == right"),
            ("install-is-not-durable", "a_lagging_or_damaged_member_gets_the_state", "damaged: false"),
        ] {
            let program = std::env::current_exe().unwrap();
            #[expect(clippy::disallowed_methods, reason = "a bug is planted for a whole process")]
            let run = std::process::Command::new(program)
                .args([test, "--nocapture"])
                .env(VARIABLE, bug)
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&run.stderr);
            assert!(!run.status.success() && said.contains(complaint), "{bug}: {said}");
        }
    }
}
