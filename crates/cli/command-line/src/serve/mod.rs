//! `althing serve`, which takes etcd's own flags. The crate `member-process` does the work.

mod args;
#[cfg(development)]
pub mod fuzzing;

use config::settings::{self, Settings};
use member_process::Host;
use report::failure::Outcome;

pub use args::{ServeArgs, command_line};

/// Serves in `host` until it is told to stop, or only checks the configuration.
///
/// # Errors
/// A configuration that cannot be served, or a failure while serving.
pub fn run(args: &ServeArgs, host: Host) -> Outcome {
    if args.version && !args.only_checks {
        return crate::version::print_as_etcd();
    }
    args.check()?;
    let settings = Settings::gather(&args.given, args.config_file.as_deref(), settings::environment()?)?;
    args.check_client_flags(&settings)?;
    if args.only_checks {
        return member_process::check(settings);
    }
    member_process::run(settings, &|is_secure| args.join_login.read(is_secure), host)
}
