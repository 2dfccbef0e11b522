//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A group's write counts as durable before the journal has synced it
    JournalAcknowledgesEarly,
    /// After a crash, a log gets only the first half of its journaled writes
    JournalReplayStopsEarly,
    /// The journal drops old rounds before every group has written them to its own log
    JournalDropsNeededRounds,
}

#[cfg(development)]
pub(crate) fn first_half(mut stream: storage::JournalStream) -> storage::JournalStream {
    stream.entries.truncate(stream.entries.len() / 2);
    stream
}
