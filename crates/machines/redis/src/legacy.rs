//! What commands did in older versions. A log of such a version must replay alike, so nothing here may change.

use crate::state::State;
use crate::usage;

/// The usage of a key whose value is replaced, without `Feature::OverwriteKeepsFrequency`: it starts again as a new key's.
pub(crate) fn usage_after_overwrite(state: &State) -> u32 {
    usage::of_new_key(&state.settings, state.now_ms)
}
