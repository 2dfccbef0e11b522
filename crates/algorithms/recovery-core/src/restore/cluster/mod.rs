//! The steps that restore a backup into a new cluster.
//!
//! ```text
//!   check ──▶ record the backup ──▶ require passwords ──▶ create keyspaces ──▶ data ──▶ leases ──▶ services ──▶ users
//! ```
//!
//! Progress is recorded in the cluster, and every step can be repeated. So the same command resumes a restore that has stopped.
//!
//! Invariants:
//! - `CheckedFirst`: nothing is written before every keyspace is found empty or placeable, unless this same restore has begun.
//! - `LockedFirst`: no keyspace is written before passwords are required.
//! - `WholeBeforeUse`: leases, services and users start only once every keyspace has its data.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use types::{ColdSort, assert_invariant};

use super::Bumps;

/// Recorded once a restore has created `system`. Without it, the services have, and the keyspace is overwritten.
const CREATED_SYSTEM: &str = "created system";

/// One attempt at a restore. The driver carries out each step before it asks for the next, and gives up at the first failure.
pub struct ClusterRestore {
    keyspaces: Vec<Saved>,
    /// Those of earlier attempts.
    records: Vec<String>,
    bumps: Bumps,
    stage: Stage,
    /// What is left of the stage.
    steps: VecDeque<Step>,
    has_created_system: bool,
    /// For `CheckedFirst`.
    checked: BTreeSet<usize>,
    /// For `LockedFirst`.
    is_locked: bool,
    /// For `WholeBeforeUse`.
    filled: BTreeSet<usize>,
}

/// A keyspace of the backup.
#[derive(Clone, Debug)]
pub struct Saved {
    /// Its name.
    pub name: String,
    /// What sets it apart.
    pub kind: Kind,
    /// Whether the cluster has a keyspace of this name.
    pub exists: bool,
}

/// What sets a keyspace apart in a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It holds the users.
    Default,
    /// The services act on its rows.
    System,
    /// Its sessions start to expire when it is loaded.
    Zookeeper,
    /// A restart between two attempts may empty some of its shards, so each attempt fills it.
    MemoryOnly,
    /// Nothing.
    Other,
}

/// What an attempt finds in the cluster.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// What [`Step::Record`] has stored.
    pub records: Vec<String>,
    /// Whether authentication is on.
    pub is_locked: bool,
}

/// What the driver does next. A number is the position of a keyspace in the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Fail unless the keyspace has the backup's model, and no data.
    CheckEmpty(usize),
    /// Fail unless the members can host the keyspace.
    CheckPlacement(usize),
    /// Store this text in the cluster.
    Record(String),
    /// Turn authentication on, if the backup has it on.
    Lock,
    /// Create the keyspace, and call [`ClusterRestore::handle_created`]. If a member was faster, check that it is empty.
    Create(usize),
    /// Keep the services away from `system`.
    HideSystem,
    /// Give the keyspace the backup's options that it lacks.
    AddOptions(usize),
    /// Write the keyspace's data.
    Fill(usize),
    /// Write the data over a `system` that the services have created.
    Adopt(usize),
    /// Raise the revision, and write what expires.
    Finish(usize),
    /// Record the fork, and let the services use `system` if it was restored.
    RecordFork,
    /// Let the backup's users in, and remove the records.
    AdmitUsers,
}

/// Why no attempt is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It would mix two backups.
    #[error("the cluster holds an unfinished restore of another backup, or with another --bump-revision")]
    OtherRestore,
    /// Data that needed a password might be open to all.
    #[error("the backup lacks the keyspace default, which holds the users")]
    NoUsers,
}

enum Stage {
    /// `subject` is the record that tells this restore from others.
    Checking {
        subject: String,
    },
    Creating,
    Loading,
}

