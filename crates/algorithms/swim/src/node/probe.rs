//! Failure detection: one probe each period, directly and then through relays (SWIM §3.1).

use std::collections::BTreeSet;
use std::time::Duration;

use types::{Time, planted};

use super::Swim;
use crate::config::{HEALTH_SCORE_MAX, RELAYS};
use crate::member::{Member, Name, State};
use crate::packet::{Message, Peer, Update};
use crate::table::Entry;

/// The most pings under way for other nodes. Further requests are dropped.
const RELAYED_PINGS_MAX: usize = 1024;

/// Our probe of this period.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    /// As it was when the probe began: a failure says nothing about a later incarnation.
    target: Member,
    sequence: u32,
    pub deadline: Time,
    /// `None` while only the direct ping is out.
    indirect: Option<Indirect>,
}

#[derive(Clone, Debug)]
struct Indirect {
    relays: usize,
    /// The relays that have sent no nack.
    silent: BTreeSet<Name>,
}

/// A ping that we sent for another node.
#[derive(Clone, Debug)]
pub(super) struct Relay {
    requester: Peer,
    /// The requester's sequence number.
    sequence: u32,
    pub deadline: Time,
    /// A late ack is still passed on, until the second deadline.
    nacked: bool,
}

impl Swim {
    /// The member whose ack is awaited, and until when; or else when the next probe starts.
    pub fn probe_deadline(&self) -> (Option<&str>, Time) {
        self.probe
            .as_ref()
            .map_or((None, self.next_probe), |probe| (Some(&*probe.target.name), probe.deadline))
    }

    pub(super) fn drive_probe(&mut self, now: Time) {
        if let Some(probe) = self.probe.take_if(|probe| now >= probe.deadline) {
            match &probe.indirect {
                None => self.ask_relays(now, probe),
                Some(indirect) => self.fail_probe(now, &probe.target, indirect),
            }
        }
        if self.probe.is_none() && now >= self.next_probe {
            self.start_probe(now);
        }
    }

    pub(super) fn on_ping(&mut self, from: &Peer, sequence: u32, target: &str) {
        if *target != *self.me.name {
            return;
        }
        self.send(from, Message::Ack(sequence));
        // We have missed its joining, or we have restarted and the group remembers us.
        if self.others.get(&from.name).is_none() {
            self.start_exchange(from.address);
        }
    }

    pub(super) fn on_ping_request(&mut self, now: Time, requester: Peer, sequence: u32, target: &Peer) {
        if self.relays.len() >= RELAYED_PINGS_MAX {
            return;
        }
        // Early enough for the nack to arrive before the requester's period ends.
        let deadline = now + self.indirect_timeout() * 4 / 5;
        let own_sequence = self.ping(target);
        self.relays.insert(own_sequence, Relay { requester, sequence, deadline, nacked: false });
    }

    pub(super) fn on_ack(&mut self, sequence: u32) {
        if self.probe.take_if(|probe| probe.sequence == sequence).is_some() {
            self.health_score = self.health_score.saturating_sub(1);
        } else if let Some(relay) = self.relays.remove(&sequence) {
            self.send(&relay.requester, Message::Ack(relay.sequence));
        }
    }

    pub(super) fn on_nack(&mut self, from: &Peer, sequence: u32) {
        let probe = self.probe.as_mut().filter(|probe| probe.sequence == sequence);
        if let Some(indirect) = probe.and_then(|probe| probe.indirect.as_mut()) {
            indirect.silent.remove(&from.name);
        }
    }

    pub(super) fn expire_relays(&mut self, now: Time) {
        self.relays.retain(|_, relay| !relay.nacked || now < relay.deadline);
        let mut overdue = Vec::new();
        for relay in self.relays.values_mut().filter(|relay| now >= relay.deadline) {
            relay.nacked = true;
            relay.deadline = now + self.config.period;
            overdue.push((relay.requester.clone(), relay.sequence));
        }
        for (requester, sequence) in overdue {
            self.send(&requester, Message::Nack(sequence));
        }
    }

    pub(super) fn worsen_health(&mut self, points: usize) {
        self.health_score = (self.health_score + points as u32).min(HEALTH_SCORE_MAX);
    }

    fn start_probe(&mut self, now: Time) {
        self.next_probe = now + self.stretched(self.config.period);
        if self.me.state == State::Left {
            return;
        }
        let Some(target) = self.others.next_to_probe(&mut self.rng) else { return self.join_if_alone() };
        let sequence = self.ping(&Peer::from(&target));
        let deadline = now + self.stretched(self.config.ping_timeout);
        self.probe = Some(Probe { target, sequence, deadline, indirect: None });
    }

    /// The relays' time counts from now, so that a node that was paused still gives them a chance.
    fn ask_relays(&mut self, now: Time, probe: Probe) {
        let count = RELAYS;
        planted!(NoIndirectProbes in self.bugs => let count = 0);
        let can_relay =
            |entry: &Entry| entry.member.state == State::Alive && entry.member.name != probe.target.name;
        let relays = self.others.sample(count, &mut self.rng, can_relay);
        for relay in &relays {
            let request =
                Message::PingRequest { sequence: probe.sequence, target: Peer::from(&probe.target) };
            self.send(&Peer::from(relay), request);
        }
        let indirect =
            Indirect { relays: relays.len(), silent: relays.into_iter().map(|relay| relay.name).collect() };
        let deadline = now + self.stretched(self.indirect_timeout());
        self.probe = Some(Probe { deadline, indirect: Some(indirect), ..probe });
    }

    /// Relays that stay silent too point at us and not at the target (Lifeguard §4.1).
    fn fail_probe(&mut self, now: Time, target: &Member, indirect: &Indirect) {
        self.worsen_health(if indirect.relays == 0 { 1 } else { indirect.silent.len() });
        let member = Member { state: State::Suspect, ..target.clone() };
        self.merge(now, Update { member, accuser: Some(self.me.name.clone()) }, &Message::Gossip);
    }

    fn ping(&mut self, target: &Peer) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.send(target, Message::Ping { sequence: self.sequence, target: target.name.clone() });
        self.sequence
    }

    fn indirect_timeout(&self) -> Duration {
        self.config.period.saturating_sub(self.config.ping_timeout)
    }

    fn stretched(&self, time: Duration) -> Duration {
        time * (self.health_score + 1)
    }
}
