//! Which claim about a member holds, and what follows from a new one (SWIM §4.2).

use types::{Time, planted};

use super::{Output, Swim};
use crate::member::{Member, State};
use crate::packet::{Message, Packet, Update};
use crate::suspicion::Suspicion;

impl Swim {
    /// Takes in a claim that came with the message `carrier`.
    pub(super) fn merge(&mut self, now: Time, mut update: Update, carrier: &Message) {
        if update.member.name == self.me.name {
            return self.on_claim_about_me(&update.member);
        }
        let Some(known) = self.others.get(&update.member.name) else {
            // Taking in the dead would pass them back and forth, and they would never be forgotten.
            if update.member.state == State::Alive {
                let is_news = !(self.joining && *carrier == Message::ExchangeReply);
                self.accept(now, update, is_news);
            }
            return;
        };
        let claim = &mut update.member;
        if known.state.is_live() {
            // A name moves to another address only once its holder is dead or has left.
            if claim.address != known.address {
                return;
            }
            // After a partition, each side's list has the other side dead. Give them the chance to refute.
            let is_list =
                matches!(carrier, Message::Exchange | Message::ExchangeMore | Message::ExchangeReply);
            if is_list && claim.state == State::Dead {
                claim.state = State::Suspect;
            }
        } else if claim.state == State::Suspect {
            return;
        }
        planted!(StaleAliveWins in self.bugs =>
        if claim.state == State::Alive && known.rank() == (claim.incarnation, State::Suspect) {
            return self.accept(now, update, true);
        });
        if claim.rank() > known.rank() {
            self.accept(now, update, true);
        } else if claim.rank() == known.rank() {
            if known.state == State::Alive && claim.metadata != known.metadata {
                self.report_conflict([known.clone(), claim.clone()]);
            }
            self.confirm(update);
        }
    }

    /// A restarted member can reach an incarnation of its earlier process again. Only it knows which claim is stale, and can refute it.
    fn report_conflict(&mut self, claims: [Member; 2]) {
        for claim in claims {
            let to = claim.address;
            let packet = Packet { updates: vec![claim.into()], ..self.packet(Message::Gossip) };
            self.outputs.push_back(Output::Send { to, packet });
        }
    }

    pub(super) fn expire_suspicions(&mut self, now: Time) {
        let expired = self.suspicions.iter().filter(|(_, suspicion)| now >= suspicion.deadline());
        let expired: Vec<Member> = expired.filter_map(|(name, _)| self.others.get(name).cloned()).collect();
        for member in expired {
            self.accept(now, Member { state: State::Dead, ..member }.into(), true);
        }
    }

    fn accept(&mut self, now: Time, update: Update, spread: bool) {
        let member = &update.member;
        self.others.set(now, member.clone(), &mut self.rng);
        let is_suspect = member.state == State::Suspect;
        planted!(SuspicionNeverExpires in self.bugs => let is_suspect = false);
        if is_suspect {
            let size = self.group_size();
            let suspicion =
                Suspicion::new(now, self.config.suspicion_min(size), size, update.accuser.clone());
            self.suspicions.insert(member.name.clone(), suspicion);
        } else {
            self.suspicions.remove(&member.name);
        }
        self.outputs.push_back(Output::Changed(member.clone()));
        if spread {
            self.broadcasts.push(update);
        }
    }

    fn confirm(&mut self, update: Update) {
        if let Some(accuser) = update.accuser.clone()
            && let Some(suspicion) = self.suspicions.get_mut(&update.member.name)
            && suspicion.confirm(accuser)
        {
            self.broadcasts.push(update);
        }
    }

    /// Refutes an accusation, or what the group remembers from before our restart.
    fn on_claim_about_me(&mut self, claim: &Member) {
        self.name_conflict =
            (claim.address != self.me.address && claim.state.is_live()).then_some(claim.address);
        if self.name_conflict.is_some() || self.me.state == State::Left || *claim == self.me {
            return;
        }
        planted!(KeepsStaleMetadata in self.bugs => if claim.state == State::Alive { return });
        if claim.incarnation >= self.me.incarnation {
            self.me.incarnation = claim.incarnation.saturating_add(1);
            planted!(RefutesWithSameIncarnation in self.bugs => self.me.incarnation = claim.incarnation);
            self.worsen_health(usize::from(claim.state == State::Suspect));
            if claim.state != State::Alive
                && let Some(metadata) = &self.refutation_metadata
            {
                self.me.metadata = metadata.clone();
            }
        } else if claim.state == State::Alive {
            return;
        }
        // An accusation that we have already refuted shows that the refutation has not reached everyone.
        self.announce();
    }
}
