//! The names of the unknown commands that clients keep sending. They are a client's text, so no metric or condition has them.

use std::sync::Mutex;

use types::sync::lock;

/// So many names are counted at a time, and so many are logged in all.
const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 40;

/// A name is shown once it has come this often. A typing mistake, or a password in the wrong window, comes less often.
const REPEATS_MIN: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct UnknownCommands(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    counts: Vec<(String, u64)>,
    logged: usize,
}

impl UnknownCommands {
    /// Counts a command that could not be identified, unless only its subcommand is unknown.
    #[cold]
    pub(crate) fn note(&self, keyspace: &str, name: &[u8]) {
        let is_word = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte));
        if !is_word
            || !(1..=NAME_BYTES_MAX).contains(&name.len())
            || redis_machine::table().named(name).is_some()
        {
            return;
        }
        let name = String::from_utf8_lossy(name).to_ascii_uppercase();
        let State { counts, logged } = &mut *lock(&self.0);
        let Some((_, count)) = counts.iter_mut().find(|(known, _)| *known == name) else {
            // The rarest gives way, so that early noise cannot hide an application that comes later.
            if counts.len() == NAMES_MAX
                && let Some(rarest) = (0..NAMES_MAX).min_by_key(|place| counts[*place].1)
            {
                counts.remove(rarest);
            }
            counts.push((name, 1));
            return;
        };
        *count += 1;
        if *count == REPEATS_MIN && *logged < NAMES_MAX {
            *logged += 1;
            tracing::warn!(keyspace, command = name, "clients keep sending an unknown Redis command");
        }
    }

    /// Each name with its count.
    pub(crate) fn repeated(&self) -> Vec<(String, u64)> {
        lock(&self.0).counts.iter().filter(|(_, count)| *count >= REPEATS_MIN).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_name_is_shown_and_noise_does_not_hide_it() {
        let unknown = UnknownCommands::default();
        for round in 0..100 {
            for name in [format!("typo{round}").as_str(), "json.get", "{not a name}", "config"] {
                unknown.note("redis", name.as_bytes());
            }
        }
        assert_eq!(unknown.repeated(), [("JSON.GET".to_owned(), 100)]);
    }
}
