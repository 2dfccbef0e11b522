//! The faulty code of each *planted* bug: a known bug that a test can switch on. A hook changes nothing unless the configuration names its
//! bug.

use consensus::{Event, Out, ReadLevel, Token, WriteSeq};
use types::{Now, Slot, Time};

use super::Planted;
use crate::{Body, Config, Digest, NewView, Pbft, Record};

fn has(config: &Config, bug: Planted) -> bool {
    config.common.planted == Some(bug.id())
}

/// Replaces every proposal that a new view inherits with the null request.
pub(crate) fn drops_prepared(config: &Config, mut inherited: Vec<(Slot, Digest)>) -> Vec<(Slot, Digest)> {
    if has(config, Planted::DropsPrepared) {
        inherited.iter_mut().for_each(|(_, digest)| *digest = Digest::NULL);
    }
    inherited
}

/// Skips a view whose stable checkpoint is ahead of this replica's. Returns whether it did.
pub(crate) fn refuses_later_checkpoint(pbft: &mut Pbft, now: Now, new_view: &NewView) -> bool {
    let refuses = has(&pbft.config, Planted::RefusesLaterCheckpoint)
        && new_view.low_water_mark() > pbft.low_water_mark();
    if refuses {
        pbft.start_view_change(now, new_view.view + 1);
    }
    refuses
}

/// Answers a linearizable read from local state. Returns whether it did.
pub(crate) fn reads_unordered(pbft: &Pbft, token: Token, level: ReadLevel, out: &mut Out<Pbft>) -> bool {
    let answers = has(&pbft.config, Planted::ReadsUnordered) && level == ReadLevel::ReadIndex;
    if answers {
        pbft.emit(Event::ReadReady { token, at: pbft.executed }, WriteSeq::NONE, out);
    }
    answers
}

/// Makes the view-change timer watch only overall progress and not individual requests, so that censorship goes unnoticed.
pub(crate) fn ignores_censorship(pbft: &Pbft, since: Option<Time>) -> Option<Time> {
    if has(&pbft.config, Planted::IgnoresCensorship) && pbft.meta.active {
        pbft.views.waiting_since
    } else {
        since
    }
}

/// Drops the accepted proposal from a record that was read at start.
pub(crate) fn forgets_accepted(config: &Config, record: Record) -> Record {
    if has(config, Planted::ForgetsAccepted) { Record { accepted: None, ..record } } else { record }
}

/// Makes the replica's own PREPARE enough for a prepared certificate.
pub(crate) fn commits_unprepared(config: &Config, quorum: usize) -> usize {
    if has(config, Planted::CommitsUnprepared) { 1 } else { quorum }
}

/// Treats every message as verified.
pub(crate) fn skips_signature_check(config: &Config, is_verified: bool) -> bool {
    is_verified || has(config, Planted::SkipsSignatureCheck)
}

/// Lets one kind of message leave without waiting for its write.
pub(crate) fn sends_early(config: &Config, body: &Body, after: WriteSeq) -> WriteSeq {
    let bug = match body {
        Body::PrePrepare { .. } => Planted::ProposesEarly,
        Body::ViewChange(_) => Planted::LeavesViewEarly,
        Body::Votes(_) => Planted::VotesEarly,
        _ => return after,
    };
    if has(config, bug) { WriteSeq::NONE } else { after }
}

/// Hides the loss of log records at a restart, so that the replica keeps voting.
pub(crate) fn damage_is_forgotten(config: &Config, is_lost: bool) -> bool {
    is_lost && !has(config, Planted::DamageIsForgotten)
}