impl ClusterRestore {
    /// `fingerprint` tells this backup from others.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn new(
        keyspaces: Vec<Saved>,
        fingerprint: &str,
        bumps: Bumps,
        found: Found,
    ) -> Result<Self, Refusal> {
        let Found { records, is_locked } = found;
        let prefix = format!("backup {fingerprint}+");
        let earlier = records.iter().find_map(|record| record.strip_prefix(&prefix)?.parse().ok());
        let bumps = earlier.map_or(bumps, |record| bumps.resumed(record));
        let subject = format!("{prefix}{}", bumps.record());
        if !records.is_empty() && !records.contains(&subject) {
            return Err(Refusal::OtherRestore);
        }
        if !is_locked && keyspaces.iter().all(|saved| saved.kind != Kind::Default) {
            return Err(Refusal::NoUsers);
        }
        let (existing, missing): (Vec<_>, Vec<_>) =
            (0..keyspaces.len()).partition(|at| keyspaces[*at].exists);
        let is_done = |at: &usize| {
            keyspaces[*at].kind != Kind::MemoryOnly && records.contains(&done_record(&keyspaces[*at]))
        };
        let filled = existing.iter().copied().filter(is_done).collect();
        let empty = existing.into_iter().filter(|_| records.is_empty()).map(Step::CheckEmpty);
        let steps = empty.chain(missing.into_iter().map(Step::CheckPlacement)).collect();
        Ok(ClusterRestore {
            has_created_system: records.iter().any(|record| record == CREATED_SYSTEM),
            keyspaces,
            records,
            bumps,
            stage: Stage::Checking { subject },
            steps,
            checked: BTreeSet::new(),
            is_locked: false,
            filled,
        })
    }

    /// [`Step::Create`] has created the keyspace. A new `system` is hidden from the start.
    pub fn handle_created(&mut self, at: usize) {
        if self.keyspaces[at].kind == Kind::System {
            self.has_created_system = true;
            self.steps.retain(|step| *step != Step::HideSystem);
            self.steps.push_front(Step::Record(CREATED_SYSTEM.to_owned()));
        }
    }

    /// `None` once the cluster is restored.
    pub fn next_step(&mut self) -> Option<Step> {
        if self.steps.is_empty() {
            (self.steps, self.stage) = match &self.stage {
                Stage::Checking { subject } => (self.creating(subject), Stage::Creating),
                Stage::Creating => (self.loading(), Stage::Loading),
                Stage::Loading => return None,
            };
        }
        self.steps.pop_front().inspect(|step| self.check(step))
    }

    /// Whether an earlier attempt has begun to write.
    pub fn resumes(&self) -> bool {
        !self.records.is_empty()
    }

    /// Whether this attempt has begun to write.
    pub fn has_written(&self) -> bool {
        !matches!(self.stage, Stage::Checking { .. })
    }

    /// How the keyspaces are raised. It is the same in every attempt.
    pub fn bumps(&self) -> Bumps {
        self.bumps
    }

    fn creating(&self, subject: &str) -> VecDeque<Step> {
        let mut steps = VecDeque::from([Step::Record(subject.to_owned()), Step::Lock]);
        for (at, saved) in self.keyspaces.iter().enumerate() {
            steps.extend((!saved.exists).then_some(Step::Create(at)));
            match saved.kind {
                Kind::System if !self.has_created_system => steps.push_back(Step::HideSystem),
                Kind::Zookeeper => steps.push_back(Step::AddOptions(at)),
                _ => {}
            }
        }
        steps
    }

    fn loading(&self) -> VecDeque<Step> {
        let system = self.keyspaces.iter().position(|saved| saved.kind == Kind::System);
        let adopted = system.filter(|_| !self.has_created_system);
        let mut order: Vec<_> = (0..self.keyspaces.len()).filter(|at| Some(*at) != adopted).collect();
        order.cold_sort_by_key(|at| self.keyspaces[*at].kind == Kind::Zookeeper);
        let mut steps = VecDeque::new();
        for &at in &order {
            if !self.filled.contains(&at) {
                steps.extend([Step::Fill(at), Step::Record(done_record(&self.keyspaces[at]))]);
            }
        }
        steps.extend(adopted.map(Step::Adopt));
        steps.extend(order.into_iter().map(Step::Finish));
        steps.extend([Step::RecordFork, Step::AdmitUsers]);
        steps
    }

    fn check(&mut self, step: &Step) {
        let count = self.keyspaces.len();
        let is_checked = self.resumes() || self.checked.len() == count;
        assert_invariant!(
            is_checked || !self.has_written(),
            CheckedFirst,
            "{step:?} after {:?}",
            self.checked
        );
        match step {
            Step::CheckEmpty(at) | Step::CheckPlacement(at) => {
                self.checked.insert(*at);
            }
            Step::Lock => self.is_locked = true,
            Step::Fill(at) | Step::Adopt(at) => {
                assert_invariant!(self.is_locked, LockedFirst, "{step:?}");
                self.filled.insert(*at);
            }
            Step::Finish(_) | Step::RecordFork | Step::AdmitUsers => {
                assert_invariant!(
                    self.filled.len() == count,
                    WholeBeforeUse,
                    "{step:?} after {:?}",
                    self.filled
                );
            }
            Step::Record(_) | Step::Create(_) | Step::HideSystem | Step::AddOptions(_) => {}
        }
    }
}

impl Step {
    /// The position of the keyspace that it concerns.
    pub fn keyspace(&self) -> Option<usize> {
        match self {
            Step::CheckEmpty(at)
            | Step::CheckPlacement(at)
            | Step::Create(at)
            | Step::AddOptions(at)
            | Step::Fill(at)
            | Step::Adopt(at)
            | Step::Finish(at) => Some(*at),
            Step::Record(_) | Step::Lock | Step::HideSystem | Step::RecordFork | Step::AdmitUsers => None,
        }
    }
}

fn done_record(saved: &Saved) -> String {
    format!("done {}", saved.name)
}
