//! Estimates the memory that a request takes on its member, from its arrival to its reply.

use budget::Shortage;
use budget::memory::{Reservation, check_reservation};
use redis_machine::{Commands, Error, Result};

/// A single command up to this size on the wire is spared the estimate.
pub(crate) const SMALL_COMMAND_BYTES: usize = 1 << 20;

/// The batch, its parts in the machine, their concatenation, and the stored values.
const COPIES: usize = 4;

/// Its place in the port's and in the machine's list of arguments, and a share of a stored key's overhead.
const ARGUMENT_BYTES: usize = 48;

/// What a transaction remembers of a command for its statistics, and a short reply.
const COMMAND_BYTES: usize = 48;

/// Adds a command to the reservation for `what`.
///
/// # Errors
/// The member has no memory for it.
#[inline]
pub(crate) fn reserve(reservation: &mut Reservation, args: &[&[u8]], what: &str) -> Result {
    let cost = cost(Commands::size_of(args), args.len());
    reservation.add(cost, what).map_err(refusal)
}

/// Checks a command that is still arriving, and has announced `bytes` in so many `arguments`.
///
/// # Errors
/// The member has no memory for it.
pub(crate) fn check_announced(bytes: usize, arguments: usize) -> Result {
    check_reservation(cost(bytes, arguments), "a Redis request").map_err(refusal)
}

/// The error for a request that this member has no memory for. Clients stay after `OOM`, so a member that has withdrawn does not say that.
pub(crate) fn refusal(shortage: Shortage) -> Error {
    Error::with_code(if budget::withdrawal::sends_clients_away() { "CLUSTERDOWN" } else { "OOM" }, shortage)
}

fn cost(bytes: usize, arguments: usize) -> usize {
    COPIES * bytes + ARGUMENT_BYTES * arguments + COMMAND_BYTES
}
