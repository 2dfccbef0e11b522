//! The options of a run.

use sim_kernel::schedule::Schedule;

use crate::{Algorithm, Mining};

/// What to run. The seed decides everything that is not said here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Which algorithm.
    pub algorithm: Algorithm,
    /// How many nodes, from 1 to [`Algorithm::nodes_max`].
    pub nodes: Option<u64>,
    /// The fault schedule.
    pub schedule: Option<Schedule>,
    /// What to call the schedule's file in the line that replays a run.
    pub schedule_file: Option<String>,
    /// The attacker and the depth, for proof of work.
    pub mining: Mining,
    /// Whether clients make only the schedule's requests.
    pub scripted: bool,
    /// Whether a trace also has each node's log and timers.
    pub trace_state: bool,
    /// The bug to plant.
    #[cfg(development)]
    pub planted: Option<crate::Planted>,
}

impl Options {
    /// Leaves everything else to the seed.
    pub fn new(algorithm: Algorithm) -> Options {
        Options {
            algorithm,
            nodes: None,
            schedule: None,
            schedule_file: None,
            mining: Mining::default(),
            scripted: false,
            trace_state: false,
            #[cfg(development)]
            planted: None,
        }
    }

    /// The command that repeats a run of `seed`.
    pub fn replay_line(&self, seed: u64) -> String {
        let mut line = format!("althing sim --protocol {} --seed {seed}", self.algorithm);
        if let Some(nodes) = self.nodes {
            line.push_str(&format!(" --nodes {nodes}"));
        }
        line.push_str(&self.mining.flags());
        if self.scripted {
            line.push_str(" --scripted");
        }
        if self.schedule.is_some() {
            line.push_str(&format!(" --schedule {}", self.schedule_file.as_deref().unwrap_or("FILE")));
        }
        line
    }
}
