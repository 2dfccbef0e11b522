// Included by the `planted` module of the crates in this folder. They may import only `base`, and not each other.

/// The bug that a core has. Empty in a release build.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bugs {
    #[cfg(development)]
    pub planted: Option<Planted>,
}

#[cfg(development)]
pub(crate) fn is_planted(bugs: &Bugs, bug: Planted) -> bool {
    bugs.planted == Some(bug)
}
