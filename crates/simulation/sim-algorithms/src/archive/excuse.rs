//! The refusals that the oracle lets pass. A campaign reports how often it has granted each excuse.

use super::Env;
use crate::report::{Figure, Statistics};

/// Why a restore may be refused. No success is excused: `succession` and `moments` say what it must give.
#[derive(Clone, Copy)]
pub(super) enum Excuse {
    /// A file that the moment may need is lost.
    Damaged,
    /// Several histories or moments may fit.
    Ambiguous,
}

impl Excuse {
    const ALL: [Excuse; 2] = [Excuse::Damaged, Excuse::Ambiguous];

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
        }
    }
}
