//! The options of a run, and the switches that plant bugs in the simulated driver.

use consensus::WriteSeq;
use consensus_dispatch::ProtocolName;
use sim_kernel::schedule::Schedule;

/// What to run. The seed decides everything that is not said here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Which protocol.
    pub protocol: ProtocolName,
    /// How many replicas; else the seed decides.
    pub nodes: Option<u64>,
    /// How many clients; else the seed decides, or the baseline. With 0, only the schedule makes requests.
    pub clients: Option<u64>,
    /// The fault schedule; else the seed decides.
    pub schedule: Option<Schedule>,
    /// What to call the schedule's file in the line that replays a run.
    pub schedule_file: Option<String>,
    /// Whether the cluster, its clients and its time-outs are those of comparisons instead of the seed's.
    pub baseline: bool,
    /// Whether links have a rate, and carry a burst and a backlog of large writes in place of the seed's clients and faults.
    pub narrow: bool,
    /// Whether what is rare and legal is done more often at buggify points (`types::buggify`). Nothing comes of it in a
    /// build without the feature of that name.
    pub buggify: bool,
    /// Whether a trace also has each node's log and timers.
    pub trace_state: bool,
    /// The bug to plant.
    #[cfg(development)]
    pub planted: Option<crate::planted::Bug>,
    /// What the simulator itself fails to do.
    #[cfg(development)]
    pub idle: Option<crate::planted::SimulatorBug>,
}

impl Options {
    /// The command that repeats a run of `seed`.
    pub fn replay_line(&self, seed: u64) -> String {
        let mut line = format!("althing sim --protocol {} --seed {seed}", self.protocol);
        if let Some(nodes) = self.nodes {
            line.push_str(&format!(" --nodes {nodes}"));
        }
        match self.clients {
            Some(0) => line.push_str(" --scripted"),
            Some(clients) => line.push_str(&format!(" --clients {clients}")),
            None => {}
        }
        if self.schedule.is_some() {
            line.push_str(&format!(" --schedule {}", self.schedule_file.as_deref().unwrap_or("FILE")));
        }
        if self.baseline {
            line.push_str(" --baseline");
        }
        if self.narrow {
            line.push_str(" --narrow");
        }
        if self.buggify {
            line.push_str(" --buggify");
        }
        line
    }

    /// How the driver shall break its own rules.
    pub(crate) fn mutation(&self) -> Mutation {
        #[cfg(development)]
        return Mutation(self.planted.and_then(crate::planted::Bug::in_driver));
        #[cfg(not(development))]
        Mutation {}
    }
}

/// How this driver breaks its own rules, when it is told to; nothing in a release build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mutation(#[cfg(development)] pub(crate) Option<crate::planted::DriverBug>);

/// Whether the simulator fails to do something that it is there for: the constant `false` unless the feature is on.
macro_rules! idles {
    ($options:expr, $bug:ident) => {{
        #[cfg(development)]
        let idles = $options.idle == Some(crate::planted::SimulatorBug::$bug);
        #[cfg(not(development))]
        let idles = {
            let _ = $options;
            false
        };
        idles
    }};
}
pub(crate) use idles;

/// Whether a driver breaks this rule: the constant `false` unless the feature is on.
macro_rules! breaks {
    ($mutation:expr, $bug:ident) => {{
        #[cfg(development)]
        let breaks = $mutation.0 == Some(crate::planted::DriverBug::$bug);
        #[cfg(not(development))]
        let breaks = false;
        breaks
    }};
}

impl Mutation {
    /// The gate of a message.
    pub(crate) fn send_gate(self, after: WriteSeq) -> WriteSeq {
        if breaks!(self, EarlySends) { WriteSeq::NONE } else { after }
    }

    /// The gate of an event.
    pub(crate) fn event_gate(self, after: WriteSeq) -> WriteSeq {
        if breaks!(self, EarlyEvents) { WriteSeq::NONE } else { after }
    }

    /// Whether a checkpoint really makes the state durable.
    pub(crate) fn persists(self) -> bool {
        !breaks!(self, EarlyCheckpoint)
    }

    /// Whether a checkpoint is called installed only once it is.
    pub(crate) fn waits_for_installs(self) -> bool {
        !breaks!(self, EarlyInstall)
    }

    /// Whether commands keep the time that was put on their entry.
    pub(crate) fn keeps_time(self) -> bool {
        !breaks!(self, StampsAtApply)
    }

    /// Whether a read waits until its point is applied.
    pub(crate) fn waits_for_apply(self) -> bool {
        !breaks!(self, UnappliedReads)
    }

    /// Whether every boot of a node opens a session of its own.
    pub(crate) fn draws_sessions(self) -> bool {
        !breaks!(self, ReusesSessions)
    }

    /// Whether a process serves only once its restart gate is open.
    pub(crate) fn waits_after_restart(self) -> bool {
        !breaks!(self, ServesAtOnce)
    }

    /// Whether linearizable reads wait for a point in the log.
    pub(crate) fn asks_for_reads(self) -> bool {
        !breaks!(self, LocalReads)
    }
}
