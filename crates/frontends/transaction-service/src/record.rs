//! All that is known about one transaction. It is stored as it stands here, so fields may be added but not renamed.

use std::collections::BTreeSet;
use std::time::Duration;

use atomic_commit::Outcome;
use serde::{Deserialize, Serialize};
use service_kit::outbox::Message;
use transaction_contract::operation::{Concurrency, ProtocolName, Target};
use transaction_contract::participant::{BranchError, Ending, InDoubt};
use transaction_contract::raw_json::Json;
use transaction_contract::row::now_ms;
use transaction_contract::xid::{Attempt, TransactionId, Xid};

use crate::evidence::Findings;

/// The receipt of a keyspace branch that has read keys.
pub const HOLDS_READS: &str = "reads";

/// Larger results are returned but not stored, so a late retry gets the outcome without them.
const STORED_RESULTS_BYTES_MAX: usize = 4096;

/// So are deeper ones, which could exceed the JSON parser's limit when the record is read.
const STORED_RESULTS_DEPTH_MAX: usize = 100;

/// Failures that are retried go on the timeline only while it is shorter than this.
const TIMELINE_LEN_FOR_RETRIES: usize = 64;
/// So many messages of a transaction are named on its timeline.
const NOTED_MESSAGES_MAX: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    pub id: TransactionId,
    pub attempt: Attempt,
    /// Its age for timestamp ordering.
    pub timestamp: u64,
    pub protocol: ProtocolName,
    pub concurrency: Concurrency,
    pub state: State,
    pub branches: Vec<BranchRecord>,
    pub timeline: Vec<Event>,
    /// Who began it, if authentication was on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The id that its client chose, if another user's transaction had that one. `id` is then derived from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen_id: Option<TransactionId>,
    /// What it publishes if it commits. They move to the outbox with the decision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<Message>,
    /// A digest of the request, if its client chose the id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// For the report of an orphaned branch: the transaction that the branch is named after.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orphan_of: Option<TransactionId>,
    /// Since when branches may be prepared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepared_at_ms: Option<u64>,
    /// Why it aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<BranchError>,
    #[serde(skip_serializing_if = "is_not_stored")]
    pub results: Option<Vec<Json>>,
    /// What its client has stored with the commit, for later tries under its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Json>,
    /// It had a result or results, which are no longer kept.
    #[serde(skip)]
    pub is_result_lost: bool,
    /// An operator wants the remaining branches to end against the decision.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_overridden: bool,
    /// An operator has taken note of the heuristic damage.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_forgotten: bool,
    /// Its lone branch is told to commit without preparing, so the participant decides.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_one_phase: bool,
    /// Only an operator can find out its outcome.
    #[serde(skip)]
    pub is_in_doubt: bool,
    /// It was decided before a fork, and its branches are not finished until an operator resumes it.
    #[serde(skip)]
    pub is_held: bool,
    /// What its participants hold, while it is in doubt after a fork.
    #[serde(skip)]
    pub findings: Option<Findings>,
    /// The participants that its client has named, with or without a branch so far.
    #[serde(skip)]
    pub targets: BTreeSet<Target>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It takes operations. Nothing is stored yet.
    Active,
    /// The commit has begun, and its outcome is not known yet.
    Preparing,
    /// 3PC only: all have voted yes.
    PreCommitted,
    /// All of it takes effect.
    Committed,
    /// None of it does.
    Aborted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BranchRecord {
    pub target: Target,
    pub number: u8,
    pub state: BranchState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// Why the last try to finish it failed.
    #[serde(skip)]
    pub error: Option<String>,
    /// It ended against the decision, or may have.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_damaged: bool,
    /// The application runs and prepares it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_enlisted: bool,
    #[serde(skip)]
    pub role: Role,
}

/// Whom a branch was opened for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The client that began the transaction.
    #[default]
    Owner,
    /// The same client, which may leave it unused.
    Offer,
    /// A service that has joined.
    Joiner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BranchState {
    /// Not known to be prepared.
    Active,
    /// It holds its locks until it is finished.
    Prepared,
    /// All of it took effect.
    Committed,
    /// None of it did.
    RolledBack,
    /// It was rolled back, but some writes remain.
    Mixed,
    /// It is gone, and the participant cannot tell how.
    Unknown,
    /// An operator said not to wait for it.
    Abandoned,
    /// It was offered, and its client never began it. It is not shown.
    Unused,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    pub at_ms: u64,
    pub event: String,
}

