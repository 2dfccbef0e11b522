//! Keeps a restarted replica from serving clients until it has caught up with everything that it served before.
//!
//! ```text
//!   start ──a leader is known──▶ ask for a read index ──answered──▶ apply up to it ──▶ open
//!                 ▲                      │ refused
//!                 └──────────────────────┘
//! ```
//!
//! A state machine is made durable only at checkpoints, so a process may start with an older state than it served before the restart.
//! Everything that it served was committed, and a read index obtained after the restart is at or above all of that. Once the replica has
//! applied that index, clients cannot see its state go back.
//!
//! The gate trusts nothing on the local disk. The end of the local log would be the wrong target: its tail may never be committed, and it
//! says nothing after damage or on an empty disk.
//!
//! A *slot* is a log position. The *driver* is the server or a simulator. It requests the read index through its [`Submitter`], which
//! retries requests and identifies each by a *ticket*.
//!
//! Invariants:
//!
//! - `AppliedNeverFalls`: the applied slot that the driver reports never decreases. The gate relies on this to stay open.
//! - `ReadEndsAsRead`: the gate's read never ends as [`Outcome::Done`], which is only for membership changes and leadership transfers.

use std::time::Duration;

use types::{Slot, Time, assert_invariant};

use crate::{Outcome, ReadLevel, SubmitRequest, Submitter};

/// A gate that is closed when a process starts, and opens permanently once the replica has applied all that it may have served before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartGate {
    state: State,
    /// The slot that the driver last reported as applied.
    applied: Slot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The read index is requested as soon as a leader is known.
    #[default]
    Idle,
    /// The request for the read index is outstanding.
    Asked {
        ticket: u64,
    },
    /// The request failed, and is repeated at `retry_at`.
    Refused {
        retry_at: Time,
    },
    /// The read index is `target`, and the state machine has not reached it yet.
    Applying {
        target: Slot,
    },
    Open,
}

/// What a starting member waits for before it serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Waiting {
    /// No leader is known.
    #[error("waiting for a leader, which takes a quorum of the members, or all of them in a new cluster")]
    Leader,
    /// A leader is known, but no quorum has confirmed it to this member.
    #[error("waiting for a quorum of the members to answer")]
    Quorum,
    /// The state is behind what was committed when this member started.
    #[error("applied the log up to index {} of {}", applied.0, target.0)]
    Apply {
        /// The last applied slot.
        applied: Slot,
        /// The slot to reach.
        target: Slot,
    },
}

impl Waiting {
    /// Returns what a request that needs a quorum is waiting for: a leader, or else the quorum's answer.
    pub fn for_quorum(has_leader: bool) -> Waiting {
        if has_leader { Waiting::Quorum } else { Waiting::Leader }
    }
}

/// The delay before a refused read index is requested again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

impl RestartGate {
    /// Requests the read index if that is due. Call it for every batch of inputs, before [`Submitter::poll`].
    pub fn poll(&mut self, now: Time, has_leader: bool, submitter: &mut Submitter) {
        if self.deadline().is_some_and(|retry_at| retry_at <= now) {
            self.state = State::Idle;
        }
        if self.state == State::Idle && has_leader {
            // No deadline: the submitter repeats the request until a quorum answers.
            let ticket = submitter.submit(now, SubmitRequest::Read(ReadLevel::ReadIndex), Time(u64::MAX));
            self.state = State::Asked { ticket };
        }
    }

    /// Handles an outcome of the submitter. Outcomes of other requests are ignored.
    pub fn handle_outcome(&mut self, now: Time, outcome: &Outcome, applied: Slot) {
        let State::Asked { ticket: asked } = self.state else { return };
        assert_invariant!(
            !matches!(outcome, Outcome::Done { ticket, .. } if *ticket == asked),
            ReadEndsAsRead,
            "the read with ticket {asked} ended as {outcome:?}"
        );
        match *outcome {
            Outcome::ReadAt { ticket, at } if ticket == asked => {
                self.state = State::Applying { target: at };
                self.handle_applied(applied);
            }
            Outcome::Refused { ticket, .. } | Outcome::Unknown { ticket } if ticket == asked => {
                self.state = State::Refused { retry_at: now + RETRY_AFTER };
            }
            _ => {}
        }
    }

