//! The one list of everything that `--protocol` can name.

use std::fmt;
use std::str::FromStr;

use sim_algorithms::Algorithm;
use sim_consensus::ProtocolName;

/// A protocol that the simulator runs from a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Run by `sim-consensus`.
    Consensus(ProtocolName),
    /// Run by `sim-algorithms`.
    Algorithm(Algorithm),
}

/// Messages grow with the square of the nodes, and the simulator bounds the events of a run.
const CONSENSUS_NODES_MAX: u64 = 100;

impl Protocol {
    /// All of them, the consensus protocols first.
    pub fn all() -> impl Iterator<Item = Protocol> {
        let consensus = ProtocolName::ALL.iter().copied().map(Protocol::Consensus);
        consensus.chain(Algorithm::ALL.map(Protocol::Algorithm))
    }

    /// Its name on the command line and in traces.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Consensus(protocol) => protocol.name(),
            Protocol::Algorithm(algorithm) => algorithm.name(),
        }
    }

    /// The most nodes that a run can have.
    pub fn nodes_max(self) -> u64 {
        match self {
            Protocol::Consensus(_) => CONSENSUS_NODES_MAX,
            Protocol::Algorithm(algorithm) => algorithm.nodes_max(),
        }
    }

    /// Whether it takes a statement that only some protocols take: a request, `timeout`, `member`, `operator` or `liar`.
    pub fn takes(self, statement: &str) -> bool {
        match (self, statement) {
            (Protocol::Consensus(_), "timeout") => true,
            (Protocol::Consensus(protocol), "member") => !protocol.capabilities().reconfigure.is_empty(),
            (Protocol::Consensus(protocol), "liar") => {
                protocol.capabilities().fault.byzantine_max(CONSENSUS_NODES_MAX) > 0
            }
            (Protocol::Algorithm(Algorithm::Eventual | Algorithm::Balancer), "member") => true,
            (Protocol::Algorithm(Algorithm::Balancer), "operator") => true,
            _ => self.requests().contains(&statement),
        }
    }

    /// Whether its nodes exchange messages. The others are models of a queue, and only measure it.
    pub fn has_network(self) -> bool {
        !matches!(self, Protocol::Algorithm(Algorithm::Queue | Algorithm::SagaQueue))
    }

    /// The requests that its schedules can make, such as `write`.
    pub fn requests(self) -> &'static [&'static str] {
        match self {
            Protocol::Consensus(_) => &["write", "read"],
            Protocol::Algorithm(algorithm) => algorithm.requests(),
        }
    }

    /// All names, for help texts and errors.
    pub(crate) fn names() -> String {
        Protocol::all().map(Protocol::name).collect::<Vec<_>>().join(", ")
    }
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol::Consensus(ProtocolName::default())
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Protocol {
    type Err = String;

    fn from_str(name: &str) -> Result<Protocol, String> {
        let consensus = name.parse().ok().map(Protocol::Consensus);
        let named = consensus.or_else(|| Protocol::all().find(|protocol| protocol.name() == name));
        named.ok_or_else(|| format!("no protocol is called `{name}`; there is: {}", Protocol::names()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_protocol_has_its_own_name() {
        for protocol in Protocol::all() {
            assert_eq!(protocol.name().parse(), Ok(protocol));
        }
        assert_eq!("paxos".parse(), Ok(Protocol::Consensus(ProtocolName::MultiPaxos)));
        assert!("4pc".parse::<Protocol>().unwrap_err().contains("3pc-classic"));
    }
}
