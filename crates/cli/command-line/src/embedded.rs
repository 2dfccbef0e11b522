//! The commands inside another program, such as a simulator that runs several members in one process.

use std::io;
use std::process::ExitCode;

use clap::FromArgMatches;
use futures_util::future::BoxFuture;
use member_process::Host;

use crate::cli::{self, Cli, Command};
use crate::failure::{self, Failure};
use crate::serve;

/// Runs `althing` with these arguments. The caller sets up logging.
///
/// A member stops when `shutdown` completes, and calls `restart` to replace its process.
pub fn run(
    arguments: &[String],
    shutdown: BoxFuture<'static, &'static str>,
    restart: fn() -> io::Error,
) -> ExitCode {
    let run = || {
        let line = std::iter::once("althing").chain(arguments.iter().map(String::as_str));
        let matches = cli::command().try_get_matches_from(line).map_err(Failure::new)?;
        let cli = Cli::from_arg_matches(&matches).map_err(Failure::new)?;
        crate::check_options(&matches)?;
        match &cli.command {
            Command::Serve(args) if !args.only_checks => {
                serve::run(args, Host { start_logging: |_| Ok(()), shutdown, restart })
            }
            _ => crate::run(cli),
        }
    };
    failure::conclude(run())
}
