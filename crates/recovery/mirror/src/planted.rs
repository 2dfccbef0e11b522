//! Known bugs that the simulator can plant.

use recovery_core::mirror::{Phase, Role};

sim_hooks::bugs! {
    /// The source of a switchover says that it has stopped writing, and goes on
    SwitchoverWithoutFreeze,
    /// A switchover does not fetch what the source wrote just before it stopped
    SwitchoverWithoutLastCut,
    /// The source of a switchover takes writes again before the mirror has decided
    FrozenSourceGivesUp,
    /// A source leaves an entry out of each long answer to its mirror
    MirrorDropsEntry,
    /// A promotion opens the keyspaces without applying the cut that it names
    PromotionSkipsRelayLog,
    /// A restarted source takes writes without asking its mirrors whether one was promoted
    RestartedSourceDoesNotAsk,
    /// A forced promotion does not raise revisions, so fences and zxids repeat
    PromotionWithoutBump,
    /// A repaired source serves a mirror of its earlier history, which then loses the writes that only it has
    MirrorFollowsAFork,
}

pub(crate) fn given_up(mirror: Role) -> Role {
    match mirror.phase {
        Phase::Switching => mirror.give_up(String::new()).role().clone(),
        _ => mirror,
    }
}
