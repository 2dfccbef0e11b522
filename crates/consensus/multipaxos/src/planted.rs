//! Known historical bugs that a test can plant, to prove that its checker notices them.

types::bank! {
    /// A promise leaves out what is chosen and executed, so that a leader that lags fills these slots anew (Paxi's
    /// `HandleP1a`).
    "P1" PromiseOmitsChosen,
    /// A new leader fills no gaps, and does not get beyond the first one (Paxi: "TODO nil gap?").
    "P2" LeavesGaps,
    /// An acceptor ignores candidates that lack something that it has executed (Summerset's snapshots).
    "P3" IgnoresWhoLags,
    /// An answer that arrives twice counts twice (OmniPaxos's ballot leader election).
    "P4" CountsPromisesTwice,
    /// A new leader takes the first value that it hears of for a slot, not the one of the highest ballot (atlasdb #1504,
    /// OCons #21: logs merged without regard to ballots).
    "P7" TakesFirstValue,
    /// A new leader proposes nothing of what others have accepted.
    "P7" IgnoresAccepted,
    /// A configuration is proposed while values below it are open, so that a later leader may find two that do not follow
    /// from each other.
    "R11" ConfiguresUnsettled,
    /// A configuration is accepted by who lacks what stands below it.
    "R11" AcceptsConfigurationsAhead,
    /// Values that are unreadable are taken for none ("Protocol-Aware Recovery", FAST'18).
    "A2" DamageIsBlank,
    /// A promise leaves before it is durable.
    "GATE" PromisesEarly,
    /// A candidate asks for promises before its ballot is durable.
    "GATE" PreparesEarly,
    /// A candidate counts its own promise before it is durable.
    "GATE" CountsOwnPromiseEarly,
    /// What was accepted beyond a gap is acknowledged before it is durable.
    "GATE" AcceptsAheadEarly,
}