    /// Reports that the state machine has reached `applied`, by applying entries or by installing a checkpoint.
    pub fn handle_applied(&mut self, applied: Slot) {
        assert_invariant!(
            applied >= self.applied,
            AppliedNeverFalls,
            "applied {applied} after {}",
            self.applied
        );
        self.applied = applied;
        if matches!(self.state, State::Applying { target } if target <= applied) {
            self.state = State::Open;
        }
    }

    /// When [`poll`](RestartGate::poll) must be called even if nothing else happens.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        match self.state {
            State::Refused { retry_at } => Some(retry_at),
            _ => None,
        }
    }

    /// Why the gate is closed; `None` if it is open.
    pub fn waiting(&self, has_leader: bool, applied: Slot) -> Option<Waiting> {
        match self.state {
            State::Open => None,
            State::Applying { target } if has_leader => Some(Waiting::Apply { applied, target }),
            _ => Some(Waiting::for_quorum(has_leader)),
        }
    }

    /// Whether clients may be served.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }
}

#[cfg(test)]
mod tests {
    use types::SessionId;

    use super::*;
    use crate::{Event, Refusal, Request, SubmitterConfig, Token};

    #[test]
    fn the_gate_opens_when_the_read_index_is_applied_and_not_before() {
        let mut driver = Driver::new();
        assert_eq!(driver.poll(Time(0), false), None, "there is no leader to ask");
        driver.gate.handle_applied(Slot(100));
        assert!(!driver.gate.is_open(), "applying alone proves nothing");
        let token = driver.poll(Time(0), true).unwrap();
        driver.event(Event::ReadReady { token, at: Slot(120) }, Slot(100));
        driver.gate.handle_applied(Slot(119));
        assert_eq!(
            driver.gate.waiting(true, Slot(119)),
            Some(Waiting::Apply { applied: Slot(119), target: Slot(120) })
        );
        driver.gate.handle_applied(Slot(500));
        assert!(driver.gate.is_open());
        assert_eq!(driver.poll(Time(0), true), None, "an open gate requests no read index");
    }

    #[test]
    fn the_answer_to_another_read_does_not_count() {
        let mut driver = Driver::new();
        driver.poll(Time(0), true).unwrap();
        driver.gate.handle_outcome(Time(0), &Outcome::ReadAt { ticket: 99, at: Slot(1) }, Slot(1));
        assert!(!driver.gate.is_open());
    }

    #[test]
    fn a_refused_request_is_repeated_after_a_pause() {
        let mut driver = Driver::new();
        let token = driver.poll(Time(0), true).unwrap();
        driver.event(Event::Refused { token, refusal: Refusal::Busy }, Slot(7));
        assert_eq!(driver.poll(Time(1), true), None);
        let token = driver.poll(driver.gate.deadline().unwrap(), true).unwrap();
        driver.event(Event::ReadReady { token, at: Slot(7) }, Slot(7));
        assert!(driver.gate.is_open());
    }

    #[test]
    #[should_panic(expected = "invariant AppliedNeverFalls is broken")]
    fn a_state_machine_that_goes_back_stops_the_replica() {
        let mut gate = RestartGate::default();
        gate.handle_applied(Slot(7));
        gate.handle_applied(Slot(6));
    }

    struct Driver {
        gate: RestartGate,
        submitter: Submitter,
    }

    impl Driver {
        fn new() -> Driver {
            let submitter = Submitter::new(SessionId(1), SubmitterConfig::default());
            Driver { gate: RestartGate::default(), submitter }
        }

        /// Returns the token of the read index request, if one is sent.
        fn poll(&mut self, now: Time, has_leader: bool) -> Option<Token> {
            self.gate.poll(now, has_leader, &mut self.submitter);
            match self.submitter.poll(now)[..] {
                [Request::Read { token, level: ReadLevel::ReadIndex }] => Some(token),
                _ => None,
            }
        }

        fn event(&mut self, event: Event, applied: Slot) {
            let mut outcomes = Vec::new();
            self.submitter.event(&event, &mut outcomes);
            outcomes.iter().for_each(|outcome| self.gate.handle_outcome(Time(0), outcome, applied));
        }
    }
}
