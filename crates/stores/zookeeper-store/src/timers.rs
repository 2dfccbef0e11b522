//! The leader's timers, on a clock that stands still while the machine is stalled.
//!
//! A replica is locked for most kinds of entry, so a member that stalls in one does not hear its clients' pings. That time must not count
//! against their sessions. The timers are due at least once a second, so a stall shows as a timer that fires late.

use std::time::Duration;

use bytes::Bytes;
use state_machine::{Fatal, LeaderTimers, StateMachine};
use types::{Now, Time};
use zookeeper_machine::{Command, Machine, Timers};

/// A timer that fires later than this was stalled.
const LATE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct SessionTimers {
    timers: Timers,
    /// How far their clock is behind.
    stalled: Duration,
}

impl SessionTimers {
    fn own(&self, now: Now) -> Now {
        Now { mono: Time(0) + now.mono.since(Time(0) + self.stalled), ..now }
    }
}

impl LeaderTimers<Machine> for SessionTimers {
    fn lead(&mut self, now: Now, machine: &Machine) -> Result<(), Fatal> {
        self.timers.lead(self.own(now), machine)
    }

    fn follow(&mut self) {
        self.timers.follow();
    }

    fn observe(&mut self, now: Now, machine: &Machine, changes: &<Machine as StateMachine>::Changes) {
        self.timers.observe(self.own(now), machine, changes);
    }

    fn deadline(&self) -> Option<Time> {
        self.timers.deadline().map(|deadline| deadline + self.stalled)
    }

    fn fire(&mut self, now: Now, machine: &Machine) -> Option<Command> {
        let late = now.mono.since(self.deadline()?);
        if late > LATE {
            self.stalled += late;
        }
        self.timers.fire(self.own(now), machine)
    }

    fn answer(&mut self, now: Now, question: Bytes) -> Option<Bytes> {
        self.timers.answer(self.own(now), question)
    }
}

#[cfg(test)]
mod tests {
    use state_machine::{Applier, Content, Header};
    use types::{Batch, Epoch, SessionId, Slot, WallTime, Wire};
    use zookeeper_machine::ConnectionId;

    use super::*;

    #[test]
    fn a_stall_does_not_count_against_a_session() {
        // A handshake for a new session of four seconds: tag, connection, session, password, timeout and last zxid.
        let mut connect = vec![0];
        ConnectionId(1).encode(&mut connect);
        0i64.encode(&mut connect);
        connect.extend([1; 16]);
        4_000u32.encode(&mut connect);
        0i64.encode(&mut connect);
        let command = |(body, number)| types::Command { session: SessionId(1), number, acked_below: 0, body };
        let commands = [Bytes::new(), connect.into()].into_iter().zip(0..).map(command).collect();
        let mut applier = Applier::new(Machine::default(), Header::default());
        applier
            .apply(
                Slot(1),
                &[(Epoch::of(1), Content::Commands(Batch { wall: WallTime(0), commands }.to_bytes()))],
            )
            .unwrap();
        let expires_at = |stall_seconds: u64| {
            let at = |seconds: u64| Now { mono: Time(0) + Duration::from_secs(seconds), wall: WallTime(0) };
            let mut timers = SessionTimers::default();
            timers.lead(at(0), applier.machine()).unwrap();
            (1 + stall_seconds..60).find(|seconds| timers.fire(at(*seconds), applier.machine()).is_some())
        };
        assert_eq!([0, 30].map(expires_at), [Some(5), Some(35)]);
    }
}
