//! Members that lie. What a lie is made of is what the real core says, so that nothing here knows any protocol.
//!
//! ```text
//!              ┌─ twin 1002 ── core, disk ──▶ n1, n3     its part of the others,
//!   member n2 ─┤                                         until the parts are drawn anew
//!              └─ twin 2002 ── core, disk ──▶ n4
//! ```
//!
//! Both twins have the member's name and keys, and know nothing of each other. So the member says one thing to some and
//! another to others, in every way that its protocol has. Besides, messages are withheld, sent again much later and to
//! others, and damaged; and a twin may find itself with the disk that it had long ago, or with an empty one.
//!
//! Nobody judges a liar, and no fault of the weather reaches it: whatever could happen to it, it can pretend.
//!
//! # Source
//! Bano, Sonnino, Chursin, Perelman, Li, Ching, Malkhi, "Twins: BFT Systems Made Robust", OPODIS 2021.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus::Consensus;
use storage::{MemEngine, SimDisk};
use types::{NodeId, Rng, Time};

use crate::convert;
use crate::keys::{self, Purpose};
use crate::life::Incoming;
use crate::node::Node;
use crate::oracle::Broken;
use crate::schedule::Liar;
use crate::shared::{Coming, Shared};
use crate::world::World;

/// Twins have their member's number and this, or twice this: no member has so high a number.
const TWIN: u64 = 1_000;
/// Messages that a liar keeps in mind.
const REMEMBERED: usize = 32;
/// An old message is on its way for so long, at most.
const LATE: Duration = Duration::from_millis(300);

/// Whom a machine plays: itself, unless it is a twin.
pub(crate) fn member(machine: NodeId) -> NodeId {
    NodeId(machine.0 % TWIN)
}

/// The machines that play a liar.
fn twins_of(liar: &Liar) -> impl Iterator<Item = NodeId> + use<> {
    // Without parts there is nothing to tell twins apart by.
    let count = if liar.parts.is_zero() { 1 } else { 2 };
    let who = liar.who.0;
    (1..=count).map(move |twin| NodeId(who + twin * TWIN))
}

/// A twin's machine, and what its disk and its state once were.
pub(crate) struct Twin<P: Consensus> {
    pub(crate) node: Node<P>,
    earlier: Option<(SimDisk, MemEngine)>,
}

/// Between which machines messages of liars really go, and what becomes of them on the way.
#[derive(Debug, Default)]
pub(crate) struct Twins {
    seed: u64,
    liars: BTreeMap<NodeId, Liar>,
    members: Vec<NodeId>,
    /// What each liar has said and heard, some of it from long ago.
    memory: BTreeMap<NodeId, Vec<Bytes>>,
    messages: u64,
}

/// One message between two machines.
#[derive(Clone, Debug)]
pub(crate) struct Way {
    pub(crate) to: NodeId,
    pub(crate) bytes: Bytes,
    /// How much later than usual.
    pub(crate) late: Duration,
    /// What is wrong with it, for the trace.
    pub(crate) lie: Option<&'static str>,
}

impl Twins {
    pub(crate) fn new(seed: u64, liars: &[Liar], members: Vec<NodeId>) -> Twins {
        let liars = liars.iter().map(|liar| (liar.who, liar.clone())).collect();
        Twins { seed, liars, members, ..Twins::default() }
    }

    pub(crate) fn lies(&self, member: NodeId) -> bool {
        self.liars.contains_key(&member)
    }

    pub(crate) fn is_anybody(&self) -> bool {
        !self.liars.is_empty()
    }

    /// What becomes of a message from a machine to a member.
    pub(crate) fn ways(&mut self, now: Time, from: NodeId, to: NodeId, bytes: &Bytes) -> Vec<Way> {
        self.messages += 1;
        let mut said = vec![Way { to, bytes: bytes.clone(), late: Duration::ZERO, lie: None }];
        if let Some(liar) = self.liars.get(&member(from)).cloned() {
            said = self.said(&liar, now, from, said.remove(0));
        }
        let heard = said.into_iter().flat_map(|way| self.heard(now, member(from), way));
        let heard: Vec<Way> = heard.collect();
        for it in [member(from), to] {
            self.remember(it, bytes);
        }
        heard
    }

