//! The watch checker: no good watch is rejected, no mutant gets through.
//!
//! `cargo test -p checker --test histories watches:: -- --nocapture` prints the table.

use checker::check_watch;

use crate::common::table::judge_all;
use crate::common::watching::{Watched, watched};

#[test]
fn every_mutant_is_rejected() {
    let good: Vec<Watched> = (0..1_500).map(watched).collect();
    judge_all(&good, crate::common::watch_mutate::SPOILERS, 20, |watched| {
        check_watch(&watched.timeline, &watched.watch)
    });
}
