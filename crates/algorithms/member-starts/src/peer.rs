//! Which process of another member this one follows.
//!
//! | A new process announces itself, and | Admission |
//! |---|---|
//! | another process of the member is connected | `Undecided`, while that one is probed |
//! | the other process answers a probe | `SecondProcess`, for as long as the new one runs |
//! | there is no other, or it stays silent; the disk lacks the start that was followed | `OldDisk` |
//! | likewise, and the disk has that start | `Replaces` |

use std::time::Duration;

use types::Time;

use crate::history::{Announcement, Claim, Position};

/// A process that answers no probe for this long has lost its place. It is long enough for a busy machine, and a frozen process holds
/// its successor up no longer than an election would.
pub(crate) const SILENCE: Duration = Duration::from_millis(1500);

/// Time alone would also pass while this member is paused, and a single probe can be lost.
const PROBES_MIN: u32 = 4;

/// A process that has connected within this time may be alive, even if it cannot be dialed yet.
const JUST_CONNECTED: Duration = Duration::from_secs(2);

/// How many refused or waiting processes of one member are remembered.
const PROCESSES_MAX: usize = 16;

/// What this member knows about the processes of one other member.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    record: PeerRecord,
    /// What was known when the followed process replaced the one before it.
    claim: Claim,
    /// The process that the log names.
    recorded: Option<u64>,
    /// Whether the followed process is the one that an earlier run has stored.
    is_restored: bool,
    /// The processes that wait to learn whether their rival is alive.
    challenges: Vec<Inquiry>,
    /// Those that wait to learn whether they follow a copy of a live process.
    suspects: Vec<Inquiry>,
}

/// The part of a [`Peer`] that is worth keeping across restarts. An outdated one only detects less.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerRecord {
    followed: Option<Announcement>,
    /// What the followed process has acknowledged, ascending by group.
    acknowledged: Vec<Position>,
    /// The processes that ran beside a live one or followed a copy of one, newest first. They stay refused while the member restarts.
    refused: Vec<u64>,
}

/// The probes that are sent on account of a new process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inquiry {
    process: u64,
    since: Time,
    probes: u32,
}

/// Another process of the same member that has connections to this one.
#[derive(Clone, Copy, Debug)]
pub struct Rival {
    /// How long ago it last connected.
    pub connected_for: Duration,
    /// Whether this member's connections to it stand.
    pub is_reached: bool,
    /// When the latest probe that it has answered was sent.
    pub answered: Time,
}

/// What becomes of a process that has announced itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It is followed already.
    Known,
    /// It is followed from now on. The driver ends all connections of other processes.
    Replaces,
    /// The driver probes its peers, and the new process asks again.
    Undecided,
    /// It runs beside the member.
    SecondProcess,
    /// It follows a copy of a process that is alive. From now on it is refused like a second process.
    PartOfCopy,
    /// It must learn that its disk is old, and start again.
    OldDisk,
}

impl Peer {
    /// Goes on from what an earlier run has stored.
    pub fn restored(record: PeerRecord) -> Peer {
        Peer { record, is_restored: true, ..Peer::default() }
    }

    /// Judges a process by the other processes of its member. Returns `None` if it is new, and none of them keeps it out.
    pub(crate) fn contest(
        &mut self,
        now: Time,
        process: u64,
        rival: Option<Rival>,
    ) -> Option<(Admission, Claim)> {
        if self.followed().is_some_and(|followed| followed.process == process) {
            return Some((Admission::Known, self.claim.clone()));
        }
        if self.has_refused(process) {
            return Some((Admission::SecondProcess, Claim::default()));
        }
        // After the loss of a machine its connections to us stay open, but ours to it end at the next write.
        let rival = rival.filter(|rival| rival.is_reached || rival.connected_for < JUST_CONNECTED)?;
        let inquiry = Inquiry::renew(&mut self.challenges, now, process);
        if inquiry.counts(rival.answered) {
            self.refuse(process); // `LiveProcessStays`
            return Some((Admission::SecondProcess, Claim::default()));
        }
        inquiry.is_open(now).then(|| (Admission::Undecided, Claim::default()))
    }

