//! Decides when a database's markers may be swept, and notices when a server lacks some that it should have.
//!
//! A marker is a row that a branch inserts itself, so it exists exactly if the branch committed. Before a sweep removes markers, it
//! writes a watermark. A replica applies changes in order. So it has every branch whose transaction ended up to its newest watermark,
//! and the marker of each later branch that it has.
//!
//! ```text
//!   read ──another connection or server, or a lower watermark──▶ audit ──▶ losses are durable ──▶ sweep
//!     └───────────────────────────────────────────────────────────────────────────────────────────▶┘
//! ```

use std::collections::BTreeSet;

use types::{assert_invariant, planted};

use crate::planted::Bugs;
use crate::retention::End;

/// The end of the last transaction whose markers a sweep may have removed. A position outranks every time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watermark {
    /// Its stamp, which releases before 0.8.0 wrote. After a clock was ahead, the audit skips what ends until that time.
    Time(u64),
    /// Its position in the coordinator's log.
    Position(u64),
}

/// One leader's sweeps of one database.
#[derive(Clone, Debug, Default)]
pub struct Sweeper {
    bugs: Bugs,
    /// Of the last sweep or audit that was completed.
    server: Option<String>,
    /// As it was last read or written.
    watermark: Option<Watermark>,
    is_audited: bool,
}

/// What an audit has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Audit<B> {
    /// Somebody else has swept meanwhile, so audit again from the new watermark.
    Repeat,
    /// The server has lost these branches. Record that durably, and call [`Sweeper::on_audited`].
    Lost(Vec<B>),
}

impl Watermark {
    /// Starts the watermarks of one origin.
    pub fn prefix(origin: u64) -> String {
        format!("swept-{origin:016x}-")
    }

    /// Its row in the marker table.
    pub fn row(self, origin: u64) -> String {
        match self {
            Watermark::Time(stamp_ms) => format!("{}{stamp_ms}", Watermark::prefix(origin)),
            Watermark::Position(position) => format!("{}p{position}", Watermark::prefix(origin)),
        }
    }

    /// Reads what [`Watermark::row`] wrote.
    pub fn parse(origin: u64, row: &str) -> Option<Watermark> {
        let text = row.strip_prefix(&Watermark::prefix(origin))?;
        let watermark = match text.strip_prefix('p') {
            Some(position) => Watermark::Position(position.parse().ok()?),
            None => Watermark::Time(text.parse().ok()?),
        };
        (watermark.row(origin) == row).then_some(watermark)
    }

    /// An audit checks the transactions whose ends have at least this position and this stamp.
    pub fn first_unswept(watermark: Option<Watermark>) -> End {
        match watermark {
            None => End::ZERO,
            Some(Watermark::Time(stamp_ms)) => End { position: 0, stamp_ms: stamp_ms.saturating_add(1) },
            Some(Watermark::Position(position)) => End { position: position.saturating_add(1), stamp_ms: 0 },
        }
    }
}

impl Sweeper {
    /// With a planted bug, or none.
    pub fn new(bugs: Bugs) -> Sweeper {
        Sweeper { bugs, ..Sweeper::default() }
    }

    /// A sweep has read the highest `watermark` of `server`. Behind a new connection, the server may have restarted unnoticed.
    pub fn on_read(&mut self, server: &str, is_new_connection: bool, watermark: Option<Watermark>) {
        if is_new_connection || self.server.as_deref() != Some(server) || watermark < self.watermark {
            self.is_audited = false;
        }
        self.watermark = watermark;
    }

    /// `None` if the sweep may go on. Otherwise list the committed branches of open transactions, and of those that ended from here on.
    /// Then read the prepared branches, the markers and the watermark, in this order, and call [`Sweeper::audit`].
    pub fn audit_from(&self) -> Option<End> {
        (!self.is_audited).then(|| Watermark::first_unswept(self.watermark))
    }

    /// `present` has the branches that are prepared or have a marker. The scan commits a prepared one again.
    pub fn audit<B: Ord>(
        &mut self,
        mut committed: Vec<B>,
        present: &BTreeSet<B>,
        watermark: Option<Watermark>,
    ) -> Audit<B> {
        if std::mem::replace(&mut self.watermark, watermark) != watermark {
            return Audit::Repeat;
        }
        committed.retain(|branch| !present.contains(branch));
        Audit::Lost(committed)
    }

    /// The losses of `server` are durable.
    pub fn on_audited(&mut self, server: &str) {
        (self.server, self.is_audited) = (Some(server.to_owned()), true);
    }

    /// The server that was audited last.
    pub fn server(&self) -> Option<&str> {
        self.server.as_deref()
    }

    /// The watermark to write before the markers of settled transactions are removed. `newest` is the last end, read after those
    /// transactions were found settled.
    pub fn advance(&mut self, newest: End) -> Watermark {
        assert_invariant!(self.is_audited, AuditFirst, "a sweep would hide what {:?} has lost", self.server);
        let next = Watermark::Position(newest.position);
        planted!(WatermarkIsTime in self.bugs => let next = Watermark::Time(newest.stamp_ms.max(Watermark::first_unswept(self.watermark).stamp_ms)));
        self.watermark = Some(next);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::Watermark::{Position, Time};
    use super::*;

    #[test]
    fn whatever_may_be_another_server_is_audited_until_an_audit_is_complete() {
        for (what, server, is_new_connection, position, needs_audit) in [
            ("nothing has changed", "a", false, 5, false),
            ("another resource has swept", "a", false, 6, false),
            ("a new connection", "a", true, 5, true),
            ("another name", "b", false, 5, true),
            ("a lower watermark", "a", false, 4, true),
        ] {
            let mut sweeper = audited_at(Position(5));
            sweeper.on_read(server, is_new_connection, Some(Position(position)));
            sweeper.on_read("a", false, Some(Position(position)));
            let expected = needs_audit.then_some(End { position: position + 1, stamp_ms: 0 });
            assert_eq!(sweeper.audit_from(), expected, "{what}");
        }
    }

    #[test]
    fn a_branch_is_lost_only_if_no_other_sweep_can_have_removed_its_marker() {
        let mut sweeper = Sweeper::default();
        sweeper.on_read("a", true, None);
        assert_eq!(sweeper.audit(vec![1, 2, 3], &[3].into(), Some(Position(1))), Audit::Repeat);
        assert_eq!(sweeper.audit_from().unwrap().position, 2);
        assert_eq!(sweeper.audit(vec![2, 3], &[3].into(), Some(Position(1))), Audit::Lost(vec![2]));
    }

    #[test]
    fn a_position_replaces_a_time_that_a_wrong_clock_has_left() {
        let newest = End { position: 9, stamp_ms: 100 };
        assert_eq!(audited_at(Time(7000)).advance(newest), Position(9));
        assert!(Position(0) > Time(u64::MAX));
    }

    #[test]
    #[should_panic = "AuditFirst"]
    fn no_watermark_comes_before_the_audit() {
        Sweeper::default().advance(End { position: 1, stamp_ms: 1 });
    }

    #[test]
    fn the_format_is_stable_and_strict() {
        let parse = |text| Watermark::parse(1, &format!("swept-0000000000000001-{text}"));
        assert_eq!(["17", "p17", "p+17", "17'"].map(parse), [Some(Time(17)), Some(Position(17)), None, None]);
    }

    fn audited_at(watermark: Watermark) -> Sweeper {
        let mut sweeper = Sweeper::default();
        sweeper.on_read("a", true, Some(watermark));
        sweeper.on_audited("a");
        sweeper
    }
}