    /// What a twin really says instead of this.
    fn said(&self, liar: &Liar, now: Time, from: NodeId, way: Way) -> Vec<Way> {
        let mut rng = self.rng([liar.who.0, u64::MAX, self.messages]);
        let mut ways = Vec::new();
        if rng.chance_ppm(liar.replayed_ppm)
            && let Some(old) = self.memory.get(&liar.who).and_then(|memory| rng.pick(memory))
            && let Some(to) = rng.pick(&self.members).filter(|to| **to != liar.who)
        {
            let late = Duration::from_micros(rng.below(LATE.as_micros() as u64));
            ways.push(Way { to: *to, bytes: old.clone(), late, lie: Some("Replayed") });
        }
        if self.talks(liar, now, from, way.to) && !self.withholds(liar, now, (from, way.to), &way.bytes) {
            ways.push(match rng.chance_ppm(liar.forged_ppm) {
                true => Way { bytes: self.forged(liar, &way.bytes, &mut rng), lie: Some("Forged"), ..way },
                false => way,
            });
        }
        ways
    }

    /// Which machines a message reaches: both twins of a liar at most, and the only machine of anybody else.
    fn heard(&self, now: Time, from: NodeId, way: Way) -> Vec<Way> {
        let Some(liar) = self.liars.get(&way.to) else { return vec![way] };
        let hears = |twin: &NodeId| {
            self.talks(liar, now, *twin, from) && !self.withholds(liar, now, (from, *twin), &way.bytes)
        };
        twins_of(liar).filter(hears).map(|twin| Way { to: twin, ..way.clone() }).collect()
    }

    /// Whether a twin talks to one of the others at the moment.
    fn talks(&self, liar: &Liar, now: Time, twin: NodeId, other: NodeId) -> bool {
        let is_first = twin.0 < 2 * TWIN;
        let Some(period) = period(liar, now) else { return is_first };
        // Now and then a liar pretends to be one of the honest.
        if self.rng([liar.who.0, period, 0]).below(4) == 0 {
            return is_first;
        }
        match self.rng([liar.who.0, period, other.0]).below(8) {
            0..3 => is_first,
            3..6 => !is_first,
            6 => true,
            _ => false,
        }
    }

    /// Whether messages of this kind do not get over this link at the moment. Of what kind a message is, its first byte says.
    fn withholds(&self, liar: &Liar, now: Time, (from, to): (NodeId, NodeId), bytes: &Bytes) -> bool {
        let kind = u64::from(bytes.first().copied().unwrap_or(0));
        let period = period(liar, now).unwrap_or(0);
        self.rng([from.0 << 32 | to.0, period, 1 << 32 | kind]).chance_ppm(liar.withheld_ppm)
    }

    /// The same message with other bytes in some place: noise, or what another message has there.
    fn forged(&self, liar: &Liar, bytes: &Bytes, rng: &mut Rng) -> Bytes {
        let mut forged = bytes.to_vec();
        let at = rng.below(forged.len() as u64) as usize;
        let other =
            self.memory.get(&liar.who).and_then(|memory| rng.pick(memory)).and_then(|it| it.get(at..));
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
        if !self.lies(who) {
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
        keys::rng(self.seed, Purpose::Twins, key)
    }
}

/// Counts the times that the others were parted anew; `None` if they never are.
fn period(liar: &Liar, now: Time) -> Option<u64> {
    now.0.checked_div(u64::try_from(liar.parts.as_nanos()).ok()?)
}

impl<P: Consensus> World<P> {
    /// Puts twins in the place of a member.
    pub(crate) fn let_lie(&mut self, liar: &Liar) {
        *self.shared.counters.faults.entry("liar").or_default() += 1;
        self.shared.oracle.trusts_no_more(liar.who);
        for (number, id) in (0..).zip(twins_of(liar)) {
            let mut node = Node::new(id, &self.shared);
            node.wall_skew_ms += number * liar.clock_ms;
            node.plan_start(Duration::from_millis(1), &mut self.shared);
            self.twins.insert(id, Twin { node, earlier: None });
            self.lie_later(liar, id);
        }
    }

    fn lie_later(&mut self, liar: &Liar, twin: NodeId) {
        if !liar.forgets.is_zero() {
            let mut rng = keys::rng(self.shared.seed, Purpose::Twins, [twin.0, self.shared.now().0, 1]);
            let after =
                Duration::from_micros(rng.between(1_000, 2_000 + 2 * liar.forgets.as_micros() as u64));
            self.shared.queue.at(self.shared.now() + after, Coming::Lie { twin });
        }
    }

