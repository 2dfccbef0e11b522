//! The list of all protocols: their names, their numbers, and a macro that turns a name chosen at run time into the type of that protocol's
//! *core*, the pure state machine of one replica.
//!
//! ```text
//!   --consensus raft ──FromStr──▶ ProtocolName::Raft ──dispatch!──▶ launch::<raft::Raft>(…)
//! ```
//!
//! To add a protocol, add a line to `protocols!` below, and its crate to `Cargo.toml`. The server and the simulator find protocols only
//! through this list.

use std::fmt;
use std::str::FromStr;

use consensus::{Capabilities, Consensus, FaultModel};

/// Generates the enum [`ProtocolName`] and the macro `dispatch!` from one line per protocol. The first argument must be a dollar sign,
/// because a macro cannot otherwise write the metavariables of a nested macro.
macro_rules! protocols {
    ($dollar:tt $($(#[$doc:meta])* $name:ident($core:path) = $number:literal,)+) => {
        /// A consensus protocol.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ProtocolName {
            $($(#[$doc])* $name,)+
        }

        impl ProtocolName {
            /// Every protocol, in the order of this list.
            pub const ALL: &'static [ProtocolName] = &[$(ProtocolName::$name),+];

            /// The number that identifies the protocol on disk and in messages between members.
            pub const fn number(self) -> ProtocolNumber {
                match self {
                    $(ProtocolName::$name => ProtocolNumber($number),)+
                }
            }
        }

        #[doc(hidden)]
        pub mod cores {
            $(pub use $core as $name;)+
        }

        /// Runs generic code for a protocol that is chosen at run time.
        ///
        /// `dispatch!(name, P => run::<P>(options))` evaluates `run::<P>(options)`, where `P` is the core type of the [`ProtocolName`]
        /// `name`.
        #[macro_export]
        macro_rules! dispatch {
            ($dollar protocol:expr, $dollar core:ident => $dollar body:expr) => {
                match $dollar protocol {
                    $($crate::ProtocolName::$name => {
                        type $dollar core = $crate::cores::$name;
                        $dollar body
                    })+
                }
            };
        }
    };
}

protocols! { $
    /// Raft (Ongaro & Ousterhout 2014).
    #[default]
    Raft(raft::Raft) = 0,
    /// ZAB, ZooKeeper's atomic broadcast (Junqueira, Reed & Serafini 2011).
    Zab(zab::Zab) = 4,
    /// Viewstamped Replication Revisited (Liskov & Cowling 2012).
    Vsr(vsr::Vsr) = 3,
    /// Multi-Paxos (Lamport 1998).
    MultiPaxos(multipaxos::MultiPaxos) = 2,
    /// Practical Byzantine Fault Tolerance (Castro & Liskov 1999).
    Pbft(pbft::Pbft) = 5,
}

/// The number that identifies a protocol on disk and between members. Numbers come from the list above and are never reused. Raft's is 0,
/// because data that was written before protocols were numbered is read as 0.
///
/// Data or members of a newer release may name a number that this release does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProtocolNumber(pub u8);

impl ProtocolNumber {
    /// The protocol, if this program knows it.
    pub fn name(self) -> Option<ProtocolName> {
        ProtocolName::ALL.iter().copied().find(|protocol| protocol.number() == self)
    }
}

impl fmt::Display for ProtocolNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(protocol) => protocol.fmt(f),
            None => write!(f, "protocol {} of a newer version", self.0),
        }
    }
}

impl ProtocolName {
    /// Its name on the command line and in files.
    pub const fn name(self) -> &'static str {
        dispatch!(self, P => <P as Consensus>::NAME)
    }

    /// Other names that users may give it. They are never printed or stored.
    pub const fn aliases(self) -> &'static [&'static str] {
        match self {
            ProtocolName::MultiPaxos => &["paxos"],
            _ => &[],
        }
    }

    /// The size of the smallest group that survives one fault under its fault model.
    pub const fn nodes(self) -> u8 {
        match self.capabilities().fault {
            FaultModel::Crash => 3,
            FaultModel::Byzantine => 4,
        }
    }

    /// The features that it declares.
    pub const fn capabilities(self) -> Capabilities {
        dispatch!(self, P => <P as Consensus>::CAPABILITIES)
    }
}

impl fmt::Display for ProtocolName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The error for a name that no protocol has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no protocol is called `{name}`; there is: {}", names())]
pub struct UnknownProtocol {
    /// The unknown name.
    pub name: String,
}

fn names() -> String {
    ProtocolName::ALL.iter().map(|protocol| protocol.name()).collect::<Vec<_>>().join(", ")
}

impl FromStr for ProtocolName {
    type Err = UnknownProtocol;

    fn from_str(name: &str) -> Result<ProtocolName, UnknownProtocol> {
        let is_named =
            |protocol: &ProtocolName| protocol.name() == name || protocol.aliases().contains(&name);
        let named = ProtocolName::ALL.iter().copied().find(is_named);
        named.ok_or_else(|| UnknownProtocol { name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_protocol_is_found_by_its_name() {
        for protocol in ProtocolName::ALL {
            assert_eq!(protocol.to_string().parse(), Ok(*protocol));
        }
        assert_eq!(ProtocolName::default(), ProtocolName::Raft);
    }

    #[test]
    fn paxos_is_another_name_for_multipaxos() {
        assert_eq!("paxos".parse().map(ProtocolName::name), Ok("multipaxos"));
    }

    #[test]
    fn no_two_protocols_share_a_name_or_a_number() {
        let names: BTreeSet<_> = ProtocolName::ALL.iter().map(|protocol| protocol.name()).collect();
        let numbers: BTreeSet<_> = ProtocolName::ALL.iter().map(|protocol| protocol.number()).collect();
        assert_eq!((names.len(), numbers.len()), (ProtocolName::ALL.len(), ProtocolName::ALL.len()));
    }

    #[test]
    fn a_number_maps_to_its_protocol_unless_it_is_unknown() {
        for protocol in ProtocolName::ALL {
            assert_eq!(protocol.number().name(), Some(*protocol));
            assert_eq!(protocol.number().to_string(), protocol.name());
        }
        assert_eq!(
            ProtocolNumber(0).name(),
            Some(ProtocolName::Raft),
            "data without the field belongs to Raft"
        );
        assert_eq!(ProtocolNumber(u8::MAX).name(), None);
        assert_eq!(ProtocolNumber(u8::MAX).to_string(), "protocol 255 of a newer version");
    }

    #[test]
    fn the_error_for_an_unknown_name_lists_the_known_ones() {
        let refusal = "paxos-ish".parse::<ProtocolName>().unwrap_err().to_string();
        assert!(refusal.contains("`paxos-ish`") && refusal.contains("raft"), "{refusal}");
    }

    #[test]
    fn dispatch_selects_the_core_type_of_a_name() {
        assert_eq!(dispatch!(ProtocolName::Raft, P => std::any::type_name::<P>()), "raft::raft::Raft");
    }
}
