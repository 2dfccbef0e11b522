//! The lines of the audit log. Each has the user and the address, is of bounded length, and has clients' text in quotes.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

/// The most bytes of one field, before quoting.
const FIELD_BYTES_MAX: usize = 512;
/// Lines about refusals that one address may cause in a [`WINDOW`]. Anybody can be refused a million times a second.
const REFUSALS_MAX: u64 = 100;
const WINDOW: Duration = Duration::from_secs(1);

/// Writes one line.
pub(super) fn write(message: &str, address: IpAddr, user: Option<&str>, what: impl fmt::Display) {
    let (user, what) = (bounded(user.unwrap_or_default()), bounded(what));
    tracing::info!(target: "audit", user, address = %address.to_canonical(), what, "{message}");
}

/// Counts the refusals of each address in the current window.
#[derive(Default)]
pub(super) struct RefusalBudget(Mutex<Window>);

#[derive(Default)]
struct Window {
    start: Option<Instant>,
    counts: HashMap<IpAddr, u64>,
}

impl RefusalBudget {
    /// Counts a refusal, and returns whether it gets a line of its own.
    pub(super) fn admits(&self, address: IpAddr, now: Instant) -> bool {
        self.flush(now);
        let mut window = lock(&self.0);
        window.start.get_or_insert(now);
        let count = window.counts.entry(address).or_default();
        *count += 1;
        *count <= REFUSALS_MAX
    }

    /// Once the window is over, writes how many refusals got no line.
    pub(super) fn flush(&self, now: Instant) {
        let mut window = lock(&self.0);
        if window.start.take_if(|start| now - *start >= WINDOW).is_none() {
            return;
        }
        for (address, count) in window.counts.drain().filter(|(_, count)| *count > REFUSALS_MAX) {
            write("denied", address, None, format_args!("{} more requests", count - REFUSALS_MAX));
        }
    }
}

/// Stops formatting at the limit, so that megabytes are not even copied.
fn bounded(text: impl fmt::Display) -> String {
    struct Field(String);
    impl Write for Field {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            for character in text.chars() {
                if self.0.len() + character.len_utf8() > FIELD_BYTES_MAX {
                    return Err(fmt::Error);
                }
                self.0.push(character);
            }
            Ok(())
        }
    }
    let mut field = Field(String::new());
    if write!(field, "{text}").is_err() {
        field.0.push('…');
    }
    field.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_field_is_cut_at_a_character() {
        assert_eq!(bounded("ann"), "ann");
        assert_eq!(bounded(format_args!("a{}", "é".repeat(1 << 20))), format!("a{}…", "é".repeat(255)));
    }

    #[test]
    fn a_flood_from_one_address_hides_no_other() {
        let (budget, now) = (RefusalBudget::default(), Instant::now());
        let (noisy, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        assert_eq!((0..1000).filter(|_| budget.admits(noisy, now)).count() as u64, REFUSALS_MAX);
        assert!(budget.admits(other, now));
        assert!(budget.admits(noisy, now + WINDOW));
    }
}
