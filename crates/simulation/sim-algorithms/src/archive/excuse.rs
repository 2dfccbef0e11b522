//! What the oracle lets pass. A campaign reports how often it has granted each excuse.

use super::Env;
use crate::report::{Figure, Statistics};

/// Why a restore has not given what was promised. A running cluster gets its own history or a refusal, without exception.
///
/// The last three concern a new, empty cluster that is given only the destination. In each, the files are exactly those that a lost
/// cluster and its rightful successor would have left, so no restore could do better.
#[derive(Clone, Copy)]
pub(super) enum Excuse {
    /// It was refused, and a file that the moment may need is lost.
    Damaged,
    /// It was refused, and several histories or moments may fit.
    Ambiguous,
    /// A file is lost, and it gave an earlier moment of its own cluster, with the gap that makes the command exit with 3.
    NamedGap,
    /// After a step of a clock, a repair or a copy, it gave another moment of its own cluster, at the time that it reported.
    OtherOwnMoment,
    /// The other cluster's last writer began after production's last stored cut.
    Successor,
    /// Two clusters that share a timeline are distinguished by their clocks, and one has stepped.
    CopyWithOtherClock,
    /// Every file is lost that showed production running beside the other cluster.
    NoTrace,
}

impl Excuse {
    const ALL: [Excuse; 7] = [
        Excuse::Damaged,
        Excuse::Ambiguous,
        Excuse::NamedGap,
        Excuse::OtherOwnMoment,
        Excuse::Successor,
        Excuse::CopyWithOtherClock,
        Excuse::NoTrace,
    ];

    pub(super) fn grant(self, env: &mut Env) {
        env.statistics.increase(self.names().0, 1);
    }

    pub(super) fn figures(statistics: &Statistics) -> impl Iterator<Item = Figure> {
        Excuse::ALL
            .map(Excuse::names)
            .into_iter()
            .map(|(key, label)| Figure::new(key, label, statistics.count(key)))
    }

    /// Its key in JSON, and its label in a table.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Excuse::Damaged => ("damaged", "excused: refused for damage"),
            Excuse::Ambiguous => ("ambiguous", "excused: refused as ambiguous"),
            Excuse::NamedGap => ("named_gaps", "excused: an earlier moment, with a gap that damage has left"),
            Excuse::OtherOwnMoment => ("other_moments", "excused: another own moment with the same time"),
            Excuse::NoTrace => ("untraceable", "excused: a new cluster got the only history with a trace"),
            Excuse::Successor => {
                ("seeming_successors", "excused: a new cluster got one that began after the last cut")
            }
            Excuse::CopyWithOtherClock => {
                ("copies_by_clock", "excused: a new cluster got a copy, after a step of a clock")
            }
        }
    }
}
