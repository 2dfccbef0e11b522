//! What every long-running command needs from its process: a log, signals, a runtime, and notices to systemd.
//!
//! The runtimes' loops and the audit log are on the requests' path, so this crate is optimised for speed.

mod hung_files;
pub mod logging;
pub mod notify;
mod resources;
mod signals;

pub use hung_files::report_hung_files;
pub use resources::{block_on, raise_file_limit, server_runtime};
pub use signals::shutdown_requested;

/// What a development build says about itself. `None` in a release.
pub const DEVELOPMENT_NOTICE: Option<&str> = if cfg!(development) {
    Some("this is a development build, which is slow; for the fast one, run: cargo build --release")
} else {
    None
};
