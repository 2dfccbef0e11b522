//! The test cluster as clients and operators use it: sending requests, waiting for results, and inspecting replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use types::{Command, SessionId, Slot, Time};

use super::Cluster;
use super::node::{batch, n};
use crate::{Change, Consensus, Event, ReadLevel, Refusal, Request, Role, Status, Token};

/// The longest that any operation of a healthy group may take: many election timeouts.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client waits for an answer before it retries.
const RETRY: Duration = Duration::from_secs(2);

/// How long a client waits after a refusal before it retries.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// How often a wait checks its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Methods that send a request and do not wait. To get the result, pass the returned token to [`answer`](Cluster::answer).
impl<P: Consensus> Cluster<P> {
    /// Passes a request to a replica.
    pub fn request(&mut self, id: u64, request: Request) {
        self.step(id, crate::Input::Request(request));
    }

    /// Proposes one command with this text.
    pub fn propose(&mut self, id: u64, text: &str) -> Token {
        let number = self.next_token().0;
        self.propose_again(id, number, text)
    }

    /// Proposes the command with this number, which may be a retry.
    fn propose_again(&mut self, id: u64, number: u64, text: &str) -> Token {
        let owner = self.nodes[&n(id)].config.id.0;
        self.propose_all(id, vec![command_of(owner, number, text)])
    }

    /// Proposes these commands in one request.
    pub fn propose_all(&mut self, id: u64, commands: Vec<Command>) -> Token {
        let token = self.next_token();
        self.checker.on_propose(token, &commands);
        self.request(id, Request::Propose { token, commands });
        token
    }

    /// Asks for a read point: the slot (log position) that the replica must apply before it serves the read.
    pub fn read_with(&mut self, id: u64, level: ReadLevel) -> Token {
        let token = self.next_token();
        self.checker.on_read(token, level != ReadLevel::Local);
        self.request(id, Request::Read { token, level });
        token
    }

    /// Asks for a change of the membership.
    pub fn reconfigure(&mut self, id: u64, changes: &[Change]) -> Token {
        let token = self.next_token();
        self.request(id, Request::Reconfigure { token, changes: changes.to_vec() });
        token
    }

    /// Asks `id` to transfer its leadership.
    pub fn transfer(&mut self, id: u64, to: Option<u64>) -> Token {
        let token = self.next_token();
        self.request(id, Request::TransferLeadership { token, to: to.map(n) });
        token
    }

    /// Returns an unused token. Its value also serves as an unused command number.
    pub fn next_token(&mut self) -> Token {
        self.tokens += 1;
        Token(self.tokens)
    }
}

/// Operations that wait while messages are delivered and time passes.
impl<P: Consensus> Cluster<P> {
    /// Runs the cluster until `condition` holds, for at most `limit`. Returns whether it holds.
    pub fn until_within(&mut self, limit: Duration, condition: impl Fn(&Cluster<P>) -> bool) -> bool {
        let end = self.now + limit;
        self.deliver_all();
        while !condition(self) && self.now < end && self.is_safe() {
            self.run_for(POLL_INTERVAL);
        }
        condition(self)
    }

    /// Runs the cluster until `condition` holds. `what` describes it in a failure.
    ///
    /// # Panics
    /// If it does not hold within [`TIMEOUT`], or an invariant is broken.
    #[track_caller]
    pub fn until(&mut self, what: &str, condition: impl Fn(&Cluster<P>) -> bool) {
        let holds = self.until_within(TIMEOUT, condition);
        self.assert_safe();
        assert!(holds, "{TIMEOUT:?} passed while waiting for: {what}\n{}", self.describe());
    }

    /// As [`until`](Cluster::until), but checks after each message or timer, so that it stops as soon as `condition` holds.
    ///
    /// # Panics
    /// If it does not hold within [`TIMEOUT`], or an invariant is broken.
    #[track_caller]
    pub fn advance_until(&mut self, what: &str, condition: impl Fn(&Cluster<P>) -> bool) {
        let end = self.now + TIMEOUT;
        while !condition(self) {
            assert!(self.now < end, "{TIMEOUT:?} passed while waiting for: {what}\n{}", self.describe());
            self.advance();
            self.assert_safe();
        }
    }

