//! One description of the open work of all services: its owner, its age, what it waits for, and what an operator may do.

use std::cmp::Reverse;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fork::{RESUME_PATH, ResumeAction, ResumeWork};

/// `GET` answers with a [`WorkListing`].
pub const PATH: &str = "/althing/v1/work";
/// The most work in one listing.
pub const LISTED_MAX: usize = 200;

/// Something that has begun, and has not ended.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Work {
    /// Tells it from all other work, such as `lock/default/deploy@17` or `dtm/order-7`.
    pub name: String,
    /// What it is.
    pub kind: WorkKind,
    /// What its own service calls it: a lock's name, a transaction's id, a gid or a topic.
    pub id: String,
    /// The keyspace of a lock.
    pub keyspace: Option<String>,
    /// Whether it makes progress.
    pub state: WorkState,
    /// Who holds it, began it or is to receive it. Null if that is not recorded.
    pub owner: Option<String>,
    /// The time since it began. Null if that is not recorded.
    pub age_ms: Option<u64>,
    /// What has to happen next, for people.
    pub waits_for: String,
    /// How many clients or messages wait behind it. Null if they cannot be counted.
    pub waiting: Option<u64>,
    /// What an operator can do about it now.
    pub actions: Vec<WorkAction>,
}

/// The kinds of open work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkKind {
    /// One holder of a lock, in any protocol.
    Lock,
    /// A transaction of the coordinator.
    Transaction,
    /// A transaction of dtm's API.
    Saga,
    /// The outbox's messages for one receiver.
    Delivery,
    /// The gateway's orders of certificates, while they are in doubt.
    Renewal,
}

/// Whether work makes progress. The most urgent state comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkState {
    /// Its outcome is unknown, and it is paused until an operator acts.
    InDoubt,
    /// It has stood still for too long, or has been given up.
    Stuck,
    /// Its last attempt has failed, and will be repeated.
    Failing,
    /// Nothing is known to be wrong.
    Active,
}

/// A request to a route of the work's own service, which checks the rights and writes the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkAction {
    /// What it does.
    pub verb: WorkVerb,
    /// Its consequences, to be shown before it is sent.
    pub effect: String,
    /// The HTTP method.
    pub method: String,
    /// The path on the client port, with its query.
    pub path: String,
    /// The JSON body.
    pub body: Value,
    /// The right that the caller lacks for it. Null if the caller may send it.
    pub missing_right: Option<String>,
}

/// What an operator can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum WorkVerb {
    /// Take a lock from its holder.
    Break,
    /// Repeat failed calls now.
    Retry,
    /// Give up the message that holds up the others.
    Skip,
    /// Give up all its messages.
    Discard,
    /// Let it go on as it was decided.
    Resume,
    /// Decide that it goes forward.
    Commit,
    /// Decide that it is undone.
    Rollback,
    /// End it without a call.
    Forget,
}

/// The open work that the caller may see.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkListing {
    /// The most urgent first, and then the oldest.
    pub work: Vec<Work>,
    /// Whether a limit has left some out.
    pub more: bool,
    /// What could not be read. Any work may be open there.
    pub unread: Vec<UnreadWork>,
}

/// A part that a listing lacks.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct UnreadWork {
    /// Which part, for people.
    pub source: String,
    /// Why it is missing.
    pub error: String,
}

/// The work that one member runs. It names nothing, so every user may read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkCounts(Vec<WorkCount>);

/// The work of one kind in one state. A lock counts only while others wait for it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct WorkCount {
    /// Its kind.
    pub kind: WorkKind,
    /// Its state.
    pub state: WorkState,
    /// How much there is.
    pub count: u64,
    /// The age of the oldest.
    pub oldest_ms: u64,
}

impl Work {
    /// Active work of which nothing else is known.
    pub fn new(kind: WorkKind, name: String, id: &str, waits_for: &str) -> Work {
        Work {
            name,
            kind,
            id: id.to_owned(),
            keyspace: None,
            state: WorkState::Active,
            owner: None,
            age_ms: None,
            waits_for: waits_for.to_owned(),
            waiting: None,
            actions: Vec::new(),
        }
    }

    /// The same work, held by the fork with this id. `progress` says how far it had come.
    #[must_use]
    pub fn held_by_fork(self, fork: &str, progress: &str, needs_decision: bool, is_root: bool) -> Work {
        use ResumeAction::{Commit, Continue, Forget, Rollback};
        let mut choices = match needs_decision {
            true => vec![
                (
                    WorkVerb::Commit,
                    Commit,
                    "It goes forward. First make sure that no service has undone its part.",
                ),
                (
                    WorkVerb::Rollback,
                    Rollback,
                    "Every branch is undone. First make sure that it has not been completed.",
                ),
            ],
            false => vec![(
                WorkVerb::Resume,
                Continue,
                "It goes on, and may repeat calls that were made before the fork.",
            )],
        };
        if matches!(self.kind, WorkKind::Saga | WorkKind::Transaction) {
            choices.push((
                WorkVerb::Forget,
                Forget,
                "It ends without a call. Nothing is completed or undone.",
            ));
        }
        let actions = choices.into_iter().map(|(verb, action, effect)| {
            let request = ResumeWork { fork: fork.to_owned(), names: vec![self.name.clone()], action };
            WorkAction::post(verb, RESUME_PATH, json!(request), effect).for_root(is_root)
        });
        let awaited = if needs_decision { "an operator's decision" } else { "an operator to resume it" };
        let actions = actions.collect();
        Work {
            state: WorkState::InDoubt,
            waits_for: format!("{awaited} (at the fork: {progress})"),
            actions,
            ..self
        }
    }
}

