//! A member's routes for operators, and the diagnosis behind `althing doctor`.
//!
//! Not here: flags and printing, and the messages that clients share (`client`).

mod credentials;
pub mod doctor;
mod keyspace;
mod openapi;
mod permissions;
mod planted;
mod rdb;
mod upgrade;

pub use credentials::CredentialRoutes;
pub use doctor::DoctorRoutes;
pub use keyspace::{KeyspaceRoutes, LoadRoutes, PlacementRoutes, ReshardRoutes};
pub use permissions::PermissionReview;
pub use rdb::RdbRoutes;
pub use upgrade::UpgradeRoutes;
