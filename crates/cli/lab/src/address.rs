//! Parses the part of a lab address that determines a run, and turns it into a command line of `althing sim`.
//!
//! ```text
//!   protocol=raft&seed=7&baseline&faults=at+2s+for+1s+crash+n1;at+4s+for+1s+cut+n2
//! ```

use std::collections::BTreeMap;

use report::escape::shell_word;
use sim_cli::protocols::Protocol;
use sim_kernel::schedule::{Schedule, ScheduleError};

use crate::catalog;

/// Enough for about a thousand faults.
pub const BYTES_MAX: usize = 64 << 10;
/// The key of the fault schedule. Its lines are separated by `;`.
const FAULTS: &str = "faults";
/// No flag has a longer value, and an error quotes no more of a key.
const WORD_CHARS_MAX: usize = 40;
/// Where the simulator reads the schedule. Some trace headers record it, so the lab and the command that it shows must agree.
const SCHEDULE_FILE: &str = "/dev/stdin";

/// Why an address names no run.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("the address has an unknown key `{0}`; a run takes {keys}, {FAULTS}", keys = catalog::flags().collect::<Vec<_>>().join(", "))]
    UnknownKey(String),
    #[error("the address sets `{0}` twice")]
    Repeated(&'static str),
    #[error("the address has no `{0}`")]
    Missing(&'static str),
    #[error("`{0}` in the address takes no value")]
    UnexpectedValue(&'static str),
    #[error("`{0}` in the address must be a number or a name of at most {WORD_CHARS_MAX} characters")]
    BadValue(&'static str),
    #[error("the lab runs {protocol} with 1 to {limit} nodes")]
    BadNodes { protocol: Protocol, limit: u64 },
    #[error(
        "{0} sends no messages, so the lab has nothing to draw: `althing sim --protocol {0}` prints its figures"
    )]
    NothingToDraw(Protocol),
    #[error("the fault schedule is malformed: {0}")]
    Schedule(#[from] ScheduleError),
}

/// One run of the simulator. The simulator itself checks the values of the flags.
#[derive(Debug)]
pub struct Address {
    flags: BTreeMap<&'static str, String>,
    /// `None` leaves the faults to the seed.
    schedule: Option<Schedule>,
}

impl Address {
    /// Parses form-encoded keys and values.
    pub fn parse(query: &[u8]) -> Result<Address, AddressError> {
        let mut flags = BTreeMap::new();
        for (key, value) in form_urlencoded::parse(query) {
            let known = catalog::flags().chain([FAULTS]).find(|known| *known == key);
            let key =
                known.ok_or_else(|| AddressError::UnknownKey(key.chars().take(WORD_CHARS_MAX).collect()))?;
            if flags.insert(key, value.into_owned()).is_some() {
                return Err(AddressError::Repeated(key));
            }
        }
        let schedule = flags.remove(FAULTS).map(|text| text.replace(';', "\n").parse()).transpose()?;
        flags.iter().try_for_each(|(flag, value)| check_value(flag, value))?;
        if let Some(missing) = ["protocol", "seed"].into_iter().find(|flag| !flags.contains_key(flag)) {
            return Err(AddressError::Missing(missing));
        }
        // The simulator explains a protocol that it does not know.
        if let Ok(protocol) = flags["protocol"].parse() {
            check_drawable(protocol, flags.get("nodes"))?;
        }
        Ok(Address { flags, schedule })
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        self.schedule.as_ref()
    }

    /// The arguments that run it and write the trace to `trace_file`. The schedule goes to standard input.
    pub fn run_arguments(&self, trace_file: &str) -> Vec<String> {
        let mut arguments = vec!["sim".to_owned()];
        arguments.extend(catalog::flags().flat_map(|flag| self.arguments_of(flag)));
        if self.schedule.is_some() {
            arguments.extend(["--schedule", SCHEDULE_FILE].map(str::to_owned));
        }
        arguments.extend(["--trace", trace_file, "--trace-state"].map(str::to_owned));
        arguments
    }

    /// The arguments that print the faults which the seed chooses.
    pub fn schedule_arguments(&self) -> Vec<String> {
        let mut arguments = vec!["sim".to_owned(), "schedule".to_owned(), self.flags["seed"].clone()];
        arguments.extend(["protocol", "nodes"].into_iter().flat_map(|flag| self.arguments_of(flag)));
        arguments
    }

    /// The shell command that repeats the run.
    pub fn command(&self) -> String {
        let words: Vec<String> = self.run_arguments("run.jsonl").iter().map(shell_word).collect();
        let command = format!("althing {}", words.join(" "));
        match &self.schedule {
            Some(schedule) => format!("{command} <<'EOF'\n{}\nEOF", statements(schedule).join("\n")),
            None => command,
        }
    }

    fn arguments_of(&self, flag: &str) -> Vec<String> {
        match self.flags.get(flag) {
            Some(_) if catalog::is_switch(flag) => vec![format!("--{flag}")],
            Some(value) => vec![format!("--{flag}"), value.clone()],
            None => Vec::new(),
        }
    }
}

/// The lines of a schedule in their canonical spelling, without comments.
pub fn statements(schedule: &Schedule) -> Vec<String> {
    schedule.to_string().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn check_value(flag: &'static str, value: &str) -> Result<(), AddressError> {
    if catalog::is_switch(flag) {
        return if value.is_empty() { Ok(()) } else { Err(AddressError::UnexpectedValue(flag)) };
    }
    // A value that began with a dash would be read as another flag.
    let is_word = value.starts_with(|first: char| first.is_ascii_alphanumeric())
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "-.%".contains(c));
    if !is_word || value.len() > WORD_CHARS_MAX {
        return Err(AddressError::BadValue(flag));
    }
    Ok(())
}

/// The simulator would refuse a bad number of nodes too, but would name its own limit, which is higher.
fn check_drawable(protocol: Protocol, nodes: Option<&String>) -> Result<(), AddressError> {
    if !protocol.has_network() {
        return Err(AddressError::NothingToDraw(protocol));
    }
    let limit = catalog::nodes_max(protocol);
    match nodes.map(|nodes| nodes.parse::<u64>()) {
        None => Ok(()),
        Some(Ok(nodes)) if (1..=limit).contains(&nodes) => Ok(()),
        Some(_) => Err(AddressError::BadNodes { protocol, limit }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_becomes_a_command_with_its_schedule() {
        let query = b"baseline&seed=7&protocol=raft&faults=net+delay=5ms;at+2s+for+1s+cut+n1%7Cn2,n3";
        assert_eq!(
            Address::parse(query).unwrap().command(),
            "althing sim --protocol raft --seed 7 --baseline --schedule /dev/stdin --trace run.jsonl --trace-state <<'EOF'\n\
             net loss=0ppm dup=0ppm delay=5ms..5ms\n\
             at 2000ms for 1000ms cut n1|n2,n3\n\
             EOF"
        );
    }

    #[test]
    fn without_faults_the_seed_chooses_them() {
        let address = Address::parse(b"protocol=swim&seed=7&nodes=4").unwrap();
        assert_eq!(
            address.command(),
            "althing sim --protocol swim --seed 7 --nodes 4 --trace run.jsonl --trace-state"
        );
        assert_eq!(address.schedule_arguments().join(" "), "sim schedule 7 --protocol swim --nodes 4");
    }

    #[test]
    fn a_malformed_address_is_refused_with_the_cause() {
        for (query, cause) in [
            ("protocol=raft", "has no `seed`"),
            ("protocol=raft&seed=1&seed=2", "sets `seed` twice"),
            ("protocol=raft&seed=1&trace=out", "unknown key `trace`"),
            ("protocol=raft&seed=1&schedule=in", "unknown key `schedule`"),
            ("protocol=raft&seed=--help", "`seed` in the address must be"),
            ("protocol=raft&seed=", "`seed` in the address must be"),
            ("protocol=a+b%00%ff&seed=1", "`protocol` in the address must be"),
            ("protocol=raft&seed=1&baseline=0", "takes no value"),
            ("protocol=swim&seed=1&nodes=51", "swim with 1 to 50 nodes"),
            ("protocol=swim&seed=1&nodes=0", "swim with 1 to 50 nodes"),
            ("protocol=locks&seed=1&nodes=many", "locks with 1 to 9 nodes"),
            ("protocol=queue&seed=1", "nothing to draw"),
            ("protocol=raft&seed=1&faults=net;at+1s+explode", "schedule is malformed: line 2"),
        ] {
            let error = Address::parse(query.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{query}: {error}");
        }
    }
}
