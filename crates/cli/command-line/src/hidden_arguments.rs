//! Takes secrets out of the command line, since every user of the machine can read it with `ps`, and a member, a lock or an import
//! runs for hours.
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

use crate::{cli, output, serve};

/// The flags whose values are logins.
const LOGIN_FLAGS: [&str; 5] =
    ["--follower-login", "--password", "--sentinel-login", "--source-user", "--user"];

/// Returns the command line as it was typed. If that shows a password, the process first starts again with one that does not.
pub fn conceal(words: Vec<OsString>) -> Vec<OsString> {
    if let Some(typed) = restored(&words, &|name| std::env::var_os(name)) {
        return typed;
    }
    let shown = masked(&words);
    if shown == words {
        return words;
    }
    // A usage error quotes an argument, so the masked line is the one that gets it.
    cli::hints::matches(cli::command(), serve::command_line(shown.clone()));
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
        "cannot hide a secret from `ps`, so give it in a variable or a file: {error}"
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

/// Whether it is a URL, alone or as in `--flag=URL`. Other words stay, since a masked statement or JSON might not parse.
fn is_url(word: &str) -> bool {
    let value =
        word.strip_prefix("--").and_then(|flag| flag.split_once('=')).map_or(word, |(_, value)| value);
    let is_scheme = |start: &str| start.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | ':'));
    value.split_once("://").is_some_and(|(start, _)| is_scheme(start))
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
        } else if is_url(&word) {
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
            ("althing lock job --user root:swordfish", "althing lock job --user xxxxx"),
            (
                "althing serve --trace-export=http://h/?key=swordfish",
                "althing serve --trace-export=http://h/?key=xxxxx",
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
        for line in
            [r#"althing tx run --call pay:{"to":"a@b"}"#, "althing serve --listen=redis=tls://h:1?auth=none"]
        {
            assert_eq!(masked(&words(line)), words(line));
        }
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }
}
