//! What a new cluster's member knows about backups of an earlier cluster, until it is decided whether those are restored.

/// A member of a new cluster with `--backup-to`, before that decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecided {
    /// `--backup-to`. It is `None` if the setting was removed since the first start.
    pub destination: Option<String>,
    /// What was seen there.
    pub sighting: Sighting,
}

/// What a look at the destination has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sighting {
    /// It has no backup and no timeline.
    Nothing,
    /// It cannot be read, for this reason. So it may have some.
    Unreadable(String),
    /// This member, or another one, has seen a backup or a timeline.
    Backups,
}

impl Undecided {
    /// Whether the member must serve no client.
    pub fn must_wait(&self) -> bool {
        self.sighting != Sighting::Nothing
    }
}
