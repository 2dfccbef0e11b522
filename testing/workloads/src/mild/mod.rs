//! What clients may expect under mild troubles: slow syncs, short pauses, and other clients that are slow or impatient.
//!
//! | part | what it does |
//! |---|---|
//! | [`neighbours`] | Clients that cause such troubles |
//! | [`refusals`] | No client of any workload gets an error or loses its connection, unless a fault explains it |
//! | [`WaitingClients`] | A client that waits is served in its turn, and a write that asks for no reply is not dropped |

pub mod neighbours;
pub mod refusals;
mod waiting_clients;

pub use waiting_clients::WaitingClients;
