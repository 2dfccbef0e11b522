//! The balancing policies by name, and the hash that the consistent ones share.

use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

use types::Fingerprinter;

/// How a backend is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// At random, in proportion to the weights.
    Random,
    /// In turn, ignoring the weights.
    RoundRobin,
    /// In turn, in proportion to the weights and evenly interleaved (nginx's smooth weighted round robin).
    Weighted,
    /// The fewest requests in flight for its weight.
    LeastConnections,
    /// The cheaper of two random backends, by peak EWMA latency or silence, times requests in flight.
    #[default]
    P2c,
    /// Consistent hashing on a ring with virtual nodes.
    Ring,
    /// Consistent hashing by Maglev's lookup table.
    Maglev,
    /// The ring, passing over backends that have more than 1.25 times the mean load.
    BoundedLoad,
}

/// A name that is no [`Policy`].
#[derive(Debug, thiserror::Error)]
#[error("unknown policy {0:?}: use one of {names}", names = Policy::ALL.map(Policy::name).join(", "))]
pub struct UnknownPolicy(String);

impl Policy {
    /// Every policy.
    pub const ALL: [Policy; 8] = [
        Policy::Random,
        Policy::RoundRobin,
        Policy::Weighted,
        Policy::LeastConnections,
        Policy::P2c,
        Policy::Ring,
        Policy::Maglev,
        Policy::BoundedLoad,
    ];

    /// The name that users type.
    pub fn name(self) -> &'static str {
        match self {
            Policy::Random => "random",
            Policy::RoundRobin => "round-robin",
            Policy::Weighted => "weighted",
            Policy::LeastConnections => "least-connections",
            Policy::P2c => "p2c",
            Policy::Ring => "ring",
            Policy::Maglev => "maglev",
            Policy::BoundedLoad => "bounded-load",
        }
    }

    /// Whether the choice depends on the request's hash.
    pub fn uses_hash(self) -> bool {
        matches!(self, Policy::Ring | Policy::Maglev | Policy::BoundedLoad)
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Policy {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Policy, UnknownPolicy> {
        let found = Policy::ALL.into_iter().find(|policy| policy.name() == name);
        found.ok_or_else(|| UnknownPolicy(name.to_owned()))
    }
}

/// Hashes a request's key or a backend's name. The result is the same on every platform and in every release, so that all
/// gateways send a key to the same backend.
pub fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write(bytes);
    hasher.finish()
}
