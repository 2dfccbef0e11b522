//! A member that has run out of something *withdraws*, if the others have room: it is not ready, and its clients go to them.
//!
//! This module says what is exhausted, and holds the decision for the ports. The member makes it, because that needs its peers.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use types::sync::lock;

use crate::{Resource, Shortage, descriptors, disk, memory};

sim_hooks::process_local! {
    static CAUSE: Mutex<Option<Shortage>> = Mutex::new(None);
    static SENDS_CLIENTS_AWAY: AtomicBool = AtomicBool::new(false);
}

/// This member has withdrawn. The request had no effect, and another member would serve it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this member sends its clients to the others: {0}")]
pub struct Withdrawn(pub Shortage);

/// What makes this member refuse ordinary requests or connections, whatever the other members do.
pub fn exhausted() -> Option<Shortage> {
    let is_withdrawn = cause().is_some_and(|cause| cause.resource == Resource::Memory);
    let of = |resource, cause: Option<String>| cause.map(|cause| Shortage { resource, cause });
    // With `--disk-reserve 0` a full disk refuses nothing. Its writes wait, and its replicas stall.
    of(Resource::Disk, disk::shortage(0).filter(|_| disk::is_full()))
        .or_else(|| of(Resource::Memory, memory::exhaustion(is_withdrawn)))
        .or_else(|| of(Resource::Descriptors, descriptors::exhaustion()))
}

/// Whether this member could take over another's clients.
pub fn has_room() -> bool {
    disk::shortage(0).is_none() && memory::has_headroom() && exhausted().is_none()
}

/// Records why the member has withdrawn, or that it has not.
pub fn set(cause: Option<Shortage>) {
    // Without descriptors, it still serves the connections that it has.
    SENDS_CLIENTS_AWAY.store(cause.as_ref().is_some_and(|it| it.resource != Resource::Descriptors), Relaxed);
    *lock(&CAUSE) = cause;
}

/// Why the member has withdrawn, if it has. It must then get no new clients, and lead nothing.
pub fn cause() -> Option<Shortage> {
    lock(&CAUSE).clone()
}

/// Whether the clients that are connected must leave too.
#[inline]
pub fn sends_clients_away() -> bool {
    SENDS_CLIENTS_AWAY.load(Relaxed)
}

/// Admits a client's request for data. Ask this before any budget, whose refusal a client would take for the cluster's.
///
/// # Errors
/// The member [sends its clients away](sends_clients_away).
#[inline]
pub fn admit() -> Result<(), Withdrawn> {
    if !sends_clients_away() {
        return Ok(());
    }
    cause().map_or(Ok(()), |cause| Err(Withdrawn(cause)))
}
