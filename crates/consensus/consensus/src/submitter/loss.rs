//! Tells a lost command from a slow one, so that a narrow link or a slow disk carries each command once.
//!
//! A node's commands reach the log in the order in which it sends them. So an attempt is lost if a command that was numbered after it has
//! executed. While attempts are late, the submitter proposes a *probe*, an empty command, so that there is such a later command. A few
//! small commands cost no more than a probe, and are simply sent again.
//!
//! A wrong verdict costs only bandwidth, because a command executes once however often it is sent (`AtMostOnce`).
//!
//! # Source
//! TCP's RACK and tail loss probe (RFC 8985) use the same idea.

use std::time::Duration;

use bytes::Bytes;
use types::{Epoch, Time, planted};

use super::Submitter;
use crate::{REPEAT_BYTES_MAX, Request};

/// The circumstances in which a command was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub at: Time,
    /// Commands from this number on travel behind it.
    pub number_next: u64,
    /// The epoch of the leader that it went to.
    pub epoch: Epoch,
}

/// The evidence of loss within one session.
#[derive(Debug, Default)]
pub(super) struct LossDetector {
    /// The epoch of the latest known leader.
    pub epoch: Epoch,
    /// The highest command number that has executed.
    executed_max: u64,
    probed_at: Time,
    pub is_probe_due: bool,
}

/// Lower than a core's limit, because a command that is sent again crosses every link, and is stored again.
const CHEAP_BYTES_MAX: u64 = REPEAT_BYTES_MAX / 4;

impl LossDetector {
    pub fn executed(&mut self, number: u64) {
        self.executed_max = self.executed_max.max(number);
    }

    fn is_lost(&self, attempt: Attempt) -> bool {
        self.executed_max >= attempt.number_next || attempt.epoch != self.epoch
    }
}

impl Submitter {
    /// Makes the unsent and the lost commands due, and a probe if others are late.
    pub(super) fn retry_late_writes(&mut self, now: Time, retry_after: Duration) {
        let is_cheap = self.is_repeat_cheap();
        self.writes_due.clear();
        for (number, write) in &self.writes {
            match write.sent {
                Some(attempt) if now < attempt.at + retry_after => {}
                Some(attempt) if !is_cheap && !self.loss.is_lost(attempt) => {
                    self.loss.is_probe_due = now >= self.loss.probed_at + retry_after;
                }
                _ => self.writes_due.push(*number),
            }
        }
    }

    /// Makes the commands due that have not been sent to the leader of `epoch`. A follower whose heartbeats are late loses its leader,
    /// and then finds the same one again.
    pub(super) fn retry_writes_in(&mut self, epoch: Epoch) {
        self.loss.epoch = epoch;
        let is_cheap = self.is_repeat_cheap();
        let is_due =
            |sent: Option<Attempt>| is_cheap || sent.is_none_or(|attempt| self.loss.is_lost(attempt));
        self.writes_due =
            self.writes.iter().filter(|(_, write)| is_due(write.sent)).map(|(number, _)| *number).collect();
    }

    /// Proposes a probe if one is due. A probe is never sent again: the next one has a new number.
    pub(super) fn poll_probe(&mut self, now: Time, requests: &mut Vec<Request>) {
        if !std::mem::take(&mut self.loss.is_probe_due) {
            return;
        }
        let Some(acked_below) = self.writes.keys().next().copied() else { return };
        let numbers = (!self.session_opened).then_some(0).into_iter().chain([self.number_next]);
        let commands = numbers.map(|number| self.command(number, acked_below, Bytes::new())).collect();
        self.number_next += 1;
        self.loss.probed_at = now;
        requests.push(Request::Propose { token: self.token(), commands });
    }

    fn is_repeat_cheap(&self) -> bool {
        planted!(RepeatsSlowCommands in self.config => return true);
        let bytes: u64 = self.writes.values().map(|write| write.body.len() as u64).sum();
        bytes <= CHEAP_BYTES_MAX
    }
}
