//! Makes mimalloc the global allocator of the program that links this crate.
//!
//! Every allocation passes through functions that are compiled in the crate that declares the allocator. A release build optimises
//! this crate, and does not optimise `althing`.

/// A server allocates small objects all the time, and often frees them on another thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
