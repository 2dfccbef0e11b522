//! Takes passwords out of the command line of the commands that log in to another system, since every user of the machine can read
//! it with `ps`, and an import runs for hours.
//!
//! ```text
//!   althing import redis://:pw@h ──exec──▶ althing import redis://:xxxxx@h     with ALTHING_ARGUMENT_2=redis://:pw@h
//! ```
//!
//! Only a process's owner can read its environment. `exec` keeps the process id, and needs neither `unsafe` nor Linux.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use secret::{HIDDEN, SecretUrl};

use crate::{cli, output};

const COMMANDS: [&str; 5] = ["assess", "compare", "fallback", "import", "snapshot"];

/// The flags whose values are logins.
const LOGIN_FLAGS: [&str; 5] =
    ["--follower-login", "--password", "--sentinel-login", "--source-user", "--user"];

/// Returns the command line as it was typed. If that shows a password, the process first starts again with one that does not.
pub fn conceal(words: Vec<OsString>) -> Vec<OsString> {
    if let Some(typed) = restored(&words, &|name| std::env::var_os(name)) {
        return typed;
    }
    let shown = masked(&words);
    if shown == words || !has_source(&shown) {
        return words;
    }
    // A usage error quotes an argument, so the masked line is the one that gets it.
    cli::hints::matches(cli::command(), &shown);
    let originals = words.iter().enumerate().filter(|(index, word)| **word != shown[*index]);
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .arg0(&shown[0])
            .args(&shown[1..])
            .envs(originals.map(|(index, word)| (variable(index), word)))
            .exec(),
        Err(error) => error,
    };
    output::warning(format_args!(
        "cannot hide the password from `ps`, so prefer ALTHING_SOURCE_USER: {error}"
    ));
    words
}

/// The typed line, if `words` is its masked form. A stray variable therefore changes nothing.
fn restored(words: &[OsString], lookup: &dyn Fn(&str) -> Option<OsString>) -> Option<Vec<OsString>> {
    let original =
        |(index, word): (usize, &OsString)| lookup(&variable(index)).unwrap_or_else(|| word.clone());
    let typed = Vec::from_iter(words.iter().enumerate().map(original));
    (typed != words && masked(&typed) == words).then_some(typed)
}

fn variable(index: usize) -> String {
    format!("ALTHING_ARGUMENT_{index}")
}

fn has_source(words: &[OsString]) -> bool {
    let matches = cli::command().ignore_errors(true).try_get_matches_from(words);
    matches.is_ok_and(|matches| matches.subcommand_name().is_some_and(|name| COMMANDS.contains(&name)))
}

/// Masking a masked line changes nothing, so the process starts again at most once.
fn masked(words: &[OsString]) -> Vec<OsString> {
    let mut shown = words.to_vec();
    for index in 1..words.len() {
        let word = words[index].to_string_lossy();
        if LOGIN_FLAGS.iter().any(|flag| words[index - 1] == *flag) && !word.starts_with('-') {
            shown[index] = HIDDEN.into();
        } else if let Some((flag, _)) = word.split_once('=').filter(|(flag, _)| LOGIN_FLAGS.contains(flag)) {
            shown[index] = format!("{flag}={HIDDEN}").into();
        } else if word.rsplit_once('@').is_some_and(|(login, _)| login.contains(':')) {
            shown[index] = SecretUrl::new(word).to_string().into();
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_login_is_masked_and_comes_back() {
        for (typed, shown) in [
            (
                "althing import --follow redis://ann:swordfish@h:1",
                "althing import --follow redis://ann:xxxxx@h:1",
            ),
            ("althing assess consul://swordfish@h", "althing assess consul://xxxxx@h"),
            ("althing assess redis://:sword/fish@h", "althing assess redis://:xxxxx@h"),
            ("althing import h:1 --source-user root:swordfish", "althing import h:1 --source-user xxxxx"),
            ("althing --user=root:swordfish compare h:1", "althing --user=xxxxx compare h:1"),
            ("althing fallback status redis://:swordfish@h", "althing fallback status redis://:xxxxx@h"),
        ] {
            let (typed, shown) = (words(typed), words(shown));
            assert_eq!(masked(&typed), shown);
            assert_eq!(masked(&shown), shown);
            assert!(has_source(&shown), "{shown:?}");
            let lookup =
                |name: &str| Some(typed[(0..typed.len()).find(|index| variable(*index) == name)?].clone());
            assert_eq!(restored(&shown, &lookup), Some(typed.clone()));
        }
    }

    #[test]
    fn other_lines_are_left_alone() {
        let plain = words("althing import --keyspace jobs dump@2.rdb redis://h:1");
        assert_eq!(masked(&plain), plain);
        assert_eq!(restored(&plain, &|_| Some("stray".into())), None);
        assert!(!has_source(&words("althing put import redis://:xxxxx@h")));
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }
}
