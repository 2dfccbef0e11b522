//! Tells the ports when a mirror takes this cluster's place.

use std::mem::discriminant;

use state_machine::mirror::Mode;

use crate::Context;

/// Returns when the member's replica of group 0 stops.
pub(crate) async fn follow(context: Context) {
    let mut mirroring = context.keyspaces.default_store().mirroring();
    let mut known = None;
    loop {
        let mode = mirroring.borrow_and_update().as_ref().map(|mirroring| mirroring.mode).unwrap_or_default();
        if known.replace(mode).is_some_and(|before| sends_listeners_away(before, mode)) {
            context.host.shutdown().lifecycle().note_replaced();
        }
        if mirroring.changed().await.is_err() {
            return;
        }
    }
}

/// A client may come back while a switchover has frozen this cluster, so the step after the freeze counts as well.
fn sends_listeners_away(before: Mode, now: Mode) -> bool {
    now != Mode::Writable && discriminant(&before) != discriminant(&now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_away_from_being_the_primary_sends_listeners_away() {
        use Mode::{Copying, Following, Frozen, Writable};
        for (before, now, expected) in [
            (Writable, Frozen, true),
            (Frozen, Following, true),
            (Writable, Copying(0), true),
            (Copying(0), Copying(1), false),
            (Following, Following, false),
            (Following, Writable, false),
            (Frozen, Writable, false),
        ] {
            assert_eq!(sends_listeners_away(before, now), expected, "{before:?} to {now:?}");
        }
    }
}
