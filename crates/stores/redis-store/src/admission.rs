//! Refuses writes for which a member has no memory or disk, before they reach the log.

use budget::memory::{admit_logged, admit_write};
use budget::{Shortage, disk};
use redis_machine::{Request, Route, Spec, flag, table};

/// Admits a command to `keyspace`. Those that only remove data always pass.
///
/// # Errors
/// What is short.
pub fn admit_command(keyspace: &str, spec: &Spec) -> Result<(), Shortage> {
    if spec.has(flag::GROWS) {
        admit_write(keyspace)?;
    } else if fills_the_log(spec) {
        admit_logged(keyspace)?;
    }
    Ok(())
}

/// Admits what another member has forwarded. That one hears of this member's disk only after a moment.
pub(crate) fn admit_forwarded(request: &Request) -> Result<(), Shortage> {
    if disk::shortage(0).is_some() && takes_space(request) { disk::admit_write() } else { Ok(()) }
}

fn takes_space(request: &Request) -> bool {
    match request {
        Request::Batch(batch) => {
            let (mut cursor, mut args, mut found) = (batch.commands.cursor(), Vec::new(), false);
            while !found && cursor.read(&mut args) {
                found = table().resolve(&args).is_ok_and(|spec| spec.has(flag::GROWS) || fills_the_log(spec));
            }
            found
        }
        Request::Memcached(batch) => batch.operations.iter().any(|it| {
            matches!(
                it.action,
                redis_machine::memcached::Action::Store(_) | redis_machine::memcached::Action::Join(..)
            )
        }),
        Request::Part(_) => true,
        _ => false,
    }
}

/// The machine stops these at the quota, but their arguments would still be written.
fn fills_the_log(spec: &Spec) -> bool {
    spec.route() == Route::Log && matches!(spec.name, "eval" | "evalsha" | "fcall" | "publish" | "spublish")
}