impl Record {
    /// An active transaction without branches.
    pub fn new(id: TransactionId, attempt: Attempt) -> Record {
        Record {
            id,
            attempt,
            timestamp: attempt.sequence,
            protocol: ProtocolName::default(),
            concurrency: Concurrency::default(),
            state: State::Active,
            branches: Vec::new(),
            timeline: Vec::new(),
            user: None,
            chosen_id: None,
            messages: Vec::new(),
            fingerprint: None,
            orphan_of: None,
            prepared_at_ms: None,
            reason: None,
            results: None,
            result: None,
            is_result_lost: false,
            is_overridden: false,
            is_forgotten: false,
            is_one_phase: false,
            is_in_doubt: false,
            is_held: false,
            findings: None,
            targets: BTreeSet::new(),
        }
    }

    /// The id by which its owner knows it.
    pub fn client_id(&self) -> &TransactionId {
        self.chosen_id.as_ref().unwrap_or(&self.id)
    }

    /// What all attempts at its client's own id have in common, if it has one.
    pub fn own_stem(&self) -> Option<TransactionId> {
        match self.client_id() {
            id if id.is_reserved() => id.stem(),
            id => Some(id.stem_for(self.user.as_deref())),
        }
    }

    /// Whether it has aborted because a database knows of another commit under its id.
    pub fn is_duplicate(&self) -> bool {
        self.is_without_effect() && self.reason.as_ref().is_some_and(|reason| reason.id_taken)
    }

    pub fn age(&self) -> Duration {
        Duration::from_millis(self.timeline.first().map_or(0, |began| now_ms().saturating_sub(began.at_ms)))
    }

    /// Drops what only a commit needs.
    pub fn discard_effects(&mut self) {
        (self.results, self.result, self.messages) = (None, None, Vec::new());
    }

    pub fn xid(&self, branch: u8) -> Xid {
        let transaction = self.orphan_of.as_ref().unwrap_or(&self.id).clone();
        Xid { transaction, attempt: self.attempt, branch }
    }

    pub fn in_doubt(&self, index: usize) -> InDoubt {
        let branch = &self.branches[index];
        let was_prepared = branch.state == BranchState::Prepared;
        InDoubt { xid: self.xid(branch.number), receipt: branch.receipt.clone(), was_prepared }
    }

    /// Adds an event to the timeline.
    pub fn note(&mut self, event: impl Into<String>) {
        self.timeline.push(Event { at_ms: now_ms(), event: event.into() });
    }

    pub fn add_message(&mut self, message: Message) {
        if self.messages.len() < NOTED_MESSAGES_MAX {
            self.note(format!("added the message {} for {}", message.id, message.destination));
        }
        self.messages.push(message);
    }

    /// Notes a failure that will be retried, unless it is the same as last time.
    pub fn note_failure(&mut self, index: usize, error: BranchError) {
        let branch = &mut self.branches[index];
        let event = format!("{} failed, and will be tried again: {error}", branch.target);
        let is_new = branch.error.as_ref() != Some(&error.message);
        branch.error = Some(error.message);
        if is_new && self.timeline.len() < TIMELINE_LEN_FOR_RETRIES {
            self.note(event);
        }
    }

    /// The branches that have not ended.
    pub fn pending(&self) -> impl Iterator<Item = &BranchRecord> {
        self.branches.iter().filter(|branch| branch.state.is_pending())
    }

    /// Whether the branch must not commit yet (ReadsEndLast). A key that it has read may be a lock, whose next holder expects to find
    /// this transaction's writes in every database.
    pub fn must_wait(&self, index: usize) -> bool {
        self.branches[index].receipt.as_deref() == Some(HOLDS_READS)
            && self.pending().any(|branch| matches!(branch.target, Target::Resource(_)))
    }

    pub fn is_finished(&self) -> bool {
        self.state.outcome().is_some() && self.pending().next().is_none()
    }

    /// Whether it has aborted, and no branch is known or ordered to commit.
    pub fn is_without_effect(&self) -> bool {
        self.state == State::Aborted && !self.is_overridden && !self.needs_operator()
    }

    /// Ends the doubt. A branch that was found committed is not asked again, since its marker may have been swept.
    pub fn apply_findings(&mut self) {
        let Some(findings) = self.findings.take().filter(|_| self.state == State::Committed) else { return };
        for branch in
            self.branches.iter_mut().filter(|it| findings.state_of(it.number) == BranchState::Committed)
        {
            branch.state = BranchState::Committed;
        }
    }

