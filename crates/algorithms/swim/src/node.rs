//! One node: its inputs, outputs and timers. The handlers are in the submodules.

mod exchange;
mod merge;
mod probe;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use types::{Rng, Time};

use crate::broadcasts::Broadcasts;
use crate::config::{Config, FANOUT, transmit_limit};
use crate::member::{LimitError, Member, Name, State, check_metadata};
use crate::packet::{Message, PACKET_BYTES_MAX, Packet, Peer};
use crate::planted::Bugs;
use crate::suspicion::Suspicion;
use crate::table::{Entry, Table};
use probe::{Probe, Relay};

/// What a node wants done, or has learned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a datagram. It may be lost, repeated or reordered.
    Send {
        /// Where to.
        to: SocketAddr,
        /// What.
        packet: Packet,
    },
    /// The claim that holds about another member has changed.
    Changed(Member),
}

/// One member of a gossip group.
#[derive(Clone, Debug)]
pub struct Swim {
    config: Config,
    me: Member,
    /// Replaces our metadata when we refute a suspicion or our death.
    refutation_metadata: Option<Bytes>,
    name_conflict: Option<SocketAddr>,
    others: Table,
    suspicions: BTreeMap<Name, Suspicion>,
    broadcasts: Broadcasts,
    /// Addresses to join through.
    seeds: Vec<SocketAddr>,
    /// We knew nobody when we last asked for a member list, so the members in the answer are no news to the group.
    joining: bool,
    /// Lifeguard's local health score: 0 is healthy, and each point stretches our probes by their normal length.
    health_score: u32,
    sequence: u32,
    probe: Option<Probe>,
    /// Pings sent for other nodes, by our sequence number.
    relays: BTreeMap<u32, Relay>,
    next_probe: Time,
    next_gossip: Time,
    next_exchange: Time,
    /// Whether `next_exchange` has passed at least once.
    has_exchanged: bool,
    rng: Rng,
    outputs: VecDeque<Output>,
    bugs: Bugs,
}