    /// Waits until one replica leads, and all members that are up follow it.
    #[track_caller]
    pub fn await_leader(&mut self) -> u64 {
        self.until("a leader that all follow", |cluster| {
            let leader = cluster.leader();
            leader.is_some() && cluster.members().all(|id| cluster.status(id).leader == leader.map(n))
        });
        self.leader().expect("the wait ended with a leader")
    }

    /// Commits a command as a client would: proposes it at the leader, and then retries at each running replica in turn. Returns
    /// whether a proposer applied it within `limit`.
    pub fn try_commit(&mut self, text: &str, limit: Duration) -> bool {
        // Each replica proposes in its own client session. All attempts share one number, so that `applied` can drop duplicates.
        let number = self.next_token().0;
        let end = self.now + limit;
        for attempt in 0.. {
            let up: Vec<u64> = self.up().collect();
            if self.now >= end || up.is_empty() || !self.is_safe() {
                break;
            }
            let id = self.leader().filter(|_| attempt == 0).unwrap_or(up[attempt % up.len()]);
            self.propose_again(id, number, text);
            if self.until_within(RETRY.min(end.since(self.now)), |cluster| cluster.has(id, text)) {
                return true;
            }
        }
        false
    }

    /// As [`try_commit`](Cluster::try_commit), but panics if it fails within [`TIMEOUT`].
    #[track_caller]
    pub fn commit(&mut self, text: &str) {
        let is_done = self.try_commit(text, TIMEOUT);
        self.assert_safe();
        assert!(is_done, "{text:?} was not applied within {TIMEOUT:?}\n{}", self.describe());
    }

    /// Requests a read point, with retries, for at most `limit`.
    pub fn try_read(&mut self, id: u64, level: ReadLevel, limit: Duration) -> Option<Slot> {
        let end = self.now + limit;
        while self.now < end && self.is_safe() {
            let token = self.read_with(id, level);
            let wait = RETRY.min(end.since(self.now));
            self.until_within(wait, |cluster| cluster.answer(id, token).is_some());
            if let Some(Event::ReadReady { at, .. }) = self.answer(id, token) {
                return Some(*at);
            }
            self.run_for(PAUSE);
        }
        None
    }

    /// As [`try_read`](Cluster::try_read), but panics if it fails within [`TIMEOUT`].
    #[track_caller]
    pub fn read_within_timeout(&mut self, id: u64, level: ReadLevel) -> Slot {
        let at = self.try_read(id, level, TIMEOUT);
        self.assert_safe();
        at.unwrap_or_else(|| panic!("node {id} did not answer a {level:?} read\n{}", self.describe()))
    }

    /// Waits until all members that are up have applied all that is committed.
    #[track_caller]
    pub fn await_agreement(&mut self) {
        self.until("all members have applied everything", |cluster| {
            let end = cluster.checker.committed_last().unwrap_or_default();
            cluster.members().all(|id| cluster.status(id).applied >= end)
        });
        self.assert_safe();
    }
}

/// Inspection.
impl<P: Consensus> Cluster<P> {
    /// A replica's status.
    pub fn status(&self, id: u64) -> Status {
        self.nodes[&n(id)].core.status()
    }

    /// A replica's role.
    pub fn role(&self, id: u64) -> Role {
        self.status(id).role
    }

