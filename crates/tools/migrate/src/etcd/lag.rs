//! Showing how far the target is behind the source: a live line on a terminal, and a line now and then in a log.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;

/// The shortest time between two lines in a log.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// See the module's description. It writes to standard error.
pub(super) struct LagDisplay {
    spinner: ProgressBar,
    logged: Option<(String, Instant)>,
}

impl LagDisplay {
    pub(super) fn new() -> LagDisplay {
        LagDisplay { spinner: ProgressBar::new_spinner(), logged: None }
    }

    /// `source` is `None` while the source does not answer.
    pub(super) fn show(&mut self, target: i64, source: Option<i64>) {
        let line = describe(target, source);
        if !self.spinner.is_hidden() {
            self.spinner.set_message(line);
        } else if self.logged.as_ref().is_none_or(|(last, at)| *last != line && at.elapsed() >= LOG_INTERVAL)
        {
            eprintln!("{line}");
            self.logged = Some((line, Instant::now()));
        }
    }

    pub(super) fn note(&self, text: &str) {
        self.spinner.suspend(|| eprintln!("{text}"));
    }
}

impl Drop for LagDisplay {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}

fn describe(target: i64, source: Option<i64>) -> String {
    match source.map(|source| source.max(target)) {
        Some(source) => format!("at revision {target} of {source}, lag {} revisions", source - target),
        None => format!("at revision {target}, lag unknown: the source does not answer"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_never_negative_and_never_guessed() {
        assert_eq!(describe(10, Some(25)), "at revision 10 of 25, lag 15 revisions");
        assert_eq!(describe(30, Some(25)), "at revision 30 of 30, lag 0 revisions");
        assert!(describe(30, None).contains("lag unknown"));
    }
}
