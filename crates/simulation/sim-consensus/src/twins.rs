//! Byzantine nodes, built from two copies of the real core, so that nothing here depends on a protocol.
//!
//! ```text
//!              ┌─ twin 1002 ── core, disk ──▶ n1, n3     its part of the others,
//!   member n2 ─┤                                         until the parts are drawn anew
//!              └─ twin 2002 ── core, disk ──▶ n4
//! ```
//!
//! Both twins have the member's id and keys, and do not know of each other, so the member equivocates in every way that
//! its protocol allows. In addition, messages are withheld, replayed late or to other nodes, and corrupted; and a twin
//! may restart from an old or an empty disk.
//!
//! The oracle does not check a Byzantine node, and scheduled faults skip it: it can already imitate any of them.
//!
//! # Source
//! Bano, Sonnino, Chursin, Perelman, Li, Ching, Malkhi, "Twins: BFT Systems Made Robust", OPODIS 2021.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::ByzantineNode;
use types::{NodeId, Rng, Time};

/// Twins have their member's number and this, or twice this: no member has so high a number.
const TWIN: u64 = 1_000;
/// Messages that a Byzantine node keeps in mind.
const REMEMBERED: usize = 32;
/// An old message is on its way for so long, at most.
const LATE: Duration = Duration::from_millis(300);

/// Whom a machine plays: itself, unless it is a twin.
pub(crate) fn member(machine: NodeId) -> NodeId {
    NodeId(machine.0 % TWIN)
}

/// The machines that play a Byzantine node.
pub(crate) fn twins_of(byzantine: &ByzantineNode) -> impl Iterator<Item = NodeId> + use<> {
    // Without parts there is nothing to tell twins apart by.
    let count = if byzantine.parts.is_zero() { 1 } else { 2 };
    let who = byzantine.who.0;
    (1..=count).map(move |twin| NodeId(who + twin * TWIN))
}

/// Between which machines messages of Byzantine nodes really go, and what becomes of them on the way.
#[derive(Debug, Default)]
pub(crate) struct Twins {
    seed: u64,
    byzantine_nodes: BTreeMap<NodeId, ByzantineNode>,
    members: Vec<NodeId>,
    /// What each Byzantine node has said and heard, some of it from long ago.
    memory: BTreeMap<NodeId, Vec<Bytes>>,
    messages: u64,
}

/// One message between two machines.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) to: NodeId,
    pub(crate) bytes: Bytes,
    /// How much later than usual.
    pub(crate) late: Duration,
    /// What is wrong with it, for the trace.
    pub(crate) tampering: Option<&'static str>,
}

impl Twins {
    pub(crate) fn new(seed: u64, byzantine_nodes: &[ByzantineNode], members: Vec<NodeId>) -> Twins {
        let byzantine_nodes =
            byzantine_nodes.iter().map(|byzantine| (byzantine.who, byzantine.clone())).collect();
        Twins { seed, byzantine_nodes, members, ..Twins::default() }
    }

    pub(crate) fn get(&self, member: NodeId) -> Option<&ByzantineNode> {
        self.byzantine_nodes.get(&member)
    }

    pub(crate) fn is_byzantine(&self, member: NodeId) -> bool {
        self.byzantine_nodes.contains_key(&member)
    }

    pub(crate) fn has_byzantine_nodes(&self) -> bool {
        !self.byzantine_nodes.is_empty()
    }

    /// What becomes of a message from a machine to a member.
    pub(crate) fn deliveries(&mut self, now: Time, from: NodeId, to: NodeId, bytes: &Bytes) -> Vec<Delivery> {
        self.messages += 1;
        let mut outgoing = vec![Delivery { to, bytes: bytes.clone(), late: Duration::ZERO, tampering: None }];
        if let Some(byzantine) = self.byzantine_nodes.get(&member(from)).cloned() {
            outgoing = self.outgoing(&byzantine, now, from, outgoing.remove(0));
        }
        let incoming = outgoing.into_iter().flat_map(|delivery| self.incoming(now, member(from), delivery));
        let incoming: Vec<Delivery> = incoming.collect();
        for it in [member(from), to] {
            self.remember(it, bytes);
        }
        incoming
    }