    /// Each branch as it is known to be. While it is in doubt, the stored states are outdated, and an orphan has siblings.
    pub fn known_branches(&self) -> Vec<BranchRecord> {
        let mut branches = self.branches.clone();
        branches.retain(|branch| branch.state != BranchState::Unused);
        let Some(findings) = &self.findings else { return branches };
        for branch in branches.iter_mut().filter(|branch| branch.state.is_pending()) {
            branch.state = findings.state_of(branch.number);
        }
        let siblings = findings
            .branches
            .iter()
            .filter(|(number, _)| self.branches.iter().all(|it| it.number != **number));
        branches.extend(siblings.map(|(number, (target, state))| BranchRecord {
            state: *state,
            ..BranchRecord::new(target.clone(), *number, None)
        }));
        branches
    }

    pub fn is_heuristic(&self) -> bool {
        self.is_in_doubt || self.branches.iter().any(|branch| branch.is_damaged)
    }

    /// Whether it has heuristic damage that no operator has acknowledged.
    pub fn needs_operator(&self) -> bool {
        self.is_heuristic() && !self.is_forgotten
    }
}

impl State {
    pub fn outcome(self) -> Option<Outcome> {
        match self {
            State::Committed => Some(Outcome::Commit),
            State::Aborted => Some(Outcome::Abort),
            State::Active | State::Preparing | State::PreCommitted => None,
        }
    }
}

impl From<atomic_commit::Record> for State {
    fn from(record: atomic_commit::Record) -> State {
        use atomic_commit::Record::{Begun, Decided, Ended, PreCommitted};
        match record {
            Begun => State::Preparing,
            PreCommitted => State::PreCommitted,
            Decided(Outcome::Commit) | Ended(Outcome::Commit) => State::Committed,
            Decided(Outcome::Abort) | Ended(Outcome::Abort) => State::Aborted,
        }
    }
}

impl From<State> for atomic_commit::Record {
    fn from(state: State) -> atomic_commit::Record {
        match state {
            State::Active | State::Preparing => atomic_commit::Record::Begun,
            State::PreCommitted => atomic_commit::Record::PreCommitted,
            State::Committed => atomic_commit::Record::Decided(Outcome::Commit),
            State::Aborted => atomic_commit::Record::Decided(Outcome::Abort),
        }
    }
}

impl BranchRecord {
    pub fn new(target: Target, number: u8, receipt: Option<String>) -> BranchRecord {
        BranchRecord {
            target,
            number,
            state: BranchState::Active,
            receipt,
            error: None,
            is_damaged: false,
            is_enlisted: false,
            role: Role::Owner,
        }
    }

    /// Whether it may still be open on an application's connection.
    pub fn may_be_with_client(&self) -> bool {
        self.is_enlisted && self.state == BranchState::Active
    }
}

impl BranchState {
    pub fn is_pending(self) -> bool {
        matches!(self, BranchState::Active | BranchState::Prepared)
    }
}

impl From<Ending> for BranchState {
    fn from(ending: Ending) -> BranchState {
        match ending {
            Ending::Committed => BranchState::Committed,
            Ending::RolledBack => BranchState::RolledBack,
            Ending::Mixed => BranchState::Mixed,
            Ending::Unknown => BranchState::Unknown,
        }
    }
}

fn is_not_stored(results: &Option<Vec<Json>>) -> bool {
    results.as_ref().is_none_or(|results| {
        results.iter().map(|result| result.text().len()).sum::<usize>() > STORED_RESULTS_BYTES_MAX
            || results.iter().any(|result| result.depth() > STORED_RESULTS_DEPTH_MAX)
    })
}

fn is_false(flag: &bool) -> bool {
    !flag
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows;

    #[test]
    fn the_stored_format_is_stable() {
        let stored = concat!(
            r#"{"id":"t1","attempt":{"origin":1,"epoch":2,"sequence":3},"timestamp":3,"protocol":"2pc","#,
            r#""concurrency":"optimistic","state":"committed","branches":[{"target":{"resource":"orders"},"#,
            r#""number":0,"state":"prepared","receipt":"731/1.5"}],"timeline":[{"at_ms":9,"event":"began"}],"#,
            r#""prepared_at_ms":10}"#,
        );
        let record: Record = serde_json::from_str(stored).unwrap();
        assert_eq!(record.in_doubt(0).xid.to_string(), "althing-0000000000000001-2-3-0:t1");
        assert_eq!(rows::encode(&record), stored);
    }
}