    /// The running nodes.
    pub fn up(&self) -> impl Iterator<Item = u64> + '_ {
        self.nodes.iter().filter(|(_, node)| node.is_up).map(|(id, _)| id.0)
    }

    /// The running nodes that are members, according to the running replica with the highest commit slot.
    pub fn members(&self) -> impl Iterator<Item = u64> + '_ {
        let views = self.up().map(|id| self.status(id)).filter(|it| !it.membership.members.is_empty());
        let membership = views.max_by_key(|it| it.committed).map(|it| it.membership).unwrap_or_default();
        self.up().filter(move |id| membership.members.contains_key(&n(*id)))
    }

    /// The running leader with the highest epoch (term, view or ballot).
    pub fn leader(&self) -> Option<u64> {
        let leaders = self.up().filter(|id| self.role(*id) == Role::Leader);
        leaders.max_by_key(|id| self.status(*id).epoch)
    }

    /// The first running node that does not lead.
    #[track_caller]
    pub fn follower(&self) -> u64 {
        self.up().find(|id| self.role(*id) != Role::Leader).expect("a follower")
    }

    /// The voters in the membership of `id`.
    pub fn voters(&self, id: u64) -> Vec<u64> {
        self.status(id).membership.voters().map(|node| node.0).collect()
    }

    /// The texts of the commands that `id` has applied, in order. A retried command is listed once.
    pub fn applied(&self, id: u64) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let commands = self.nodes[&n(id)].state.iter().flat_map(|it| batch(&it.entry).commands);
        // Another replica may have proposed a command again, under the same number.
        let once = commands.filter(|it| seen.insert((it.number, it.body.clone())));
        once.map(|it| String::from_utf8_lossy(&it.body).into_owned()).collect()
    }

    /// Whether `id` has applied a command with this text.
    pub fn has(&self, id: u64, text: &str) -> bool {
        let entries = self.nodes[&n(id)].state.iter().rev();
        entries.flat_map(|it| batch(&it.entry).commands).any(|it| it.body == text.as_bytes())
    }

    /// The event that answered or refused the request with this token.
    pub fn answer(&self, id: u64, wanted: Token) -> Option<&Event> {
        self.nodes[&n(id)].events.iter().rev().find(|event| match event {
            Event::ReadReady { token, .. } | Event::Refused { token, .. } => *token == wanted,
            Event::Reconfigured { token, .. } => *token == wanted,
            _ => false,
        })
    }

    /// Why an attempt was refused, if it was.
    pub fn refusal(&self, id: u64, token: Token) -> Option<Refusal> {
        match self.answer(id, token)? {
            Event::Refused { refusal, .. } => Some(*refusal),
            _ => None,
        }
    }

    /// The highest slot that any replica has committed.
    pub fn committed_last(&self) -> Option<Slot> {
        self.checker.committed_last()
    }

    /// Asserts that no invariant has been broken so far.
    #[track_caller]
    pub fn assert_safe(&self) {
        assert_eq!(self.checker.violation, None, "\n{}", self.describe());
    }

    /// Describes the seed, the time and every replica's status, for failure messages.
    pub fn describe(&self) -> String {
        let line = |id: &u64| {
            let status = self.status(*id);
            let state = if self.nodes[&n(*id)].is_up { "up" } else { "down" };
            format!(
                "node {id} {state}: {:?} in {:?} under {:?}, log {:?}..={:?}, committed {:?}, applied {:?}\n",
                status.role,
                status.epoch,
                status.leader,
                status.first,
                status.last,
                status.committed,
                status.applied
            )
        };
        let Time(now) = self.now;
        let ids: Vec<u64> = self.nodes.keys().map(|id| id.0).collect();
        let seed = self.seed.map(|seed| format!("seed {seed}, ")).unwrap_or_default();
        format!("{seed}at {} ms:\n{}", now / 1_000_000, ids.iter().map(line).collect::<String>())
    }
}

/// A command in the session of node 1.
pub fn command(number: u64, text: &str) -> Command {
    command_of(1, number, text)
}

/// A command in the session of `owner`. Under a Byzantine protocol, only the owner may propose in it.
pub fn command_of(owner: u64, number: u64, text: &str) -> Command {
    let session = SessionId::of(n(owner), 1);
    Command { session, number, acked_below: 0, body: Bytes::copy_from_slice(text.as_bytes()) }
}
