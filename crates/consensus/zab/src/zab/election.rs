//! Phase 0, fast leader election: choosing the candidate that runs discovery. `T` is the election timeout.
//!
//! ```text
//!   no leader ──▶ Vote to all voters ──a quorum replies──▶ is a candidate ──a quorum votes for it──▶ discovery
//!                   ▲                                                          (at once if all do, else after a short wait)
//!                   └── no leader within [T, 2T): next round
//! ```
//!
//! Every replica votes for the candidate with the greatest (currentEpoch, zxid, id) that it hears from. Its currentEpoch is the latest
//! epoch whose leader's starting log a replica has adopted, and its zxid is the epoch and index of its last entry. A follower that has
//! recently heard from its leader ignores votes. The leader answers them with a heartbeat, so a latecomer joins it at once.
//!
//! An election changes no durable state, and safety does not depend on its result: the winner still needs a quorum to accept its epoch in
//! the next phase, discovery, and yields to any replica there with a more recent history (log). A `Ballot` is one replica's vote, not a
//! Paxos ballot. The rules only have to make the election end:
//!
//! - A replica is a candidate only if it hears a quorum, and gets votes only from replicas that hear it directly. So the best candidate
//!   gets a quorum of votes, whichever other links are broken.
//! - A vote counts only in its round, which discards votes for replicas that have died since. A replica joins any later round that it
//!   hears of. A vote from an earlier round does not start a new one, or each round's votes would trigger further rounds.
//! - Votes are resent at every heartbeat interval, with a request for a reply. Replies request none.
//!
//! A `planted!` line injects a known bug for tests, and is no part of the algorithm. `buggify!` marks rare but legal behaviour that only a
//! simulator switches on.

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::Core;
use types::{NodeId, Now, Time, assert_invariant, buggify, planted};

use super::{Campaign, Zab};
use crate::{Ballot, History, Message, Zxid};

/// A replica's state in one election round.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Election {
    /// The latest vote of each replica in this round, including this one.
    ballots: BTreeMap<NodeId, Ballot>,
    /// While a quorum votes for this replica: when it stops waiting for a better candidate (ZooKeeper's `finalizeWait`).
    finalize_at: Option<Time>,
    /// When the round times out.
    until: Time,
}

/// The contents of a [`Message::Vote`].
#[derive(Clone, Copy)]
pub(super) struct Notification {
    pub round: u64,
    pub ballot: Ballot,
    pub wants_reply: bool,
}

impl Zab {
    /// Starts the next round, and sends this replica's first vote in it.
    pub(super) fn start_election(&mut self, now: Now, out: &mut Out<Zab>) {
        self.enter_round(now, self.round + 1, out);
        self.update_vote(now, out);
    }

    /// Forgets the leader and all votes, and enters the later `round`.
    fn enter_round(&mut self, now: Now, round: u64, out: &mut Out<Zab>) {
        assert_invariant!(
            !self.leads(),
            HandlerMatchesRole,
            "the leader of {:?} enters round {round}",
            self.epoch
        );
        self.follow(now, self.epoch, None, out);
        self.round = round;
        // `follow` has drawn a new election timeout. The round ends when that timeout expires; until then the timer paces retransmissions.
        let until = self.election_timer.deadline;
        self.campaign = Campaign::Looking(Election { ballots: BTreeMap::new(), finalize_at: None, until });
        self.election_timer.deadline = until.min(now.mono + self.config.heartbeat_interval);
    }

    /// Handles `Vote`: joins the sender's round if it is later, records the vote, and updates this replica's own.
    pub(super) fn on_vote(&mut self, now: Now, from: NodeId, vote: Notification, out: &mut Out<Zab>) {
        let Notification { round, ballot, wants_reply } = vote;
        if let Some(leading) = self.leading.as_deref_mut() {
            leading.heartbeat_due = true; // the heartbeat tells the sender who leads
            return;
        }
        // A replica that has lost durable state does not vote. A learner (an observer) does: a configuration that it has not received yet
        // may have promoted it.
        if !self.is_sound() || self.ignores_vote(now, from, &ballot) {
            return;
        }
        match self.campaign {
            Campaign::Looking(_) if round > self.round => self.enter_round(now, round, out),
            Campaign::Looking(_) => {}
            // Our leader is voting, so it no longer leads. Its round may be lower than ours, because a restart resets it.
            _ if self.leader == Some(from) => self.enter_round(now, round.max(self.round + 1), out),
            _ if round > self.round => self.enter_round(now, round, out),
            // The vote is from an election that has ended. If our leader is really gone, our own timer will expire.
            _ => return,
        }
        if let Campaign::Looking(election) = &mut self.campaign
            && round == self.round
        {
            election.ballots.insert(from, ballot);
        }
        let has_broadcast = self.update_vote(now, out);
        if !has_broadcast && wants_reply {
            self.reply_with_vote(from, out);
        }
    }