    /// Judges the disk of a new process that nothing keeps out, and returns what to tell it about its predecessors.
    ///
    /// `is_believed` says whether one peer's claim convinces a member. If not, a refusal could cut the member off for good. It is then
    /// let in, as one of the faults that BFT tolerates, and abstains once enough peers have told it.
    pub(crate) fn accept(&mut self, new: &Announcement, is_believed: bool) -> (Admission, Claim) {
        // Another disk is no old copy. The consensus protocols keep it from voting.
        let claim = match self.followed().filter(|followed| followed.disk == new.disk) {
            Some(followed) => {
                Claim { history: followed.history.clone(), acknowledged: self.record.acknowledged.clone() }
            }
            None => Claim::default(),
        };
        if is_believed && self.followed().is_some_and(|followed| new.is_older_than(followed)) {
            return (Admission::OldDisk, claim);
        }
        self.follow(new, claim.clone());
        (Admission::Replaces, claim)
    }

    /// Takes the start that the log records for the member. Returns whether it replaces the followed one.
    pub fn learn(&mut self, recorded: &Announcement) -> bool {
        self.recorded = Some(recorded.process);
        let is_newer = self.followed().is_none_or(|followed| followed.is_older_than(recorded));
        if is_newer {
            // Nothing is claimed: what was acknowledged here may be from after this process started.
            self.follow(recorded, Claim::default());
        }
        is_newer
    }

    /// Notes that the followed process holds committed entries durably up to `position`.
    pub fn acknowledged(&mut self, position: Position) {
        let known = &mut self.record.acknowledged;
        match known.binary_search_by_key(&position.group, |it| it.group) {
            Ok(index) => known[index] = position,
            Err(index) => known.insert(index, position),
        }
    }

    /// Forgets what was acknowledged in a group that this member has left.
    pub fn forget_group(&mut self, group: u64) {
        self.record.acknowledged.retain(|position| position.group != group);
    }

    /// The process that is the member, if any has been heard of.
    pub fn followed(&self) -> Option<&Announcement> {
        self.record.followed.as_ref()
    }

    /// Whether the followed process has an old disk, and has not yet caught up far enough to record its start.
    pub fn is_under_repair(&self) -> bool {
        self.followed().is_some_and(|followed| followed.was_old) && !self.is_recorded()
    }

    /// What to store.
    pub fn record(&self) -> &PeerRecord {
        &self.record
    }

    /// Whether the log records the followed process.
    pub(crate) fn is_recorded(&self) -> bool {
        self.followed().is_some_and(|followed| self.recorded == Some(followed.process))
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.is_restored
    }

    pub(crate) fn has_refused(&self, process: u64) -> bool {
        self.record.refused.contains(&process) && self.recorded != Some(process)
    }

    pub(crate) fn refuse(&mut self, process: u64) {
        self.record.refused.retain(|refused| *refused != process);
        self.record.refused.truncate(PROCESSES_MAX - 1);
        self.record.refused.insert(0, process);
    }

    pub(crate) fn suspect(&mut self, now: Time, process: u64) -> Inquiry {
        Inquiry::renew(&mut self.suspects, now, process)
    }

    fn follow(&mut self, new: &Announcement, claim: Claim) {
        self.record.followed = Some(new.clone());
        self.record.acknowledged.clear();
        self.claim = claim;
        self.is_restored = false;
        self.challenges.clear();
        self.suspects.clear();
    }
}

impl Inquiry {
    /// Counts one more probe for `process`, and returns its inquiry as it was before.
    fn renew(all: &mut Vec<Inquiry>, now: Time, process: u64) -> Inquiry {
        let known = all.iter().position(|it| it.process == process);
        let inquiry = known.map_or(Inquiry { process, since: now, probes: 0 }, |index| all.remove(index));
        all.truncate(PROCESSES_MAX - 1);
        all.insert(0, Inquiry { probes: inquiry.probes.saturating_add(1), ..inquiry });
        inquiry
    }

    /// Whether the answer to a probe that was `sent` then shows life. What a process sent before it died may still be arriving.
    pub(crate) fn counts(self, sent: Time) -> bool {
        self.probes > 0 && sent >= self.since
    }

    /// Whether a process that has not answered may still do so.
    pub(crate) fn is_open(self, now: Time) -> bool {
        self.probes < PROBES_MIN || now.since(self.since) < SILENCE
    }
}

types::wire_fields! { PeerRecord { followed, acknowledged, refused } }
