//! Why a timeline cannot be read or written, and what the operator can do about it.

use std::io;
use std::path::PathBuf;

use destination::DestinationError;
use encryption::KeyError;
use recovery_core::archive::index::Event;
use recovery_core::archive::{Label, Nearest};
use report::failure::Failure;
use types::with_sources;

use crate::time;

/// See the module's description.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store has failed, or lacks a file.
    #[error(transparent)]
    Destination(#[from] DestinationError),
    /// A file needs another key. That is never taken for damage.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A file is not what its writer has stored.
    #[error("{place} is damaged: {why}")]
    Damaged {
        /// Its location.
        place: String,
        /// What is wrong with it.
        why: String,
    },
    /// Files that a moment needs are missing or damaged.
    #[error("{location} cannot restore {}{}", time::format_label(*wanted), listed(causes))]
    Unreachable {
        /// The timeline.
        location: String,
        /// The moment.
        wanted: Label,
        /// Its time in the timeline.
        time_ms: i64,
        /// What is wrong with the first few files.
        causes: Vec<String>,
        /// `None` until they are searched for.
        nearest: Option<Box<Nearest>>,
    },
    /// The timeline has no first moment.
    #[error("{0} has no moment yet: its first bases are not written")]
    NoMoment(String),
    /// The time is before or after the timeline.
    #[error("{} is outside the window of {location}, which is from {} to {}", time::format_label(*wanted), time::format(*start_ms), time::format(*end_ms))]
    OutsideWindow {
        /// The timeline.
        location: String,
        /// The time.
        wanted: Label,
        /// The wall clock at the start of its window.
        start_ms: i64,
        /// And at its end.
        end_ms: i64,
    },
    /// A time stands for several moments.
    #[error("the cluster's clock was set back, and has shown {} {count} times", time::format(*wall_ms))]
    Repeated {
        /// The time.
        wall_ms: i64,
        /// The number of moments.
        count: usize,
    },
    /// The timeline or destination lacks an event.
    #[error("there is no event {id:?} in {location}")]
    NoSuchEvent {
        /// Where it was looked for.
        location: String,
        /// What was given.
        id: String,
    },
    /// The moment lacks a keyspace.
    #[error("there was no keyspace {name:?} at {} in {location}", time::format(*wall_ms))]
    NoSuchKeyspace {
        /// The timeline.
        location: String,
        /// The keyspace.
        name: String,
        /// The moment.
        wall_ms: i64,
    },
    /// A keyspace's name fits a deleted one and an empty one.
    #[error("keyspace {} was deleted at {}, and the one that has its name now is empty", deletion.keyspace, time::format(deletion.time_ms))]
    Namesake {
        /// The event.
        deletion: Box<Event>,
        /// The timeline's newest moment.
        newest: Label,
    },
    /// The destination has no moment.
    #[error("{0} holds nothing that can be restored")]
    Nothing(String),
    /// The time is before all backups.
    #[error("{} is before the oldest backup, {oldest}", time::format(*wall_ms))]
    BeforeOldest {
        /// The time.
        wall_ms: i64,
        /// That backup, with its time.
        oldest: String,
    },
    /// Each of these locations, given with its window, could be meant.
    #[error("several histories fit, and none has taken the place of the others{}", listed(.0))]
    Ambiguous(Vec<String>),
    /// These locations fit, but may be another cluster's.
    #[error("this cluster's own history lacks that moment, which is only in{}", listed(.0))]
    NotOwn(Vec<String>),
    /// The newest cluster has much less data than its predecessor.
    #[error("{chosen} has {keys} keys, and {predecessor} of an earlier cluster has {keys_before}")]
    Shrunk {
        /// The newest one's location.
        chosen: String,
        /// Its keys.
        keys: u64,
        /// The predecessor's location.
        predecessor: String,
        /// Its keys.
        keys_before: u64,
    },
    /// A timeline cannot be read, and may be the one that is wanted.
    #[error("{cause}")]
    Unreadable {
        /// The destination.
        location: String,
        /// Why.
        cause: String,
    },
    /// This program lacks what a timeline needs.
    #[error("{location} has {what}, which this program cannot read")]
    Unsupported {
        /// The timeline.
        location: String,
        /// A model or a catalog.
        what: String,
    },
    /// A replay has given another state than the cluster had.
    #[error(
        "{location} is wrong: keyspace {keyspace} replays to the digest {found} at slot {slot}, and the cluster had {expected}"
    )]
    WrongDigest {
        /// The timeline.
        location: String,
        /// The keyspace.
        keyspace: String,
        /// Where they were compared.
        slot: u64,
        /// The replay's digest.
        found: String,
        /// The cluster's.
        expected: String,
    },
    /// A state machine has failed on sound files.
    #[error("cannot replay keyspace {keyspace}")]
    Replay {
        /// Its keyspace.
        keyspace: String,
        /// What has failed.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A base or a copy was not stored.
    #[error("cannot write {place}")]
    Upload {
        /// Its location.
        place: String,
        /// Its source or the store has failed.
        source: io::Error,
    },
    /// A file on this machine cannot be written.
    #[error("cannot write {}", path.display())]
    Scratch {
        /// The file or its directory.
        path: PathBuf,
        /// What has failed.
        source: io::Error,
    },
    /// The work was cancelled, as when the process stops.
    #[error("the work was interrupted")]
    Interrupted,
}

impl Error {
    /// Whether a file is missing or damaged, while the store works.
    pub fn is_damage(&self) -> bool {
        matches!(self, Error::Damaged { .. })
            || matches!(self, Error::Destination(error) if error.is_damage())
    }

    fn advice(&self) -> Option<String> {
        const NAME_ONE: &str = "name the one that you want, in place of the destination";
        Some(match self {
            Error::Unreachable { nearest: Some(nearest), .. } => {
                let Nearest { before, after } = **nearest;
                let moments: Vec<_> = [before, after].into_iter().flatten().map(time::format_label).collect();
                match moments.is_empty() {
                    true => "no other moment of this timeline can be restored either".to_owned(),
                    false => format!("the nearest that can be restored: {}", moments.join(" and ")),
                }
            }
            Error::OutsideWindow { .. } => "choose a time in the window, or give none for its end".to_owned(),
            Error::Repeated { wall_ms, count } => {
                format!(
                    "write {0}@1 for the first time, up to {0}@{count} for the last",
                    time::format(*wall_ms)
                )
            }
            Error::NoSuchEvent { location, .. } | Error::NoSuchKeyspace { location, .. } => {
                format!("althing snapshot events {location}")
            }
            Error::Namesake { deletion, newest } => format!(
                "add --before {} for the deleted keyspace, or --at {} for the empty one",
                deletion.id,
                time::format_label(*newest)
            ),
            Error::Nothing(location) => format!("althing snapshot list {location}"),
            Error::Ambiguous(_) | Error::NotOwn(_) | Error::Shrunk { .. } => NAME_ONE.to_owned(),
            Error::Unreadable { location, .. } => {
                format!("name one of the others that `althing snapshot list {location}` shows")
            }
            _ => return None,
        })
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match (error.advice(), error) {
            (_, Error::Destination(error)) => error.into(),
            (Some(advice), error) => Failure::new(with_sources(&error)).next(advice),
            (None, error) => Failure::new(with_sources(&error)),
        }
    }
}

/// One item on each line, after a colon.
fn listed(items: &[String]) -> String {
    let lines: String = items.iter().map(|item| format!("\n  {item}")).collect();
    if lines.is_empty() { lines } else { format!(":{lines}") }
}
