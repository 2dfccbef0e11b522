//! Leads from words that people try, and that are no commands, to the commands that do the job.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};

/// They are not aliases, because each word has several meanings.
const HINTS: [(&str, &[&str]); 3] = [
    (
        "backup",
        &[
            "to back up every keyspace: althing snapshot save FILE",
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
    parse(root, &words.into_iter().map(Into::into).collect::<Vec<_>>())
        .unwrap_or_else(|error| with_hints(error).exit())
}

/// A noun without a verb shows what there is, as `althing members` does.
fn parse(mut root: Command, words: &[OsString]) -> Result<ArgMatches, Error> {
    let error = match root.try_get_matches_from_mut(words) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            ) =>
        {
            error
        }
        parsed => return parsed,
    };
    let with_verb = |verb: &str| root.try_get_matches_from_mut([words, &[verb.into()]].concat()).ok();
    let has_noun =
        |matches: &ArgMatches| matches.subcommand().is_some_and(|(_, noun)| noun.subcommand().is_some());
    ["list", "status"].into_iter().filter_map(with_verb).find(has_noun).ok_or(error)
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
    fn a_noun_alone_lists_or_shows_its_status() {
        let verb = |line: &str| {
            let matches = parse(command(), &Vec::from_iter(line.split(' ').map(OsString::from))).ok()?;
            matches.subcommand()?.1.subcommand_name().map(str::to_owned)
        };
        for noun in ["keyspace", "keyspace --json", "work", "saga", "users"] {
            assert_eq!(verb(&format!("althing {noun}")).as_deref(), Some("list"), "{noun}");
        }
        assert_eq!(verb("althing upgrade").as_deref(), Some("status"));
        assert_eq!(verb("althing snapshot"), None);
        assert!(parse(command(), &["althing".into()]).is_err());
    }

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
