//! Phase 0, fast leader election: whom to follow.
//!
//! ```text
//!   no leader ──▶ Vote to everybody ──▶ a quorum answers: it stands ──▶ all vote for the best that they hear of
//!                  ▲                                                        └─ a quorum votes for it, and nobody
//!                  └── nobody leads in [T, 2T): another round ◀──┐             better turns up for a while: it is elected
//!   who follows a leader that it hears stays silent; the leader itself answers with a heartbeat, and is followed
//! ```
//!
//! An election changes nothing that is durable, and only proposes: whoever is elected still has to find a quorum that
//! accepts its epoch, and may find a better history than its own. So any rule is safe, and this one is made to end:
//!
//! - Only those who hear a quorum can be voted for, and only by those who hear them. The best of them is the best for
//!   everybody who hears it, who are a quorum, whoever else is cut off from whom.
//! - Votes count in one round; a later round that anybody hears of begins for it as well. What was said in an earlier one,
//!   by whoever is gone since, is forgotten, and begins nothing: rounds are begun by deadlines only, or votes would multiply.
//! - Votes are repeated at every heartbeat interval, with the wish to be answered. Answers are not answered.

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::{Core, planted};
use types::{NodeId, Now, Time, buggify};

use super::Zab;
use super::discovery::Discovery;
use crate::{Ballot, History, Message, Zxid};

/// What a replica does that does not lead.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// It follows a leader.
    None,
    /// It looks for one.
    Looking(Election),
    /// It was elected, and wants to begin an epoch.
    Discovering(Discovery),
    /// A quorum has accepted its epoch: it leads as soon as its own disk knows.
    Elected,
    /// It has accepted the epoch of this candidate, and waits until then for whoever will lead it.
    Accepted(NodeId, Time),
}

/// One round of an election.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Election {
    /// The votes of this round, this replica's own among them.
    ballots: BTreeMap<NodeId, Ballot>,
    /// Enough votes are there, and nobody better has turned up by then.
    settled_at: Option<Time>,
    /// When to begin another round.
    until: Time,
}

impl Zab {
    /// Begins a round.
    pub(crate) fn look(&mut self, now: Now, out: &mut Out<Zab>) {
        self.enter_round(now, self.round + 1, out);
        self.reconsider(now, out);
    }

    fn enter_round(&mut self, now: Now, round: u64, out: &mut Out<Zab>) {
        self.follow(now, self.epoch, None, out);
        self.round = round;
        let until = self.election_timer.deadline;
        self.campaign = Campaign::Looking(Election { ballots: BTreeMap::new(), settled_at: None, until });
        self.election_timer.deadline = until.min(now.mono + self.config.heartbeat_interval);
    }

    pub(crate) fn on_vote(
        &mut self,
        now: Now,
        from: NodeId,
        (round, asks): (u64, bool),
        ballot: Ballot,
        out: &mut Out<Zab>,
    ) {
        if let Some(leading) = self.leading.as_deref_mut() {
            leading.heartbeat_due = true; // the answer
            return;
        }
        // Also whoever has no vote by its own configuration: it may have one by a later one.
        if !self.is_sound() || self.is_content(now, from, &ballot) {
            return;
        }
        match self.campaign {
            Campaign::Looking(_) if round > self.round => self.enter_round(now, round, out),
            Campaign::Looking(_) => {}
            // Whoever led, and was followed, has forgotten which round it is.
            _ if self.leader == Some(from) => self.enter_round(now, round.max(self.round + 1), out),
            _ if round > self.round => self.enter_round(now, round, out),
            // It was over before there was a leader to lose. If that one is gone, a deadline says so.
            _ => return,
        }
        if let Campaign::Looking(election) = &mut self.campaign
            && round == self.round
        {
            election.ballots.insert(from, ballot);
        }
        let has_told_all = self.reconsider(now, out);
        if !has_told_all && asks {
            self.answer(from, out);
        }
    }

    /// R10: whether it has a leader, or waits for one, and `from` is no reason to look for another. The leader's own vote
    /// is one, unless it is from before it led.
    fn is_content(&self, now: Now, from: NodeId, ballot: &Ballot) -> bool {
        let is_waiting = now.mono < self.election_timer.deadline;
        match self.campaign {
            Campaign::Looking(_) => false,
            Campaign::Discovering(_) | Campaign::Elected => true,
            Campaign::Accepted(candidate, _) if candidate != from => is_waiting,
            // It may have restarted without its epoch: then its votes will never know of it.
            Campaign::Accepted(_, until) if now.mono >= until => false,
            Campaign::None if self.leader != Some(from) => self.hears_other_leader(now, from),
            _ => ballot.accepted < self.epoch.number,
        }
    }

