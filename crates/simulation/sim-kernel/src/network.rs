//! The simulated network: loss, delay, duplication and partitions.
//!
//! Each message's fate is drawn with the key (link, time, sequence number), so traffic on other links does not affect it.
//! Delays vary between messages, which also reorders them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, Rng, Time};

use crate::random::{self, Purpose};

/// From one node to another.
pub type Link = (NodeId, NodeId);

/// Loss, duplication and delay of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkProfile {
    /// Messages lost, in parts per million.
    pub loss_ppm: u32,
    /// Messages delivered twice, in parts per million.
    pub dup_ppm: u32,
    /// The shortest delay.
    pub delay_min: Duration,
    /// The longest delay. If it differs from the shortest, messages of one link can be reordered.
    pub delay_max: Duration,
}

/// All links, and their active faults.
#[derive(Debug)]
pub struct Network {
    seed: u64,
    base: NetworkProfile,
    effects: BTreeMap<u64, Effect>,
    /// For each fault that loses one message: its links, and how many messages it still lets pass.
    drops: BTreeMap<u64, (BTreeSet<Link>, u32)>,
    /// Messages that each link has taken in the current bucket of time.
    bucket: BTreeMap<Link, (u64, u64)>,
}

#[derive(Debug)]
struct Effect {
    links: BTreeSet<Link>,
    what: Disturbance,
}

/// What a fault does to its links.
#[derive(Clone, Copy, Debug)]
pub enum Disturbance {
    /// Everything is lost.
    Cut,
    /// Messages are delayed until this time.
    Clog(Time),
    /// A degraded network.
    Storm(NetworkProfile),
}

/// When a message arrives: never, once or twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fate {
    /// When it arrives, unless it is lost.
    pub arrives: Option<Time>,
    /// When a duplicate arrives.
    pub again: Option<Time>,
}

/// Messages of one link within one bucket are distinguished by their sequence number.
const BUCKET: Duration = Duration::from_millis(1);

impl Network {
    /// A network whose links all behave like `base` until they are disturbed.
    pub fn new(seed: u64, base: NetworkProfile) -> Network {
        Network { seed, base, effects: BTreeMap::new(), drops: BTreeMap::new(), bucket: BTreeMap::new() }
    }

    /// Starts a disturbance on `links`. `fault` identifies it for [`clear`](Network::clear).
    pub fn disturb(&mut self, fault: u64, links: BTreeSet<Link>, what: Disturbance) {
        self.effects.insert(fault, Effect { links, what });
    }

    /// Loses one message that arrives over `links`, after `skip` others, unless [`clear`](Network::clear) comes first.
    pub fn drop_one(&mut self, fault: u64, links: BTreeSet<Link>, skip: u32) {
        self.drops.insert(fault, (links, skip));
    }

    /// Whether the message that arrives now is one that [`drop_one`](Network::drop_one) waits for. Ask once for each message.
    pub fn take_drop(&mut self, link: Link) -> bool {
        let before = self.drops.len();
        self.drops.retain(|_, (links, skip)| {
            !links.contains(&link) || skip.checked_sub(1).map(|left| *skip = left).is_some()
        });
        self.drops.len() < before
    }

    /// Ends a disturbance.
    pub fn clear(&mut self, fault: u64) {
        self.drops.remove(&fault);
        self.effects.remove(&fault);
    }

    /// Ends every disturbance among `core`, and makes all others on other links permanent.
    pub fn heal(&mut self, core: &BTreeSet<NodeId>) {
        self.base = NetworkProfile::RELIABLE;
        self.drops.clear();
        for effect in self.effects.values_mut() {
            effect.links.retain(|(from, to)| !(core.contains(from) && core.contains(to)));
            if let Disturbance::Clog(until) = &mut effect.what {
                *until = Time(u64::MAX);
            }
        }
    }

    /// Whether the link is cut, so that a message in flight is lost.
    pub fn is_cut(&self, link: Link) -> bool {
        self.effects
            .values()
            .any(|effect| matches!(effect.what, Disturbance::Cut) && effect.links.contains(&link))
    }

