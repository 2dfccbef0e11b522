//! The data structures behind watches: the hub that matches events with watchers, the send queues, and the cache of history.
//!
//! They need no server and no node. `watch` drives them, and lists their invariants.

pub(crate) mod frame;
pub(crate) mod hub;
pub(crate) mod index;
pub(crate) mod page_cache;
pub(crate) mod queue;
pub(crate) mod ranges;
#[cfg(test)]
mod tests;
pub(crate) mod wakeups;
pub(crate) mod watcher;
pub(crate) mod watcher_table;