    /// How recent this replica's history is.
    pub(crate) fn history(&self) -> History {
        let last = Zxid { epoch: self.log.last_epoch().number, slot: self.log.last() };
        let current = if planted!(self, ComparesZxids) { 0 } else { self.current };
        History { current, last }
    }

    /// Votes for the best of those who stand. Tells everybody, and returns true, if its vote is another than before.
    fn reconsider(&mut self, now: Now, out: &mut Out<Zab>) -> bool {
        let Campaign::Looking(election) = &self.campaign else { return false };
        let me = self.config.id;
        let hears_quorum = self.is_quorum(|node| node == me || election.ballots.contains_key(&node));
        let stands = (hears_quorum || planted!(self, StandsUnheard)) && self.may_campaign();
        let own = Ballot { accepted: self.epoch.number, history: self.history(), stands, choice: None };
        let others = election.ballots.iter().filter(|(node, _)| **node != me);
        let standing = others.chain([(&me, &own)]).filter(|(_, ballot)| ballot.stands);
        let best = standing.max_by_key(|(node, ballot)| (ballot.history, **node)).map(|(node, _)| *node);
        let own = Ballot { choice: best, ..own };
        let Campaign::Looking(election) = &mut self.campaign else { return false };
        let before = election.ballots.insert(me, own);
        if before != Some(own) {
            self.tell_all(before.is_none(), out);
        }
        self.count_ballots(now, out);
        before != Some(own)
    }

    /// It is elected if a quorum votes for it, and either everybody does or nobody better has turned up for a while.
    fn count_ballots(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Looking(election) = &self.campaign else { return };
        let me = self.config.id;
        let is_for_me = |node| election.ballots.get(&node).is_some_and(|ballot| ballot.choice == Some(me));
        // Peers may vote for a replica that did not offer to lead. It must not lead while a checkpoint replaces its log.
        let is_enough =
            self.is_quorum(is_for_me) && !self.is_promised_to_other(now, me) && !self.is_installing();
        let is_hasty = buggify!(self.config.buggify, "zab.election.not_awaited");
        let is_unanimous = self.membership().voters().all(is_for_me) || is_hasty;
        let accepted = election.ballots.values().map(|ballot| ballot.accepted).max().unwrap_or(0);
        let settled_at = election.settled_at.unwrap_or(now.mono + self.config.heartbeat_interval);
        if is_enough && (is_unanimous || now.mono >= settled_at) {
            return self.discover(now, accepted + 1, false, out);
        }
        let Campaign::Looking(election) = &mut self.campaign else { return };
        election.settled_at = is_enough.then_some(settled_at);
        if is_enough {
            self.election_timer.deadline = self.election_timer.deadline.min(settled_at);
        }
    }

    /// Nobody has been elected yet.
    pub(crate) fn go_on_looking(&mut self, now: Now, out: &mut Out<Zab>) {
        self.count_ballots(now, out);
        let Campaign::Looking(election) = &self.campaign else { return };
        if now.mono >= election.until {
            return self.look(now, out);
        }
        let next = (now.mono + self.config.heartbeat_interval).min(election.until);
        self.election_timer.deadline = election.settled_at.map_or(next, |settled_at| settled_at.min(next));
        self.tell_all(true, out);
    }

    fn tell_all(&self, asks: bool, out: &mut Out<Zab>) {
        if let Some(message) = self.vote(asks) {
            self.ask_voters(message, WriteSeq::NONE, out);
        }
    }

    fn answer(&self, to: NodeId, out: &mut Out<Zab>) {
        if let Some(message) = self.vote(false) {
            self.send_control(to, message, WriteSeq::NONE, out);
        }
    }

    /// Nothing rests on a vote, so that it waits for no disk.
    fn vote(&self, asks: bool) -> Option<Message> {
        let Campaign::Looking(election) = &self.campaign else { return None };
        let (round, incarnation) = (self.round, self.stamp.incarnation);
        let ballot = *election.ballots.get(&self.config.id)?;
        Some(Message::Vote { round, incarnation, ballot, asks })
    }
}