    /// Draws the fate of a message that is sent now.
    pub fn send(&mut self, now: Time, link: Link) -> Fate {
        let mut profile = self.base;
        let mut held_until = now;
        for effect in self.effects.values().filter(|effect| effect.links.contains(&link)) {
            match effect.what {
                Disturbance::Cut => return Fate::default(),
                Disturbance::Clog(until) => held_until = held_until.max(until),
                Disturbance::Storm(storm) => profile = storm,
            }
        }
        let mut rng = self.draw(now, link);
        if rng.chance_ppm(profile.loss_ppm) || held_until == Time(u64::MAX) {
            return Fate::default();
        }
        let arrives = Some(held_until + profile.delay(&mut rng));
        let again = rng.chance_ppm(profile.dup_ppm).then(|| held_until + profile.delay(&mut rng) * 4);
        Fate { arrives, again }
    }

    fn draw(&mut self, now: Time, (from, to): Link) -> Rng {
        let bucket = now.0 / BUCKET.as_nanos() as u64;
        let (last, count) = self.bucket.entry((from, to)).or_default();
        if *last != bucket {
            (*last, *count) = (bucket, 0);
        }
        *count += 1;
        random::rng(self.seed, Purpose::Link, [from.0 << 32 | to.0, bucket, *count])
    }
}

impl NetworkProfile {
    /// A local network without loss or duplication.
    pub const RELIABLE: NetworkProfile = NetworkProfile {
        loss_ppm: 0,
        dup_ppm: 0,
        delay_min: Duration::from_micros(100),
        delay_max: Duration::from_micros(500),
    };

    /// Most delays are close to the minimum; some reach the maximum.
    fn delay(&self, rng: &mut Rng) -> Duration {
        let spread = self.delay_max.saturating_sub(self.delay_min).as_micros() as u64;
        let spread = if rng.below(8) == 0 { spread } else { spread / 8 };
        self.delay_min + Duration::from_micros(rng.below(spread + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: Link = (NodeId(1), NodeId(2));
    const BACK: Link = (NodeId(2), NodeId(1));

    fn rough() -> Network {
        let delay = Duration::from_millis(1);
        Network::new(
            7,
            NetworkProfile { loss_ppm: 200_000, dup_ppm: 200_000, delay_min: delay, delay_max: delay * 9 },
        )
    }

    #[test]
    fn a_message_meets_the_same_fate_whatever_other_links_carry() {
        let mut quiet = rough();
        let mut busy = rough();
        let mut outcomes = BTreeSet::new();
        for ms in 0..200 {
            let now = Time(ms * 1_000_000);
            busy.send(now, BACK);
            let fate = quiet.send(now, LINK);
            assert_eq!(busy.send(now, LINK), fate);
            outcomes.insert((fate.arrives.is_some(), fate.again.is_some()));
        }
        assert_eq!(outcomes.len(), 3, "lost, delivered, delivered twice");
    }

    #[test]
    fn disturbances_stand_on_their_links_until_they_end() {
        let mut net = Network::new(7, NetworkProfile::RELIABLE);
        net.disturb(1, BTreeSet::from([LINK]), Disturbance::Cut);
        net.disturb(2, BTreeSet::from([BACK]), Disturbance::Clog(Time(5_000_000_000)));
        assert_eq!(net.send(Time(0), LINK), Fate::default());
        assert!(net.is_cut(LINK) && !net.is_cut(BACK));
        assert!(net.send(Time(0), BACK).arrives.unwrap() > Time(5_000_000_000));
        net.clear(1);
        assert!(net.send(Time(0), LINK).arrives.unwrap() < Time(1_000_000));
    }

    #[test]
    fn a_drop_takes_one_message_of_its_link() {
        let mut net = Network::new(7, NetworkProfile::RELIABLE);
        net.drop_one(1, BTreeSet::from([LINK]), 1);
        assert_eq!([BACK, LINK, LINK, LINK].map(|link| net.take_drop(link)), [false, false, true, false]);
    }

    #[test]
    fn healing_a_core_leaves_the_rest_as_it_is() {
        let mut net = rough();
        let outside = (NodeId(1), NodeId(3));
        net.disturb(1, BTreeSet::from([LINK, outside]), Disturbance::Cut);
        net.heal(&BTreeSet::from([NodeId(1), NodeId(2)]));
        assert!(net.send(Time(0), LINK).arrives.is_some());
        assert!(net.is_cut(outside));
    }
}