impl Swim {
    /// A node that knows only itself. `seed` is all the randomness that it will use.
    pub fn new(config: Config, me: Member, seed: u64, now: Time) -> Swim {
        let mut rng = Rng::new(seed);
        // Nodes that start together must not act in step.
        let mut within =
            |interval: Duration| now + Duration::from_micros(rng.below(interval.as_micros() as u64));
        let (next_probe, next_exchange) = (within(config.period), within(config.exchange_interval));
        let mut broadcasts = Broadcasts::default();
        broadcasts.push(me.clone().into());
        Swim {
            config,
            me,
            refutation_metadata: None,
            name_conflict: None,
            others: Table::default(),
            suspicions: BTreeMap::new(),
            broadcasts,
            seeds: Vec::new(),
            joining: true,
            health_score: 0,
            sequence: rng.next_u64() as u32,
            probe: None,
            relays: BTreeMap::new(),
            next_probe,
            next_gossip: now,
            next_exchange,
            has_exchanged: false,
            rng,
            outputs: VecDeque::new(),
            bugs: Bugs::default(),
        }
    }

    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
    }

    /// Sets the addresses to join through. They are asked every period while the node is alone, and now and then afterwards.
    pub fn set_seeds(&mut self, seeds: impl IntoIterator<Item = SocketAddr>) {
        self.seeds = seeds.into_iter().filter(|seed| *seed != self.me.address).collect();
        self.join_if_alone();
    }

    /// Publishes new metadata.
    ///
    /// # Errors
    /// It is beyond the limit.
    pub fn set_metadata(&mut self, metadata: Bytes) -> Result<(), LimitError> {
        check_metadata(&metadata)?;
        self.me.metadata = metadata;
        self.me.incarnation = self.me.incarnation.saturating_add(1);
        self.announce();
        Ok(())
    }

    /// Sets the metadata that this node changes to whenever it refutes a suspicion or its death. Nobody then hears that it is alive
    /// again together with what it published before it fell silent.
    ///
    /// # Errors
    /// It is beyond the limit.
    pub fn set_refutation_metadata(&mut self, metadata: Bytes) -> Result<(), LimitError> {
        check_metadata(&metadata)?;
        self.refutation_metadata = Some(metadata);
        Ok(())
    }

    /// Announces that this node stops. Keep driving it for a few gossip intervals, so that the news spreads.
    pub fn leave(&mut self) {
        self.me.state = State::Left;
        self.probe = None;
        self.announce();
    }

    /// Takes a packet.
    pub fn handle_packet(&mut self, now: Time, packet: Packet) {
        let Packet { from, message, updates } = packet;
        if from.address == self.me.address {
            return;
        }
        for update in updates {
            self.merge(now, update, &message);
        }
        match message {
            Message::Ping { sequence, target } => self.on_ping(&from, sequence, &target),
            Message::PingRequest { sequence, target } => self.on_ping_request(now, from, sequence, &target),
            Message::Ack(sequence) => self.on_ack(sequence),
            Message::Nack(sequence) => self.on_nack(&from, sequence),
            Message::Exchange => self.answer_exchange(&from),
            Message::Gossip | Message::ExchangeMore | Message::ExchangeReply => {}
        }
    }

    /// Call when [`Swim::next_timeout`] has passed. An early call does nothing.
    pub fn handle_timeout(&mut self, now: Time) {
        self.expire_suspicions(now);
        self.expire_relays(now);
        self.drive_probe(now);
        if now >= self.next_exchange {
            self.periodic_exchange(now);
        }
        if now >= self.next_gossip && !self.broadcasts.is_empty() {
            self.gossip(now);
        }
    }

    /// The next thing to do. Drain this after every input.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Swim::handle_timeout`] is due; possibly in the past.
    pub fn next_timeout(&self) -> Time {
        let probe = self.probe.as_ref().map_or(self.next_probe, |probe| probe.deadline);
        let gossip = (!self.broadcasts.is_empty()).then_some(self.next_gossip);
        let suspicions = self.suspicions.values().map(Suspicion::deadline);
        let relays = self.relays.values().map(|relay| relay.deadline);
        suspicions.chain(relays).chain(gossip).fold(probe.min(self.next_exchange), Time::min)
    }

    /// Each suspected member, and when it will be declared dead.
    pub fn suspicion_deadlines(&self) -> impl Iterator<Item = (&str, Time)> {
        self.suspicions.iter().map(|(name, suspicion)| (&**name, suspicion.deadline()))
    }

    /// This node.
    pub fn me(&self) -> &Member {
        &self.me
    }

    /// All other members that it knows, by name, including the dead and departed.
    pub fn others(&self) -> impl Iterator<Item = &Member> {
        self.others.members()
    }

    /// The other member of that name.
    pub fn other(&self, name: &str) -> Option<&Member> {
        self.others.get(name)
    }

    /// The address of a live member with our name, if the last claim about that name said so. The group keeps whom it knew
    /// first, until that one is dead or has left.
    pub fn name_conflict(&self) -> Option<SocketAddr> {
        self.name_conflict
    }

    /// Lifeguard's estimate of this node's own trouble, from 0 (none) to 7.
    pub fn health_score(&self) -> u32 {
        self.health_score
    }
}

impl Swim {
    fn group_size(&self) -> usize {
        self.others.live() + 1
    }

    fn announce(&mut self) {
        self.broadcasts.push(self.me.clone().into());
    }

    fn gossip(&mut self, now: Time) {
        self.next_gossip = now + self.config.gossip_interval;
        let grace = self.config.gossip_to_dead;
        let listens = |entry: &Entry| match entry.member.state {
            State::Alive | State::Suspect => true,
            State::Dead => now.since(entry.since) < grace,
            State::Left => false,
        };
        for member in self.others.sample(FANOUT, &mut self.rng, listens) {
            if !self.broadcasts.is_empty() {
                self.send(&Peer::from(&member), Message::Gossip);
            }
        }
    }

    /// Sends a message, and fills its packet with updates. A receiver that we do not believe alive is told so first, so that
    /// it can refute at once (Lifeguard §4.3).
    fn send(&mut self, to: &Peer, message: Message) {
        let mut packet = self.packet(message);
        let accusation = self.others.get(&to.name).filter(|member| member.state != State::Alive);
        packet.updates.extend(accusation.cloned().map(Into::into));
        let limit = transmit_limit(self.group_size());
        let updates = self.broadcasts.take(PACKET_BYTES_MAX - packet.size(), limit);
        packet.updates.extend(updates);
        self.outputs.push_back(Output::Send { to: to.address, packet });
    }

    fn packet(&self, message: Message) -> Packet {
        Packet { from: Peer::from(&self.me), message, updates: Vec::new() }
    }
}
