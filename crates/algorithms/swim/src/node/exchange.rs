//! Full exchanges of member lists: to join, to repair what gossip missed, and to heal partitions.
//!
//! A list is split over as many packets as it needs. Each part is merged on its own, so a lost one costs only its own news.

use std::net::SocketAddr;

use types::{Time, planted};

use super::{Output, Swim};
use crate::member::State;
use crate::packet::{Message, PACKET_BYTES_MAX, Peer, Update};

impl Swim {
    pub(super) fn join_if_alone(&mut self) {
        if self.others.live() == 0 {
            self.seeds.clone().into_iter().for_each(|seed| self.start_exchange(seed));
        }
    }

    pub(super) fn periodic_exchange(&mut self, now: Time) {
        let interval = self.config.exchange_interval(self.group_size());
        self.next_exchange = now + interval;
        self.others.forget(now - self.config.forget_after);
        // A larger group exchanges less often, also at first: the first deadline was drawn before its size was known.
        let is_first = !std::mem::replace(&mut self.has_exchanged, true);
        if is_first && interval > self.config.exchange_interval {
            self.next_exchange = now + interval * self.rng.below(1000) as u32 / 1000;
            return;
        }
        let alive = self.others.sample(1, &mut self.rng, |entry| entry.member.state == State::Alive);
        let mut partners: Vec<SocketAddr> = alive.iter().map(|member| member.address).collect();
        planted!(NeverReconnects in self.bugs =>
            return partners.into_iter().for_each(|it| self.start_exchange(it)));
        partners.extend(self.dead_member_to_try());
        partners.extend(self.seed_to_try());
        partners.into_iter().for_each(|partner| self.start_exchange(partner));
    }

    pub(super) fn start_exchange(&mut self, to: SocketAddr) {
        self.joining = self.others.live() == 0;
        self.send_list(to, None, Message::Exchange, &Message::ExchangeMore);
    }

    /// What we believe about the asker comes first, so that it learns of a name conflict before it counts itself joined.
    pub(super) fn answer_exchange(&mut self, asker: &Peer) {
        let first = self.others.get(&asker.name).cloned().map(Update::from);
        self.send_list(asker.address, first, Message::ExchangeReply, &Message::ExchangeReply);
    }

    /// Drawn so that the whole group tries each dead member about once in an interval, and a small side of a partition
    /// tries every time.
    fn dead_member_to_try(&mut self) -> Option<SocketAddr> {
        let dead = self.others.members().filter(|member| member.state == State::Dead).count();
        if self.rng.below(self.group_size() as u64) >= dead as u64 {
            return None;
        }
        let chosen = self.others.sample(1, &mut self.rng, |entry| entry.member.state == State::Dead);
        chosen.first().map(|member| member.address)
    }

    /// A seed that is no live member may belong to a part of the group that we have never met.
    fn seed_to_try(&mut self) -> Option<SocketAddr> {
        let seed = *self.rng.pick(&self.seeds)?;
        let is_member = self.others.members().any(|member| member.address == seed && member.state.is_live());
        (!is_member).then_some(seed)
    }

    fn send_list(&mut self, to: SocketAddr, first: Option<Update>, opening: Message, rest: &Message) {
        let members = std::iter::once(&self.me).chain(self.others.members());
        let mut packet = self.packet(opening);
        let mut size = packet.size();
        for update in first.into_iter().chain(members.cloned().map(Update::from)) {
            if size + update.size() > PACKET_BYTES_MAX {
                let full = std::mem::replace(&mut packet, self.packet(rest.clone()));
                self.outputs.push_back(Output::Send { to, packet: full });
                size = packet.size();
            }
            size += update.size();
            packet.updates.push(update);
        }
        self.outputs.push_back(Output::Send { to, packet });
    }
}
