//! Planted bugs of the protocol cores, and the protocol that is simulated to find each.

use consensus_dispatch::ProtocolName;

/// A bug that a protocol's core can suffer from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoreBug {
    /// What its bank is called.
    pub bank: &'static str,
    /// The protocol whose simulation searches for it.
    pub protocol: ProtocolName,
    /// What the core's configuration calls it.
    pub id: types::Bug,
    /// Its row in the bank.
    pub row: &'static str,
    /// What it does, and who suffered from it.
    pub source: &'static str,
}

/// The bank that `types::bank!` has made of a crate's list: what it is called, and the protocol that is searched for it.
macro_rules! bank {
    ($bank:literal, $protocol:ident, $planted:path) => {{
        use $planted as Planted;
        let bug = |bug: &Planted| CoreBug {
            bank: $bank,
            protocol: ProtocolName::$protocol,
            id: bug.id(),
            row: bug.row(),
            source: bug.source(),
        };
        Planted::ALL.iter().map(bug).collect::<Vec<CoreBug>>()
    }};
}

/// The bugs of all banks: a bank is a line here.
pub(super) fn all() -> Vec<CoreBug> {
    [
        bank!("Replica", Raft, leader_log::Planted),
        bank!("Raft", Raft, raft::Planted),
        bank!("Zab", Zab, zab::Planted),
        bank!("Vsr", Vsr, vsr::Planted),
        bank!("MultiPaxos", MultiPaxos, multipaxos::Planted),
        bank!("Pbft", Pbft, pbft::Planted),
    ]
    .concat()
}

impl CoreBug {
    /// Bank and bug: `Replica(CommitsOldTerms)`.
    pub(super) fn name(self) -> String {
        let types::Bug(path) = self.id;
        format!("{}({})", self.bank, path.rsplit("::").next().unwrap_or(path))
    }
}
