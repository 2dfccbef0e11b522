//! What the fuzz targets reach of a server's command line.

use std::ffi::OsString;

use clap::{Args, Command, FromArgMatches};
use config::Config;
use config::settings::Settings;

use super::args::{ServeArgs, command_line};
use crate::client::ClientArgs;

/// Flags and variables make a configuration or are refused. A line is an argument, or if it begins with `ETCD_` and
/// has an `=`, a variable.
///
/// # Panics
/// As said.
pub fn flags(text: &str) {
    let (variables, arguments): (Vec<_>, Vec<_>) =
        text.lines().partition(|line| line.starts_with("ETCD_") && line.contains('='));
    let variables = variables.iter().filter_map(|line| line.split_once('='));
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let words = ["althing", "serve"].into_iter().chain(arguments).map(OsString::from);
    let command = ServeArgs::augment_args(Command::new("serve")).args(ClientArgs::options());
    let Ok(matches) = command.try_get_matches_from(command_line(words).into_iter().skip(1)) else {
        return;
    };
    let Ok(args) = ServeArgs::from_arg_matches(&matches) else { return };
    config::fuzzing::given(&args.given, &variables, read_options);
}

/// A configuration file's settings make a configuration or are refused.
///
/// # Panics
/// As said.
pub fn config_file(text: &str) {
    config::fuzzing::config_file(text, read_options);
}

/// A refusal is as good as a result; only a panic is a fault.
fn read_options(settings: &Settings, config: &Config) {
    built_in::Options::from_settings(settings, config).ok();
}
