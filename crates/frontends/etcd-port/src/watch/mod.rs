//! The Watch service: events of keys and ranges, from history and as they happen (`etcd-api.md` §4.5).
//!
//! ```text
//!   node's applied events ──▶ Hub ── matches by key ──▶ one Queue a stream ──▶ gRPC stream
//!                              ▲ │ queue is full                  ▲
//!                 caught up    │ └──▶ lagging ── reads history ───┘
//!                              └───────────┘ (the stream's driver)
//! ```
//!
//! The hub, the queues and the index are in `watch_hub`; this module is the RPC and its tasks.
//!
//! Invariants:
//!
//! - `EveryEventOnce`: a watcher gets every event of its range from its start revision on, once, in revision order.
//! - `WholeRevisions`: all events of one revision are in one response, unless the watcher asked for fragments.
//! - `ProgressAfterEvents`: a progress response at revision r follows every event up to r.
//! - `BoundedWatchMemory`: memory depends on the number of watchers, not on how slow they are. A slow watcher keeps only the revision
//!   to resume from, and a page of history is read for it once its client has started on the previous page.
//! - `EncodeOnce`: an event is matched by a look-up of its key, and encoded once for all watchers.
//! - `NoEventAfterRevocation`: a client is sent no event that was written after it lost the permission to read the key.

mod chunks;
mod dispatch;
mod driver;
mod key_waiter;
mod replay;
mod service;

pub(crate) use dispatch::dispatch;
#[cfg(development)]
pub(crate) use driver::fuzzing as read_request;
pub(crate) use key_waiter::{Change, KeyWaiter};
pub(crate) use service::watch;
