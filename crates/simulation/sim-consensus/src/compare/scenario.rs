//! The scenarios in which protocols are compared. Each is a fault schedule in a file of its own.

use std::fmt;
use std::str::FromStr;

use consensus_dispatch::ProtocolName;
use sim_kernel::schedule::Schedule;

use crate::options::Options;

/// A schedule, and what is asked of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Its name in command lines and files.
    pub name: &'static str,
    /// What happens, in a few words.
    pub title: &'static str,
    /// What is measured.
    pub aim: Aim,
    /// How many faults the group is made for: its size follows from that and the protocol.
    pub faults: u64,
    text: &'static str,
}

/// What a scenario shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// Messages, bytes and time for each write.
    Cost,
    /// How many ways of a message a commit waits for.
    Ways,
    /// How long it takes until a write that is asked after the fault is answered.
    Answer,
    /// How long it takes until as many copies are whole as before.
    Whole,
}

/// Makes a scenario of its file.
macro_rules! scenario {
    ($name:literal, $title:literal, $aim:ident, $faults:literal) => {
        Scenario {
            name: $name,
            title: $title,
            aim: Aim::$aim,
            faults: $faults,
            text: include_str!(concat!($name, ".weather")),
        }
    };
}

impl Scenario {
    /// All of them.
    pub const ALL: [Scenario; 8] = [
        scenario!("steady", "nothing goes wrong", Cost, 1),
        scenario!("far", "messages take 50 ms", Ways, 1),
        scenario!("leader-crash", "the leader dies", Answer, 1),
        scenario!("leader-cut", "the leader is cut off", Answer, 1),
        scenario!("disk-lost", "a lost disk is replaced", Whole, 1),
        scenario!("chain", "a chain, the leader at its end", Answer, 1),
        scenario!("quorum-loss", "the leader hears only one, who hears all", Answer, 2),
        scenario!("hub", "only one who lags behind hears all", Answer, 2),
    ];

    /// Its fault schedule, which any run can use.
    pub fn schedule(&self) -> Schedule {
        self.text.parse().expect("the schedules are constants that can be parsed")
    }

    /// The run of a protocol in it.
    pub fn options(&self, protocol: ProtocolName) -> Options {
        Options {
            protocol,
            nodes: Some(protocol.capabilities().fault.replicas(self.faults)),
            schedule: Some(self.schedule()),
            schedule_file: Some(self.name.to_owned()),
            baseline: true,
            ..Options::default()
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A name that is no scenario.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no comparison is called `{name}`; there are: {}", Scenario::ALL.map(|scenario| scenario.name).join(", "))]
pub struct UnknownScenario {
    /// What was asked for.
    pub name: String,
}

impl FromStr for Scenario {
    type Err = UnknownScenario;

    fn from_str(name: &str) -> Result<Scenario, UnknownScenario> {
        let named = Scenario::ALL.into_iter().find(|scenario| scenario.name == name);
        named.ok_or_else(|| UnknownScenario { name: name.to_owned() })
    }
}
