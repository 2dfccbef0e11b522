//! The ZooKeeper scenario: the ZooKeeper machine on ZAB, with the server's own connections, watches and session timers.
//!
//! ```text
//!   client.rs ──packets──▶ member.rs (zookeeper_machine::Connection) ──▶ log ──▶ every replica's machine
//!       └── session.rs checks what it receives                            └── oracle.rs checks each new state
//! ```
//!
//! Clients belong to no node. They pipeline requests, idle, move to another member with writes still on their way, close their sessions,
//! and fall silent until those expire.

mod client;
mod member;
mod oracle;
mod renewals;
mod session;
mod workload;

pub(crate) use self::member::Member;
pub(crate) use self::oracle::INVARIANTS;
use crate::report::{Figure, Statistics};

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    vec![
        count("sessions_resumed", "sessions resumed on a new connection"),
        count("sessions_expired", "sessions expired"),
        count("sessions_closed", "sessions closed"),
        count("watch_events", "watch events"),
        count("installs", "checkpoints installed"),
        count("digests", "digests compared"),
    ]
}
