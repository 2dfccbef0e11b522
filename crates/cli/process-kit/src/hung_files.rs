//! Names the file that keeps a process from starting, as on a hung mount.
//!
//! The process goes on waiting. It cannot serve without its keys or its configuration, and a restart would hang at the same place.

use std::time::Duration;

use report::escape::controls;
use report::output;

use crate::notify;

const HUNG_AFTER: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// From now on, reports a file that does not answer in the log, and in `systemctl status`.
pub fn report_hung_files() {
    if let Err(error) = std::thread::Builder::new().name("hung-files".to_owned()).spawn(watch) {
        warn(&format!("files that hang will not be reported: {error}"));
    }
}

fn watch() {
    let mut reported = None;
    loop {
        std::thread::sleep(LOOK_EVERY);
        let hung = os::hung_file(HUNG_AFTER);
        if hung == reported {
            continue;
        }
        if let Some(path) = &hung {
            let status = format!("waiting for {}, which does not answer", controls(path.display()));
            notify::tell(&format!("STATUS={status}"));
            warn(&format!("{status}: check its file system"));
        } else {
            notify::tell("STATUS=");
        }
        reported = hung;
    }
}

/// The configuration file is read before the log exists.
fn warn(message: &str) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!("{message}");
    } else {
        output::warning(message);
    }
}
