//! The protocols that the page offers, and the flags of `althing sim` that an address may set for each.

use serde::Serialize;
use sim_cli::protocols::Protocol;

/// More nodes do not fit into the drawings.
const NODES_MAX: u64 = 50;

/// The flags that every protocol takes. No flag in this file may name a file: addresses come from links.
const COMMON: [&str; 3] = ["protocol", "seed", "nodes"];
/// Of every protocol that takes requests from its schedule.
const SCRIPTED: &str = "scripted";
const OF_CONSENSUS: [&str; 4] = ["baseline", "clients", SCRIPTED, "buggify"];
const OF_PROOF_OF_WORK: [&str; 4] = ["attack", "attacker-share", "confirmations", "gamma"];
/// The flags that take no value.
const SWITCHES: [&str; 3] = ["baseline", SCRIPTED, "buggify"];
/// The statements of the page and its guides that only some protocols take.
const OPTIONAL_STATEMENTS: [&str; 8] =
    ["write", "read", "lock", "saga", "timeout", "member", "operator", "liar"];

/// What the page needs to know about a protocol.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    name: &'static str,
    nodes_max: u64,
    /// Its flags besides the common ones.
    flags: &'static [&'static str],
    /// The kinds of statement that its schedules cannot have.
    lacks: Vec<&'static str>,
    known_flaw: Option<&'static str>,
}

/// Every protocol of the simulator that has messages to draw.
pub fn entries() -> Vec<Entry> {
    Protocol::all().filter(|protocol| protocol.has_network()).map(entry).collect()
}

pub fn nodes_max(protocol: Protocol) -> u64 {
    protocol.nodes_max().min(NODES_MAX)
}

/// Every flag that an address may set, in the order in which a command shows them.
pub fn flags() -> impl Iterator<Item = &'static str> {
    COMMON.into_iter().chain(OF_CONSENSUS).chain(OF_PROOF_OF_WORK)
}

pub fn takes(protocol: Protocol, flag: &str) -> bool {
    COMMON.contains(&flag) || entry(protocol).flags.contains(&flag)
}

pub fn is_switch(flag: &str) -> bool {
    SWITCHES.contains(&flag)
}

fn entry(protocol: Protocol) -> Entry {
    let flags: &[&str] = match protocol {
        Protocol::Consensus(_) => &OF_CONSENSUS,
        Protocol::Algorithm(_) if protocol.name() == "pow" => &OF_PROOF_OF_WORK,
        Protocol::Algorithm(_) if !protocol.requests().is_empty() => &[SCRIPTED],
        Protocol::Algorithm(_) => &[],
    };
    let known_flaw = match protocol {
        Protocol::Consensus(_) => None,
        Protocol::Algorithm(algorithm) => algorithm.known_flaw(),
    };
    Entry {
        name: protocol.name(),
        nodes_max: nodes_max(protocol),
        flags,
        lacks: OPTIONAL_STATEMENTS.into_iter().filter(|statement| !protocol.takes(statement)).collect(),
        known_flaw,
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command};

    use super::*;

    #[test]
    fn every_flag_is_one_of_the_simulator() {
        let sim = sim_cli::SimArgs::augment_args(Command::new("sim"));
        for flag in flags() {
            let argument = sim.get_arguments().find(|argument| argument.get_long() == Some(flag));
            let argument = argument.unwrap_or_else(|| panic!("althing sim has no --{flag}"));
            assert_eq!(argument.get_action().takes_values(), !is_switch(flag), "--{flag}");
        }
    }
}
