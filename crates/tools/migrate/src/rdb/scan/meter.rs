//! Shows how far a pass has come: as a bar on a terminal, and otherwise as a line now and then.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish};
use report::output;

const LINE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Meter {
    what: &'static str,
    bar: ProgressBar,
    line_at: Instant,
}

impl Meter {
    /// `what` follows the numbers, as in "keys copied".
    pub(super) fn new(what: &'static str, expected: u64) -> Meter {
        let bar = output::progress_bar(expected, what).with_finish(ProgressFinish::AndClear);
        Meter { what, bar, line_at: Instant::now() }
    }

    pub(super) fn add(&mut self, count: usize) {
        self.bar.inc(count as u64);
        if self.bar.is_hidden() && count > 0 && Instant::now() >= self.line_at {
            self.line_at = Instant::now() + LINE_INTERVAL;
            eprintln!("{} of about {} {}", self.bar.position(), self.bar.length().unwrap_or(0), self.what);
        }
    }
}