    /// What a twin really says instead of this.
    fn outgoing(
        &self,
        byzantine: &ByzantineNode,
        now: Time,
        from: NodeId,
        delivery: Delivery,
    ) -> Vec<Delivery> {
        let mut rng = self.rng([byzantine.who.0, u64::MAX, self.messages]);
        let mut deliveries = Vec::new();
        if rng.chance_ppm(byzantine.replayed_ppm)
            && let Some(old) = self.memory.get(&byzantine.who).and_then(|memory| rng.pick(memory))
            && let Some(to) = rng.pick(&self.members).filter(|to| **to != byzantine.who)
        {
            let late = Duration::from_micros(rng.below(LATE.as_micros() as u64));
            deliveries.push(Delivery { to: *to, bytes: old.clone(), late, tampering: Some("Replayed") });
        }
        if self.is_connected(byzantine, now, from, delivery.to)
            && !self.withholds(byzantine, now, (from, delivery.to), &delivery.bytes)
        {
            deliveries.push(match rng.chance_ppm(byzantine.forged_ppm) {
                true => Delivery {
                    bytes: self.forged(byzantine, &delivery.bytes, &mut rng),
                    tampering: Some("Forged"),
                    ..delivery
                },
                false => delivery,
            });
        }
        deliveries
    }

    /// Which machines a message reaches: both twins of a Byzantine node at most, and the only machine of anybody else.
    fn incoming(&self, now: Time, from: NodeId, delivery: Delivery) -> Vec<Delivery> {
        let Some(byzantine) = self.byzantine_nodes.get(&delivery.to) else { return vec![delivery] };
        let receives = |twin: &NodeId| {
            self.is_connected(byzantine, now, *twin, from)
                && !self.withholds(byzantine, now, (from, *twin), &delivery.bytes)
        };
        twins_of(byzantine).filter(receives).map(|twin| Delivery { to: twin, ..delivery.clone() }).collect()
    }

    /// Whether a twin talks to one of the others at the moment.
    fn is_connected(&self, byzantine: &ByzantineNode, now: Time, twin: NodeId, other: NodeId) -> bool {
        let is_first = twin.0 < 2 * TWIN;
        let Some(period) = period(byzantine, now) else { return is_first };
        // Now and then a Byzantine node pretends to be one of the honest.
        if self.rng([byzantine.who.0, period, 0]).below(4) == 0 {
            return is_first;
        }
        match self.rng([byzantine.who.0, period, other.0]).below(8) {
            0..3 => is_first,
            3..6 => !is_first,
            6 => true,
            _ => false,
        }
    }

    /// Whether messages of this kind do not get over this link at the moment. Of what kind a message is, its first byte says.
    fn withholds(
        &self,
        byzantine: &ByzantineNode,
        now: Time,
        (from, to): (NodeId, NodeId),
        bytes: &Bytes,
    ) -> bool {
        let kind = u64::from(bytes.first().copied().unwrap_or(0));
        let period = period(byzantine, now).unwrap_or(0);
        self.rng([from.0 << 32 | to.0, period, 1 << 32 | kind]).chance_ppm(byzantine.withheld_ppm)
    }

    /// The same message with other bytes in some place: noise, or what another message has there.
    fn forged(&self, byzantine: &ByzantineNode, bytes: &Bytes, rng: &mut Rng) -> Bytes {
        let mut forged = bytes.to_vec();
        let at = rng.below(forged.len() as u64) as usize;
        let other =
            self.memory.get(&byzantine.who).and_then(|memory| rng.pick(memory)).and_then(|it| it.get(at..));
        match other.filter(|_| rng.below(2) == 0) {
            Some(other) => {
                let count = (rng.between(1, 64) as usize).min(other.len()).min(forged.len() - at);
                forged[at..at + count].copy_from_slice(&other[..count]);
            }
            None => forged.iter_mut().skip(at).take(rng.between(1, 3) as usize).for_each(|byte| {
                *byte = rng.next_u64() as u8;
            }),
        }
        forged.into()
    }