    /// A twin looks at its disk, goes back to what it saw then, or to nothing, or asks for what is no command.
    pub(crate) fn lie(&mut self, id: NodeId) -> Result<(), Broken> {
        let Some(liar) = self.shared.twins.liars.get(&member(id)).cloned() else { return Ok(()) };
        self.lie_later(&liar, id);
        let mut rng = keys::rng(self.shared.seed, Purpose::Twins, [id.0, self.shared.now().0, 2]);
        let Some(twin) = self.twins.get_mut(&id).filter(|twin| twin.node.life.is_some()) else {
            return Ok(());
        };
        match rng.below(6) {
            0 | 1 => twin.earlier = Some(twin.node.image()),
            2 => {
                let earlier = twin.earlier.take().unwrap_or_default();
                twin.node.forget(earlier, &mut self.shared);
            }
            3 => twin.node.forget(Default::default(), &mut self.shared),
            _ => {
                let bytes = convert::poison(&mut rng);
                return self.with_life(id, |life, shared| {
                    life.take(Incoming::Proposal(bytes), shared);
                    Ok(())
                });
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Puts a message on its way to whoever it reaches, and whatever it has become.
    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, bytes: Bytes, text: &str, cause: trace::Stamp) {
        if !self.twins.is_anybody() {
            return self.carry((from, to), bytes, Duration::ZERO, text, cause);
        }
        for Way { to, bytes, late, lie } in self.twins.ways(self.queue.now(), from, to, &bytes) {
            let text =
                lie.filter(|_| self.recorder.is_on()).map_or(text.to_owned(), |lie| format!("{lie} {text}"));
            self.carry((from, to), bytes, late, &text, cause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIAR: NodeId = NodeId(2);
    const BOTH: [NodeId; 2] = [NodeId(1_002), NodeId(2_002)];

    fn liar() -> Liar {
        let parts = Duration::from_millis(10);
        let clock_ms = 0;
        let (withheld_ppm, replayed_ppm, forged_ppm, forgets) = (0, 0, 0, Duration::ZERO);
        Liar { who: LIAR, parts, withheld_ppm, replayed_ppm, forged_ppm, forgets, clock_ms }
    }

    fn twins(liar: Liar) -> Twins {
        Twins::new(7, &[liar], (1..=4).map(NodeId).collect())
    }

    fn message(kind: u8) -> Bytes {
        Bytes::from(vec![kind, 1, 2, 3, 4, 5, 6, 7])
    }

    #[test]
    fn at_times_each_twin_has_listeners_of_its_own() {
        let mut twins = twins(liar());
        let mut parted = 0;
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let mut heard = |twin: NodeId, to| !twins.ways(now, twin, NodeId(to), &message(1)).is_empty();
            let by = BOTH.map(|twin| [1, 3, 4].map(|to| heard(twin, to)));
            parted += u64::from(by == [[true, false, true], [false, true, false]]);
        }
        assert!(parted > 10, "{parted}");
    }

    #[test]
    fn a_twin_hears_those_to_whom_it_talks() {
        let mut twins = twins(liar());
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let hearing: Vec<NodeId> =
                twins.ways(now, NodeId(3), LIAR, &message(1)).iter().map(|way| way.to).collect();
            let talking =
                BOTH.into_iter().filter(|it| !twins.ways(now, *it, NodeId(3), &message(1)).is_empty());
            assert_eq!(talking.collect::<Vec<_>>(), hearing);
        }
    }

    #[test]
    fn the_honest_are_heard_by_each_other_as_they_speak() {
        let rate = 500_000;
        let mut twins = twins(Liar { withheld_ppm: rate, replayed_ppm: rate, forged_ppm: rate, ..liar() });
        let mut lies = [0; 2];
        for ms in 0..1_000 {
            let now = Time(ms * 1_000_000);
            let ways = twins.ways(now, NodeId(1), NodeId(3), &message(2));
            assert!(
                matches!(&ways[..], [Way { to: NodeId(3), bytes, lie: None, .. }] if *bytes == message(2))
            );
            for way in twins.ways(now, BOTH[0], NodeId(3), &message(1)) {
                lies[0] += u64::from(way.lie == Some("Forged") && way.bytes != message(1));
                lies[1] += u64::from(way.lie == Some("Replayed"));
            }
        }
        assert!(lies.into_iter().all(|count| count > 50), "{lies:?}");
    }
}
