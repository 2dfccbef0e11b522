//! The gateway's rows in the store, their API, its certificates and its snapshot file.
//!
//! ```text
//!   api ──▶ rows in `system` ◀──Link──▶ a gateway ──▶ snapshot file
//!                                           ▲
//!               files, ACME ──▶ Certificates
//! ```
//!
//! The release build does not optimise this crate. An `async fn` would be compiled with its caller, so futures are boxed here.

mod api;
mod certificates;
mod hosts;
mod in_doubt;
mod openapi;
mod passwords;
mod snapshot;
mod store;
mod util;

pub use api::{Api, ROUTES_PATH};
pub use certificates::{Acme, AcmeRows, ByName, Certificates, Directory, Issuer};
pub use in_doubt::AcmeOrders;
pub use openapi::gateway_ready;
pub use passwords::{find_hash, is_known_hash, verify_password};
pub use snapshot::{Snapshot, SnapshotFile};
pub use store::routes::PREFIX as ROUTES_PREFIX;
pub use store::{Link, Reply, Transport, wire};
pub use util::{digest, unix_seconds};
