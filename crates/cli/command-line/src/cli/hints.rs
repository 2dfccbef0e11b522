//! Leads from words that people try, and that are no commands, to the commands that do the job.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};

/// They are not aliases, because the commands need a choice: `snapshot save` alone saves only one keyspace.
const HINTS: [(&str, &[&str]); 3] = [
    (
        "backup",
        &[
            "to back up every keyspace: althing snapshot save --all DIR",
            "to list the backups of a destination: althing snapshot list DESTINATION",
        ],
    ),
    (
        "restore",
        &[
            "to restore a backup, or one keyspace of it: althing snapshot restore SOURCE",
            "to start a new cluster from a destination: althing serve --restore-from DESTINATION",
        ],
    ),
    (
        "health",
        &["to examine the cluster: althing doctor", "to see whether each endpoint answers: althing status"],
    ),
];

/// Parses a command line, or prints the help or the error, and exits.
pub fn matches(root: Command, words: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> ArgMatches {
    root.try_get_matches_from(words).unwrap_or_else(|error| with_hints(error).exit())
}

/// The hints replace clap's list of commands that are spelled alike.
fn with_hints(mut error: Error) -> Error {
    let word = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    let found = HINTS.iter().find(|(tried, _)| word.as_deref() == Some(*tried));
    if let Some((_, hints)) = found.filter(|_| error.kind() == ErrorKind::InvalidSubcommand) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(hints.iter().map(StyledStr::from).collect()),
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    #[test]
    fn each_word_leads_to_commands_that_exist_and_to_no_others() {
        let mut root = command();
        for (word, hints) in HINTS {
            let text =
                with_hints(root.try_get_matches_from_mut(["althing", word, "x"]).unwrap_err()).to_string();
            assert!(!text.contains("remove") && !text.contains("similar"), "{text}");
            for hint in hints {
                assert!(text.contains(hint), "{text}");
                root.try_get_matches_from_mut(hint.split_once(": ").unwrap().1.split(' ')).unwrap();
            }
        }
    }
}