impl WorkKind {
    /// Every kind.
    pub const ALL: [WorkKind; 5] =
        [WorkKind::Lock, WorkKind::Transaction, WorkKind::Saga, WorkKind::Delivery, WorkKind::Renewal];

    /// As JSON and metrics spell it.
    pub fn word(self) -> &'static str {
        match self {
            WorkKind::Lock => "lock",
            WorkKind::Transaction => "transaction",
            WorkKind::Saga => "saga",
            WorkKind::Delivery => "delivery",
            WorkKind::Renewal => "renewal",
        }
    }
}

impl WorkState {
    /// Every state.
    pub const ALL: [WorkState; 4] =
        [WorkState::InDoubt, WorkState::Stuck, WorkState::Failing, WorkState::Active];

    /// As JSON and metrics spell it.
    pub fn word(self) -> &'static str {
        match self {
            WorkState::InDoubt => "in_doubt",
            WorkState::Stuck => "stuck",
            WorkState::Failing => "failing",
            WorkState::Active => "active",
        }
    }
}

impl WorkVerb {
    /// As JSON and the command line spell it.
    pub fn word(self) -> &'static str {
        match self {
            WorkVerb::Break => "break",
            WorkVerb::Retry => "retry",
            WorkVerb::Skip => "skip",
            WorkVerb::Discard => "discard",
            WorkVerb::Resume => "resume",
            WorkVerb::Commit => "commit",
            WorkVerb::Rollback => "rollback",
            WorkVerb::Forget => "forget",
        }
    }
}

impl WorkAction {
    /// A `POST` that the caller may send.
    pub fn post(verb: WorkVerb, path: &str, body: Value, effect: &str) -> WorkAction {
        let [method, path, effect] = ["POST", path, effect].map(str::to_owned);
        WorkAction { verb, effect, method, path, body, missing_right: None }
    }

    /// Says which right it needs, and whether the caller has that right.
    #[must_use]
    pub fn needing(self, right: &str, has_it: bool) -> WorkAction {
        WorkAction { missing_right: (!has_it).then(|| right.to_owned()), ..self }
    }

    /// Says that it needs the role `root`.
    #[must_use]
    pub fn for_root(self, is_root: bool) -> WorkAction {
        self.needing("the role root", is_root)
    }
}

impl WorkListing {
    /// Notes a part that could not be read.
    pub fn lacks(&mut self, source: String, error: String) {
        self.unread.push(UnreadWork { source, error });
    }

    /// Sorts the work, and keeps the first [`LISTED_MAX`].
    pub fn keep_most_urgent(&mut self) {
        self.work.sort_by_key(|work| (work.state, work.waiting.unwrap_or(0) == 0, Reverse(work.age_ms)));
        self.more |= self.work.len() > LISTED_MAX;
        self.work.truncate(LISTED_MAX);
    }
}

impl WorkCounts {
    /// Counts one piece of work.
    pub fn add(&mut self, kind: WorkKind, state: WorkState, age: Duration) {
        let age_ms = age.as_millis() as u64;
        match self.0.iter_mut().find(|it| (it.kind, it.state) == (kind, state)) {
            Some(known) => {
                known.count += 1;
                known.oldest_ms = known.oldest_ms.max(age_ms);
            }
            None => self.0.push(WorkCount { kind, state, count: 1, oldest_ms: age_ms }),
        }
    }

    /// The count of one kind in one state.
    pub fn get(&self, kind: WorkKind, state: WorkState) -> WorkCount {
        let known = self.0.iter().find(|it| (it.kind, it.state) == (kind, state));
        known.copied().unwrap_or(WorkCount { kind, state, count: 0, oldest_ms: 0 })
    }
}

/// Describes the oldest work of all members, for `doctor`.
pub fn oldest_wait(members: &mut dyn Iterator<Item = &WorkCounts>) -> String {
    let Some(oldest) = members.flat_map(|counts| &counts.0).max_by_key(|count| count.oldest_ms) else {
        return "no lock is contended, and no transaction, saga or delivery is open".to_owned();
    };
    let what = if oldest.kind == WorkKind::Lock { "lock that others wait for" } else { oldest.kind.word() };
    format!("the oldest open work is a {what}, at {} s", oldest.oldest_ms / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saga(name: &str) -> Work {
        Work::new(WorkKind::Saga, name.to_owned(), name, "")
    }

    #[test]
    fn a_crowd_of_older_healthy_work_hides_no_trouble() {
        let mut work = vec![Work { age_ms: Some(9000), ..saga("old") }; LISTED_MAX];
        work.push(Work { waiting: Some(1), ..saga("awaited") });
        work.push(Work { state: WorkState::Failing, ..saga("failing") });
        work.push(saga("held").held_by_fork("f", "", true, true));
        let mut listing = WorkListing { work, ..WorkListing::default() };
        listing.keep_most_urgent();
        assert_eq!(
            Vec::from_iter(listing.work[..4].iter().map(|it| &it.name)),
            ["held", "failing", "awaited", "old"]
        );
        assert!(listing.more);
    }

    #[test]
    fn work_that_may_have_ended_either_way_cannot_simply_be_resumed() {
        let verbs = |needs_decision| {
            let held = saga("g").held_by_fork("f", "", needs_decision, true);
            Vec::from_iter(held.actions.iter().map(|action| action.verb.word()))
        };
        assert_eq!(verbs(true), ["commit", "rollback", "forget"]);
        assert_eq!(verbs(false), ["resume", "forget"]);
    }
}
