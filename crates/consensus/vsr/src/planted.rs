//! Known historical bugs that a test can plant, to prove that its checker notices them.

types::bank! {
    /// A replica truncates its uncommitted entries before a state transfer, as the paper says, and then joins a view change
    /// (Vanlightly's `VSR.tla`: three view changes lose a committed operation).
    "V1" CutsBeforeAsking,
    /// A replica that restarts does not know which history it has (the paper's recovery without disks: Michael et al.,
    /// DISC'17).
    "V2" ForgetsLogView,
    /// A primary leads before it is durable that it took over the history (TigerBeetle #2253).
    "V3" LeadsEarly,
    /// A backup acknowledges the history of a view without having noted that it took it over (TigerBeetle #2253).
    "V3" TakesOverLate,
    /// A backup that adopts a shorter log keeps its own entries beyond it, and later appears more up to date than replicas that
    /// continued that log (found by simulator seed 37272).
    "V3" KeepsRest,
    /// The new primary begins with its own history, whatever the others have (the kind of mistake that DoViewChange is for).
    "V3" BeginsWithItsOwn,
    /// The longest history wins, whichever view it is from.
    "V3" ComparesLength,
    /// The history of the latest view wins, however short.
    "V3" ComparesView,
    /// A damaged replica counts in the quorum of a new view, however much it lost ("Protocol-Aware Recovery", FAST'18).
    "A2" CountsDamaged,
    /// A backup that granted the primary a lease joins a view change before it expires, while lease reads go on.
    "R13" BreaksPromise,
    /// DoViewChange leaves before the view is durable.
    "GATE" JoinsEarly,
}
