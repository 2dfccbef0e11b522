//! The size of memory's pages.

/// Has this process, and those that it starts, use small pages only.
///
/// The allocator asks the system for huge ones, and gives a thread a fresh page for each size of things that it needs. Two megabytes
/// are cleared for a few kilobytes then, which took two thirds of a busy server's time.
pub fn stay_small() {
    os::disable_huge_pages();
}
