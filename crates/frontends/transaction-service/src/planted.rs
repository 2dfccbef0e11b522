//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A restored cluster rolls back a prepared branch that was decided after the backup
    RestorePresumesAbort,
    /// A transaction's messages are lost if the leader changes between its decision and its end
    DecisionOmitsMessages,
    /// An application that hangs keeps its rows locked after the time-out
    HungClientKeepsItsRows,
    /// An enlisted branch is shown as rolled back while it holds its rows
    RollbackIsPresumed,
    /// A guarded transaction commits although its lock was lost before the guard
    GuardOnlyReads,
    /// A lock that has expired or was broken counts as held while prepared transactions keep its key
    ExpiredLockGuards,
    /// A transaction keeps its rows until its time-out, although its guard's lock has passed on
    LostGuardStays,
    /// A lone keyspace commits before the record is durable, so its id can run again after a crash
    OnePhaseSkipsRecord,
    /// A commit in one phase whose answer was lost is called aborted, without asking the keyspace
    OnePhasePresumesAbort,
    /// A new leader takes the record that left together with the prepares for a decision to commit
    EarlyRecordCommits,
    /// The reads of one request share no barrier, but have none
    ReadsSkipBarrier,
    /// After a fork, an id without a record is called aborted
    LostIdIsAborted,
    /// After a fork, a client's id runs again although a database shows that it ran
    LostIdRunsAgain,
    /// An operator can roll back a branch whose sibling has committed
    SiblingIsIgnored,
    /// A sweep keeps no marker of a finished transaction
    MarkersGoAtOnce,
    /// A cluster on copied disks takes the original for a dead leader
    TwinIsIgnored,
    /// A transaction commits while a service that has joined it is still working
    UnfinishedPartCommits,
    /// A `begin` does not look for earlier attempts at its id
    OwnIdCommitsTwice,
    /// A client's id is only in the coordinator's records, so it commits again once those are lost
    KeyIsNotWritten,
    /// A client's id is forgotten together with its record, so a late repetition commits again
    IdExpiresWithRecord,
    /// A second try aborts the first, although that one is not silent
    SecondTryNeverWaits,
    /// An application's vote counts although its database has failed over since
    VoteOutlivesItsServer,
    /// Messages are delivered in the order in which their transactions end, not in that of their commits
    OutboxOrdersByEnd,
}
