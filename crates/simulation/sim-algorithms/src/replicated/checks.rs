//! Records the first violation of a run, and compares the replicas' state digests.

use std::collections::BTreeMap;

use sim_kernel::Violation;
use types::Slot;

#[derive(Default)]
pub(crate) struct Checks {
    pub(super) violation: Option<Violation>,
    pub(super) digests_compared: u64,
    digests: BTreeMap<Slot, u128>,
}

impl Checks {
    pub fn fail(&mut self, check: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { check, detail });
    }

    /// Checks that every replica has the same digest at a slot, whether it applied the log or installed a checkpoint (`SameState`).
    pub(super) fn compare_digest(&mut self, slot: Slot, digest: u128) {
        let Some(other) = self.digests.insert(slot, digest) else { return };
        self.digests_compared += 1;
        if other != digest {
            self.fail("SameState", format!("the digests at slot {slot} are {other:032x} and {digest:032x}"));
        }
    }
}
