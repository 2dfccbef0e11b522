//! Reports a failed assertion in the simulated code as a broken invariant, like a failure of `check_all_invariants`.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use sim_kernel::Violation;
use types::{BrokenInvariant, NodeId};

/// Runs `step` on behalf of `node`. A panic that is not a failed `assert_invariant!` passes through.
pub(crate) fn catch_assertion<T, E: From<Violation>>(
    node: NodeId,
    step: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| {
        let Some(broken) = BrokenInvariant::from_panic(&*panic) else { resume_unwind(panic) };
        Err(Violation { check: "invariant of the core", detail: format!("{node:?}: {broken}") }.into())
    })
}
