//! Makes mimalloc the global allocator of the program that links this crate.
//!
//! Every allocation passes through functions that are compiled in the crate that declares the allocator. A release build optimises
//! this crate, and does not optimise `althing`.

use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_page_max_reclaim};

/// A server allocates small objects all the time, and often frees them on another thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Has freed memory returned to the system within seconds. Call it before a second thread starts.
pub fn configure() {
    // A thread that frees a block of a page that it once filled takes that page back, by default without a limit. What other threads
    // then free there waits for the owner's next allocations, so an idle shard would keep all that is freed in the background.
    mimalloc::option_set(mi_option_page_max_reclaim, 16);
    // A second instead of four, since the memory budget refuses writes while too much is resident.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    // mimalloc looks for such memory only every so many allocations, which an idle process never makes.
    budget::memory::set_purge(|| mimalloc::collect(false));
}
