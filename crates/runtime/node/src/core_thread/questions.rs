//! Takes questions to the leader's timers, such as renewals (`RenewalCountsOnArrival`).

use std::time::Duration;

use bytes::Bytes;
use consensus::{FaultModel, Role, Status};
use types::{Epoch, Now};

use super::CoreThread;
use crate::driven::Driven;
use crate::inputs::{ApplyInput, NOT_LEADER, Question};
use crate::waiters::{EarlyAnswer, ReadReply, answer_question};

/// How long a renewal waits for the entries before it. After that it is confirmed without them, unless one of them may undo it.
const RENEWAL_WAIT_MAX: Duration = Duration::from_millis(200);

impl<P: Driven> CoreThread<P> {
    /// Lets the timers count a question, and starts its read round. A node that does not lead refuses it at once.
    pub(super) fn question(&mut self, now: Now, ask: Question) {
        if !self.was_leading {
            return answer_question(ask.reply, NOT_LEADER.into(), &self.peers);
        }
        let may_answer_early = self.applied >= self.inherited && P::CAPABILITIES.fault == FaultModel::Crash;
        let is_renewal = |answer: &Bytes| {
            self.shared.timers.get().is_some_and(|it| it.confirms_renewal(&ask.body, answer))
        };
        let early = self.ask_timers(&ask.body).filter(|(_, answer)| may_answer_early && is_renewal(answer));
        let early = early.map(|(epoch, _)| EarlyAnswer { epoch, not_before: now.mono + RENEWAL_WAIT_MAX });
        self.read(now, ask.timeout, ReadReply::Question(ask, early));
    }

    /// The read round of `ticket` has succeeded.
    pub(super) fn confirm_early_answer(&mut self, ticket: u64) {
        self.waiters.confirm_early_answer(ticket, || leads_in(self.core.status()));
    }

    /// Confirms the renewals that have waited long enough (`NoRenewalAfterRevoke`).
    pub(super) fn answer_early(&mut self, now: Now) {
        let Some(timers) = self.shared.timers.get() else { return };
        self.waiters.answer_early(now.mono, &self.peers, &mut |question, epoch, read_index| {
            let may_answer = leads_in(self.core.status()) == Some(epoch)
                && self.unapplied.may_overtake(&timers.subjects_of(question), read_index, &|payload| {
                    timers.undone_by(payload)
                });
            // The timers are asked again, because they may have seen a revoke since the renewal arrived.
            let answer = may_answer.then(|| timers.answer(epoch, question)).flatten();
            answer.filter(|answer| timers.confirms_renewal(question, answer))
        });
    }

    /// Answers a question whose read index is applied. The machine's driver does that only while it is about to start or stop the timers.
    pub(super) fn answer(&mut self, ask: Question) {
        match self.ask_timers(&ask.body) {
            Some((_, answer)) => answer_question(ask.reply, answer, &self.peers),
            None => self.apply.push(ApplyInput::Question(ask)),
        }
    }

    fn ask_timers(&self, question: &Bytes) -> Option<(Epoch, Bytes)> {
        let epoch = leads_in(self.core.status())?;
        Some((epoch, self.shared.timers.get()?.answer(epoch, question)?))
    }
}

fn leads_in(Status { role, epoch, .. }: Status) -> Option<Epoch> {
    (role == Role::Leader).then_some(epoch)
}
