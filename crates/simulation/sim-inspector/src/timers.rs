//! `x.timers`: all running timers of a node, whenever one of them changes.

use event_schema::{Details, Kind};
use types::Time;

use crate::Observation;

/// The name of each running timer, and the simulated time at which it fires.
pub type Timers = Vec<(String, Time)>;

/// Follows the timers of one process.
#[derive(Clone, Debug, Default)]
pub struct TimerInspector {
    reported: Option<Timers>,
}

impl TimerInspector {
    /// Returns an event, unless these timers were the last to be reported.
    pub fn observe(&mut self, timers: Timers) -> Option<Observation> {
        if self.reported.as_ref() == Some(&timers) {
            return None;
        }
        let details =
            timers.iter().fold(Details::none(), |details, (name, due)| details.field(name.clone(), due.0));
        self.reported = Some(timers);
        Some((Kind::Extension("timers".into()), details))
    }
}
