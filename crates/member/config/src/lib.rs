//! A member's configuration, from etcd's own flags, variables and files.
//!
//! ```text
//!   flags, ETCD_*, file ──▶ Settings ──▶ DataDir ──▶ Config
//! ```
//!
//! Not here: the flags of single front-ends are listed here, but `built-in` reads their values.

mod api;
pub mod backup;
mod budgets;
mod certificates;
pub mod check;
mod config;
mod data_dir;
mod discovery;
mod file;
pub mod flags;
#[cfg(development)]
pub mod fuzzing;
mod join;
pub mod key_file;
mod members;
pub mod ports;
pub mod settings;
mod shared;
mod tokens;
pub mod undecided;
pub mod url;
pub mod values;
pub mod yaml;

use std::path::Path;

pub use api::ApiSettings;
pub use config::{Config, outbound_proxies};
use data_dir::DataDir;
use discovery::discover;
pub use join::Join;
use report::failure::Failure;
use settings::Settings;
pub use shared::SharedSetting;
pub use tokens::JwtOptions;

/// Completes the settings with what the disk and DNS say. Writes nothing.
///
/// # Errors
/// A value cannot be read, or two contradict each other.
pub fn configure(settings: &mut Settings) -> Result<Config, Failure> {
    let data_dir = DataDir::choose(settings, Path::new(""))?;
    let mut config = Config::from_settings(settings, &data_dir)?;
    if !data_dir.is_used && discover(settings, &config.members)? {
        config = Config::from_settings(settings, &data_dir)?;
    }
    config.members.reconcile(settings, data_dir.is_used)?;
    Ok(config)
}