    /// Whether this replica has a leader or expects one soon, so that a vote from `from` must not draw it into an election
    /// (`LeaderStickiness`).
    fn ignores_vote(&self, now: Now, from: NodeId, ballot: &Ballot) -> bool {
        match self.campaign {
            Campaign::Looking(_) => false,
            Campaign::Discovering(_) | Campaign::Elected => true,
            Campaign::Accepted { candidate, .. } if candidate != from => {
                now.mono < self.election_timer.deadline
            }
            // The candidate whose epoch we accepted has not become the leader in time. It may have crashed before that epoch was durable,
            // and then the last arm below would ignore all its votes as stale.
            Campaign::Accepted { until, .. } if now.mono >= until => false,
            Campaign::None if self.leader != Some(from) => self.hears_other_leader(now, from),
            // The sender is our own leader or candidate. Its vote means that it gave up, unless the vote is older than this epoch.
            _ => ballot.accepted < self.epoch.number,
        }
    }

    /// How recent this replica's history is.
    pub(crate) fn history(&self) -> History {
        let current = self.current_epoch;
        planted!(ComparesZxids in self.config => let current = 0);
        History { current, last: Zxid { epoch: self.log.last_epoch().number, slot: self.log.last() } }
    }

    /// Votes for the best candidate heard in this round, and counts the votes. If this replica's ballot has changed, it broadcasts the
    /// ballot and returns true.
    fn update_vote(&mut self, now: Now, out: &mut Out<Zab>) -> bool {
        let Campaign::Looking(election) = &self.campaign else { return false };
        let me = self.config.id;
        let hears_quorum = self.is_quorum(|node| node == me || election.ballots.contains_key(&node));
        planted!(CampaignsWithoutQuorum in self.config => let hears_quorum = true);
        // `stands` says whether this replica is a candidate.
        let stands = hears_quorum && self.may_campaign();
        let own = Ballot { accepted: self.epoch.number, history: self.history(), stands, choice: None };
        let others = election.ballots.iter().filter(|(node, _)| **node != me);
        let candidates = others.chain([(&me, &own)]).filter(|(_, ballot)| ballot.stands);
        let best = candidates.max_by_key(|(node, ballot)| (ballot.history, **node)).map(|(node, _)| *node);
        let own = Ballot { choice: best, ..own };
        let Campaign::Looking(election) = &mut self.campaign else { return false };
        let previous = election.ballots.insert(me, own);
        let has_changed = previous != Some(own);
        if has_changed {
            // Only the round's first vote requests replies.
            self.broadcast_vote(previous.is_none(), out);
        }
        self.count_votes(now, out);
        has_changed
    }

    /// Starts discovery if all voters vote for this replica, or if a quorum has done so for one heartbeat interval. The wait gives a
    /// better candidate time to appear.
    fn count_votes(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Looking(election) = &self.campaign else { return };
        let me = self.config.id;
        let is_for_me = |node| election.ballots.get(&node).is_some_and(|ballot| ballot.choice == Some(me));
        // We must not lead during a read lease that we granted to another leader, nor while a snapshot replaces our log, whatever the votes
        // say.
        let may_lead = !self.is_promised_to_other(now, me) && !self.is_installing();
        let is_winning = self.is_quorum(is_for_me) && may_lead;
        let skips_wait = buggify!(self.config.buggify, "zab.election.not_awaited");
        let is_unanimous = self.membership().voters().all(is_for_me);
        let finalize_at = election.finalize_at.unwrap_or(now.mono + self.config.heartbeat_interval);
        if is_winning && (is_unanimous || skips_wait || now.mono >= finalize_at) {
            // Propose an epoch later than any that these voters have accepted. `false`: this is not a leadership transfer.
            let accepted = election.ballots.values().map(|ballot| ballot.accepted).max().unwrap_or(0);
            return self.start_discovery(now, accepted + 1, false, out);
        }
        let Campaign::Looking(election) = &mut self.campaign else { return };
        election.finalize_at = is_winning.then_some(finalize_at);
        if is_winning {
            self.election_timer.deadline = self.election_timer.deadline.min(finalize_at);
        }
    }

    /// Handles the timer during an election: ends the wait for a better candidate, starts the next round, or resends the vote.
    pub(super) fn on_election_tick(&mut self, now: Now, out: &mut Out<Zab>) {
        self.count_votes(now, out);
        let Campaign::Looking(election) = &self.campaign else { return };
        if now.mono >= election.until {
            return self.start_election(now, out);
        }
        let next = (now.mono + self.config.heartbeat_interval).min(election.until);
        self.election_timer.deadline = election.finalize_at.map_or(next, |finalize_at| finalize_at.min(next));
        // `true` requests replies, in case earlier ones were lost.
        self.broadcast_vote(true, out);
    }

    /// Sends this replica's vote to all voters. Safety does not depend on votes, so they never wait for the disk.
    fn broadcast_vote(&self, wants_reply: bool, out: &mut Out<Zab>) {
        if let Some(message) = self.vote_message(wants_reply) {
            self.ask_voters(message, WriteSeq::NONE, out);
        }
    }

    fn reply_with_vote(&self, to: NodeId, out: &mut Out<Zab>) {
        if let Some(message) = self.vote_message(false) {
            self.send_control(to, message, WriteSeq::NONE, out);
        }
    }

    /// This replica's vote, or `None` if it is not in an election.
    fn vote_message(&self, wants_reply: bool) -> Option<Message> {
        let Campaign::Looking(election) = &self.campaign else { return None };
        let (round, incarnation) = (self.round, self.stamp.incarnation);
        let ballot = *election.ballots.get(&self.config.id)?;
        Some(Message::Vote { round, incarnation, ballot, asks: wants_reply })
    }
}
