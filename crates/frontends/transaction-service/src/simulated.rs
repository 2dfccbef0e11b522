//! Lets a simulator put a model in place of every SQL database.

use std::sync::{Arc, OnceLock};

pub use atomic_commit::{Outcome, Protocol};
use transaction_contract::address::Address;
pub use transaction_contract::address::Kind;
pub use transaction_contract::marker_table::{MarkerTable, Selection};
pub use transaction_contract::operation::{Action, Output};
pub use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, Ending, Enlistable, ErrorKind, InDoubt, Ledger, Participant,
    Prepared, Script, Standing,
};
pub use transaction_contract::xid::Xid;
pub use transaction_sql::Sweeper;

/// Creates the participant for a database's host and port.
pub type Driver = fn(&str, u16) -> Arc<dyn Participant>;

static DRIVER: OnceLock<Driver> = OnceLock::new();

/// Sets the driver of all simulated processes. Only the first call has an effect.
pub fn set_driver(driver: Driver) {
    DRIVER.get_or_init(|| driver);
}

pub(crate) fn database(address: &Address) -> Option<Arc<dyn Participant>> {
    let (host, port) = address.hosts.first().filter(|_| address.kind != Kind::Http)?;
    DRIVER.get().map(|driver| driver(host, *port))
}