    fn remember(&mut self, who: NodeId, bytes: &Bytes) {
        if !self.is_byzantine(who) {
            return;
        }
        let mut rng = self.rng([who.0, u64::MAX - 1, self.messages]);
        let memory = self.memory.entry(who).or_default();
        if memory.len() < REMEMBERED {
            memory.push(bytes.clone());
        } else if rng.below(8) == 0 {
            memory[rng.below(REMEMBERED as u64) as usize] = bytes.clone();
        }
    }

    fn rng(&self, key: [u64; 3]) -> Rng {
        random::rng(self.seed, Purpose::Twins, key)
    }
}

/// Counts the times that the others were parted anew; `None` if they never are.
fn period(byzantine: &ByzantineNode, now: Time) -> Option<u64> {
    now.0.checked_div(u64::try_from(byzantine.parts.as_nanos()).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYZANTINE: NodeId = NodeId(2);
    const BOTH: [NodeId; 2] = [NodeId(1_002), NodeId(2_002)];

    fn byzantine() -> ByzantineNode {
        let parts = Duration::from_millis(10);
        let clock_ms = 0;
        let (withheld_ppm, replayed_ppm, forged_ppm, forgets) = (0, 0, 0, Duration::ZERO);
        ByzantineNode { who: BYZANTINE, parts, withheld_ppm, replayed_ppm, forged_ppm, forgets, clock_ms }
    }

    fn twins(byzantine: ByzantineNode) -> Twins {
        Twins::new(7, &[byzantine], (1..=4).map(NodeId).collect())
    }

    fn message(kind: u8) -> Bytes {
        Bytes::from(vec![kind, 1, 2, 3, 4, 5, 6, 7])
    }

    #[test]
    fn at_times_each_twin_has_listeners_of_its_own() {
        let mut twins = twins(byzantine());
        let mut parted = 0;
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let mut incoming =
                |twin: NodeId, to| !twins.deliveries(now, twin, NodeId(to), &message(1)).is_empty();
            let by = BOTH.map(|twin| [1, 3, 4].map(|to| incoming(twin, to)));
            parted += u64::from(by == [[true, false, true], [false, true, false]]);
        }
        assert!(parted > 10, "{parted}");
    }

    #[test]
    fn a_twin_hears_those_to_whom_it_talks() {
        let mut twins = twins(byzantine());
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let hearing: Vec<NodeId> = twins
                .deliveries(now, NodeId(3), BYZANTINE, &message(1))
                .iter()
                .map(|delivery| delivery.to)
                .collect();
            let talking =
                BOTH.into_iter().filter(|it| !twins.deliveries(now, *it, NodeId(3), &message(1)).is_empty());
            assert_eq!(talking.collect::<Vec<_>>(), hearing);
        }
    }

    #[test]
    fn the_honest_are_heard_by_each_other_as_they_speak() {
        let rate = 500_000;
        let mut twins =
            twins(ByzantineNode { withheld_ppm: rate, replayed_ppm: rate, forged_ppm: rate, ..byzantine() });
        let mut counts = [0; 2];
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let deliveries = twins.deliveries(now, NodeId(1), NodeId(3), &message(2));
            assert!(
                matches!(&deliveries[..], [Delivery { to: NodeId(3), bytes, tampering: None, .. }] if *bytes == message(2))
            );
            for delivery in twins.deliveries(now, BOTH[0], NodeId(3), &message(1)) {
                counts[0] += u64::from(delivery.tampering == Some("Forged") && delivery.bytes != message(1));
                counts[1] += u64::from(delivery.tampering == Some("Replayed"));
            }
        }
        assert!(counts.into_iter().all(|count| count > 50), "{counts:?}");
    }
}
