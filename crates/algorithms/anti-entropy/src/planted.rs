//! Bugs that a test can plant, to prove that the checks notice them. No shipped build has them.

/// A deliberate bug in the core.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Of two concurrent values with the same timestamp, a merge keeps the one that arrived first.
    TiesByArrival,
    /// Replicas never compare their Merkle trees.
    NoAntiEntropy,
    /// A node writes under its member id, so it issues old dots again after losing its disk.
    ReusesDotsAfterWipe,
    /// A write replaces values only if its context covers the key's whole version vector.
    VectorsWithoutDots,
    /// Each node drops its tombstones on a timer, without asking the others.
    DropsTombstonesByAge,
    /// Strict quorums count stand-ins.
    CountsStandIns,
    /// Repair fetches every record, whatever the hashes say.
    FullExchange,
    /// Answers leave before the writes that they report are durable.
    AcksBeforeDurable,
    /// A tombstone is removed although a stand-in still holds the key.
    ReapsDespiteHints,
    /// Messages that were sent before a tombstone was removed are still accepted afterwards.
    NoFence,
    /// A reset or a delete removes a counter's entries without recording their totals.
    ResetForgetsTotals,
    /// A delta has its writer's whole version vector, so a replica that has missed a write takes it for removed.
    DeltaClaimsAllDots,
    /// Each node removes its expired keys without asking the others, who may have extended a deadline.
    SweepsAlone,
    /// A node judges deadlines by its own clock.
    ExpiresByOwnClock,
    /// A node that cannot tell whether a deadline has passed takes its writes to come before it.
    WritesWithUncheckedClock,
    /// A replica applies each copy of an update that the network has duplicated.
    AppliesDuplicates,
    /// The first replica that answers decides how many members a set has.
    CountsAtOneReplica,
}

include!("../../planted.rs");
