//! PostgreSQL, MySQL and MariaDB as participants of the transaction coordinator.
//!
//! [`Postgres`] and [`Mysql`] implement the traits of `transaction-contract`. Not here: the decisions, and any row in `system`.

mod endpoint;
mod expiry;
mod mysql;
mod parameter;
mod pool;
mod postgres;
mod rounding;
mod rows;
mod server_check;
mod settings;
mod shared_read;
mod statement;
mod sweep;
mod tokens;
mod zone;

pub use endpoint::Endpoint;
pub use mysql::Mysql;
pub use postgres::Postgres;
pub use settings::{Settings, SettingsChange};
pub use sweep::{Sweeper, has_marker};
