//! The schedule's description of a node that is Byzantine for the whole run.
//!
//! ```text
//!   liar n2 parts=250ms withheld=50000ppm replayed=10000ppm forged=5000ppm forgets=800ms clock=5000
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use types::{NodeId, Rng};

use super::profile::ScheduleParameters;
use super::text::{Span, node, number, pairs, share, span};
use crate::random::{self, Purpose};

/// A member that is played by twins, two instances of the real core with its name and keys. A parameter that the text omits
/// is zero, which switches that behaviour off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ByzantineNode {
    /// The node.
    pub who: NodeId,
    /// How long each twin talks to the same subset of peers before the subsets are drawn again.
    pub parts: Duration,
    /// The share of message kinds that a twin neither sends to a peer nor receives from it during one such period.
    pub withheld_ppm: u32,
    /// The share of messages after which an old message is replayed to a random peer.
    pub replayed_ppm: u32,
    /// The share of messages that are corrupted.
    pub forged_ppm: u32,
    /// The mean time until a twin restarts from an old or empty disk, or proposes a malformed command.
    pub forgets: Duration,
    /// How far the second twin's wall clock is ahead.
    pub clock_ms: i64,
}

impl ByzantineNode {
    /// Draws the Byzantine nodes of a run.
    pub(super) fn draw_all(seed: u64, parameters: &ScheduleParameters) -> Vec<ByzantineNode> {
        let mut rng = random::rng(seed, Purpose::Twins, [0; 3]);
        let mut honest: Vec<NodeId> = (1..=parameters.nodes).map(NodeId).collect();
        let mut byzantine_nodes = Vec::new();
        for _ in 0..parameters.profile.byzantine_nodes {
            let who = honest.remove(rng.below(honest.len() as u64) as usize);
            byzantine_nodes.push(ByzantineNode::draw(who, parameters.election, &mut rng));
        }
        byzantine_nodes
    }

    fn draw(who: NodeId, election: Duration, rng: &mut Rng) -> ByzantineNode {
        let mut some = |choices: &[u32]| *rng.pick(choices).unwrap_or(&0);
        let (withheld_ppm, replayed_ppm) = (some(&[0, 50_000, 300_000]), some(&[0, 10_000, 100_000]));
        let (forged_ppm, parts) = (some(&[0, 1_000, 50_000]), some(&[1, 4, 16, 64]));
        let forgets = some(&[0, 4, 16]);
        let clock_ms = i64::from(some(&[0, 0, 9_000, 3_600_000]));
        // Whole microseconds, which is what the text form can say.
        let quarter = Duration::from_micros(election.as_micros() as u64 / 4);
        let (parts, forgets) = (quarter * parts, quarter * forgets);
        ByzantineNode { who, parts, withheld_ppm, replayed_ppm, forged_ppm, forgets, clock_ms }
    }

    /// Reads what follows the word `liar`.
    pub(super) fn parse(who: &str, parameters: &[&str]) -> Result<ByzantineNode, String> {
        let mut given: BTreeMap<&str, &str> = pairs(parameters)?;
        let mut taken = |name| given.remove(name);
        let byzantine = ByzantineNode {
            who: node(who)?,
            parts: taken("parts").map_or(Ok(Duration::ZERO), span)?,
            withheld_ppm: taken("withheld").map_or(Ok(0), share)?,
            replayed_ppm: taken("replayed").map_or(Ok(0), share)?,
            forged_ppm: taken("forged").map_or(Ok(0), share)?,
            forgets: taken("forgets").map_or(Ok(Duration::ZERO), span)?,
            clock_ms: taken("clock").map_or(Ok(0), number)?,
        };
        match given.keys().next() {
            None => Ok(byzantine),
            Some(unknown) => Err(format!("a liar has no parameter `{unknown}`")),
        }
    }

    /// Variants with fewer behaviours, the simplest first.
    pub(crate) fn simpler(&self) -> Vec<ByzantineNode> {
        let less = [
            ByzantineNode {
                withheld_ppm: 0,
                replayed_ppm: 0,
                forged_ppm: 0,
                forgets: Duration::ZERO,
                clock_ms: 0,
                ..*self
            },
            ByzantineNode { withheld_ppm: 0, ..*self },
            ByzantineNode { replayed_ppm: 0, ..*self },
            ByzantineNode { forged_ppm: 0, ..*self },
            ByzantineNode { forgets: Duration::ZERO, ..*self },
            ByzantineNode { clock_ms: 0, ..*self },
            ByzantineNode { parts: Duration::ZERO, ..*self },
        ];
        less.into_iter().filter(|less| less != self).collect()
    }
}

impl fmt::Display for ByzantineNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ByzantineNode { who, parts, withheld_ppm, replayed_ppm, forged_ppm, forgets, clock_ms } = self;
        write!(
            f,
            "liar n{} parts={} withheld={withheld_ppm}ppm replayed={replayed_ppm}ppm ",
            who.0,
            Span(*parts)
        )?;
        write!(f, "forged={forged_ppm}ppm forgets={} clock={clock_ms}", Span(*forgets))
    }
}
