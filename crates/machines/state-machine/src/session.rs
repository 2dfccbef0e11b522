//! The session table: which commands were executed, so that a retry is not executed again.
//!
//! Invariants:
//! - `AtMostOnce`: a pair `(session, number)` is executed at most once while its session is open.
//! - `OpenSessionsOnly`: a command of a session that is not open is never executed.
//! - `ExpiryByLogTime`: when a session expires depends only on the times stamped on entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{Reader, SessionId, WallTime, Wire, WireError};

use crate::varint::{put_signed, put_unsigned, signed, unsigned};

/// A session that has been silent this long is forgotten, by the entries' time.
const IDLE_MAX_MS: i64 = 24 * 60 * 60 * 1000;

/// Every open session. There is one for each run of a node.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// Lists each open session at a time no later than it was last heard. Only expiry corrects the time, so commands leave this alone.
    by_silence: BTreeSet<(WallTime, SessionId)>,
    /// Opened, changed or expired since the last commit, ascending.
    changed: Vec<SessionId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    heard_at: WallTime,
    /// Every number below is executed or will not be sent again.
    done_below: u64,
    /// Executed numbers from `done_below` on, as runs from first to last, neither overlapping nor touching.
    /// Nearly always empty: numbers are executed in order unless an attempt is lost.
    done: BTreeMap<u64, u64>,
}

/// What to do with a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Execute,
    Duplicate,
    SessionMissing,
}

impl Sessions {
    /// Adds a session from its stored row.
    ///
    /// # Errors
    /// [`WireError`] if `row` is not one that [`row`](Sessions::row) returns, or the session is there already.
    pub fn insert_row(&mut self, id: SessionId, row: Bytes) -> Result<(), WireError> {
        if self.open.contains_key(&id) {
            return Err(WireError::Range { what: "session id" });
        }
        let session = Session::from_bytes(row)?;
        self.by_silence.insert((session.heard_at, id));
        self.open.insert(id, session);
        Ok(())
    }

    /// A session as it is stored; `None` if it is not open.
    pub fn row(&self, id: SessionId) -> Option<Bytes> {
        self.open.get(&id).map(Wire::to_bytes)
    }

    /// Every open session as it is stored, ascending.
    pub fn rows(&self) -> impl Iterator<Item = (SessionId, Bytes)> {
        self.open.iter().map(|(id, session)| (*id, session.to_bytes()))
    }

    /// The sessions that were opened, changed or expired since the last commit.
    pub fn changed(&self) -> impl Iterator<Item = SessionId> {
        self.changed.iter().copied()
    }

    pub(crate) fn forget_changes(&mut self) {
        self.changed.clear();
    }

    /// Forgets sessions that have been silent too long at `wall`, the group's time.
    pub(crate) fn expire(&mut self, wall: WallTime) {
        let is_too_old = |time: WallTime| wall.0.saturating_sub(time.0) > IDLE_MAX_MS;
        while let Some((listed_at, id)) = self.by_silence.first().copied()
            && is_too_old(listed_at)
        {
            self.by_silence.pop_first();
            let Some(session) = self.open.get(&id) else { continue };
            if is_too_old(session.heard_at) {
                self.open.remove(&id);
                insert_sorted(&mut self.changed, id);
            } else {
                self.by_silence.insert((session.heard_at, id));
            }
        }
    }

    /// Opens a session; an open one stays as it is.
    pub(crate) fn open(&mut self, id: SessionId, wall: WallTime) {
        if self.heard(id, wall).is_none() {
            self.open.insert(id, Session { heard_at: wall, done_below: 1, done: BTreeMap::new() });
            self.by_silence.insert((wall, id));
            insert_sorted(&mut self.changed, id);
        }
    }

    /// Decides on a command, and marks it as executed if it is to be.
    pub(crate) fn admit(
        &mut self,
        id: SessionId,
        number: u64,
        acked_below: u64,
        wall: WallTime,
    ) -> Admission {
        let Some(session) = self.heard(id, wall) else { return Admission::SessionMissing };
        if session.admit(number, acked_below) { Admission::Execute } else { Admission::Duplicate }
    }

    /// Notes that a session was heard, and returns it if it is open.
    fn heard(&mut self, id: SessionId, wall: WallTime) -> Option<&mut Session> {
        let session = self.open.get_mut(&id)?;
        if wall < session.heard_at {
            self.by_silence.insert((wall, id)); // the group's time was reset
        }
        session.heard_at = wall;
        insert_sorted(&mut self.changed, id);
        Some(session)
    }
}

fn insert_sorted(ids: &mut Vec<SessionId>, id: SessionId) {
    if let Err(at) = ids.binary_search(&id) {
        ids.insert(at, id);
    }
}

impl Session {
    /// Marks `number` as executed; `false` if it already was, or was given up.
    fn admit(&mut self, number: u64, acked_below: u64) -> bool {
        self.done_below = self.done_below.max(acked_below);
        if number == self.done_below && self.done.is_empty() && number < u64::MAX {
            self.done_below += 1; // as below, and nearly always
            return true;
        }
        let fresh = number >= self.done_below && !self.is_done(number);
        if fresh {
            self.mark(number);
        }
        self.trim();
        fresh
    }

    fn is_done(&self, number: u64) -> bool {
        self.done.range(..=number).next_back().is_some_and(|(_, last)| number <= *last)
    }

    fn mark(&mut self, number: u64) {
        let mut first = number;
        let mut last = number;
        if let Some((before, end)) =
            self.done.range(..number).next_back().map(|(first, last)| (*first, *last))
            && end.checked_add(1) == Some(number)
        {
            first = before;
        }
        if let Some(after) = number.checked_add(1)
            && let Some(end) = self.done.remove(&after)
        {
            last = end;
        }
        self.done.insert(first, last);
    }

    /// Moves `done_below` over the runs that it reaches.
    fn trim(&mut self) {
        while let Some((first, last)) = self.done.first_key_value().map(|(first, last)| (*first, *last)) {
            if first > self.done_below || last == u64::MAX {
                break;
            }
            self.done.pop_first();
            self.done_below = self.done_below.max(last + 1);
        }
    }
}

impl Wire for Session {
    fn encode(&self, out: &mut Vec<u8>) {
        put_signed(out, self.heard_at.0);
        put_unsigned(out, self.done_below);
        for (first, last) in &self.done {
            put_unsigned(out, *first);
            put_unsigned(out, *last);
        }
    }

    fn decode(input: &mut Reader) -> Result<Session, WireError> {
        let heard_at = WallTime(signed(input)?);
        let done_below = unsigned(input)?;
        let mut done = BTreeMap::new();
        let mut free_from = Some(done_below);
        while input.remaining() > 0 {
            let (first, last) = (unsigned(input)?, unsigned(input)?);
            if free_from.is_none_or(|free| first < free) || last < first {
                return Err(WireError::Range { what: "run of executed numbers" });
            }
            done.insert(first, last);
            // The next run does not touch this one.
            free_from = last.checked_add(2);
        }
        Ok(Session { heard_at, done_below, done })
    }

    fn from_bytes(bytes: Bytes) -> Result<Session, WireError> {
        Session::decode(&mut Reader::new(bytes))
    }
}

/// A session has one form, and admits each number once.
#[cfg(development)]
pub fn fuzz_session(data: &[u8]) {
    let Some(mut session) = types::fuzzing::one_form::<Session>(data) else { return };
    let edges: Vec<u64> = session.done.iter().flat_map(|(first, last)| [*first, *last]).collect();
    for edge in edges.into_iter().chain([0, 1, session.done_below, u64::MAX]) {
        for number in [edge.saturating_sub(1), edge, edge.saturating_add(1)] {
            session.admit(number, 0);
            assert!(!session.admit(number, 0), "{number} was executed twice: {session:?}");
            types::fuzzing::one_form::<Session>(&session.to_bytes()).expect("it is a session still");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SessionId = SessionId(9);
    const HOUR: i64 = 60 * 60 * 1000;

    fn opened() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.open(ID, WallTime(0));
        sessions
    }

    fn admit(sessions: &mut Sessions, number: u64, acked_below: u64) -> Admission {
        sessions.admit(ID, number, acked_below, WallTime(0))
    }

    #[test]
    fn each_number_is_executed_once_in_whatever_order_it_comes() {
        let mut sessions = opened();
        for number in [3, 1, 5, 2, 4, 9, 7, 8] {
            assert_eq!(admit(&mut sessions, number, 1), Admission::Execute, "{number} first");
            assert_eq!(admit(&mut sessions, number, 1), Admission::Duplicate, "{number} again");
        }
        let session = &sessions.open[&ID];
        assert_eq!((session.done_below, &session.done), (6, &BTreeMap::from([(7, 9)])));
        assert_eq!(Session::from_bytes(session.to_bytes()).as_ref(), Ok(session));
    }

    #[test]
    fn runs_that_overlap_touch_or_go_back_are_no_session() {
        let read = |bytes: &'static [u8]| Session::from_bytes(Bytes::from_static(bytes));
        assert!(read(&[0, 6, 7, 9, 11, 11]).is_ok());
        for runs in [[7, 9, 9, 12], [7, 9, 10, 12], [9, 7, 11, 12], [4, 5, 7, 9], [11, 12, 7, 9]] {
            let bytes = [&[0, 6][..], &runs].concat();
            assert!(Session::from_bytes(Bytes::from(bytes)).is_err(), "{runs:?}");
        }
    }

    #[test]
    fn what_was_given_up_is_never_executed_late() {
        let mut sessions = opened();
        assert_eq!(admit(&mut sessions, 10, 8), Admission::Execute);
        assert_eq!(admit(&mut sessions, 7, 1), Admission::Duplicate);
        assert_eq!(admit(&mut sessions, 8, 8), Admission::Execute);
        assert_eq!(admit(&mut sessions, 3, 20), Admission::Duplicate);
        assert_eq!(sessions.open[&ID].done_below, 20);
    }

    #[test]
    fn numbers_at_the_end_of_their_range_are_harmless() {
        let mut sessions = opened();
        assert_eq!(admit(&mut sessions, u64::MAX, 1), Admission::Execute);
        assert_eq!(admit(&mut sessions, u64::MAX - 1, u64::MAX - 1), Admission::Execute);
        assert_eq!(admit(&mut sessions, u64::MAX, u64::MAX), Admission::Duplicate);
        assert_eq!(admit(&mut sessions, u64::MAX - 1, 0), Admission::Duplicate);
    }

    #[test]
    fn silence_expires_a_session_and_any_word_keeps_it() {
        let mut sessions = opened();
        sessions.expire(WallTime(24 * HOUR));
        assert_eq!(sessions.admit(ID, 1, 1, WallTime(24 * HOUR)), Admission::Execute);
        sessions.expire(WallTime(48 * HOUR));
        assert_eq!(sessions.admit(ID, 1, 1, WallTime(48 * HOUR)), Admission::Duplicate);
        sessions.expire(WallTime(72 * HOUR + 1));
        assert_eq!(sessions.admit(ID, 2, 1, WallTime(72 * HOUR + 1)), Admission::SessionMissing);
    }

    #[test]
    fn silence_counts_from_the_last_command_after_the_time_was_reset() {
        let mut sessions = Sessions::default();
        sessions.open(ID, WallTime(100 * HOUR));
        sessions.admit(ID, 1, 1, WallTime(0));
        sessions.expire(WallTime(24 * HOUR + 1));
        assert_eq!(sessions.row(ID), None);

        sessions.open(ID, WallTime(120 * HOUR));
        sessions.forget_changes();
        sessions.expire(WallTime(125 * HOUR));
        assert!(sessions.row(ID).is_some() && sessions.changed().next().is_none());
    }

    #[test]
    fn opening_again_keeps_what_was_executed() {
        let mut sessions = opened();
        assert_eq!(admit(&mut sessions, 1, 1), Admission::Execute);
        sessions.open(ID, WallTime(5));
        assert_eq!(admit(&mut sessions, 1, 1), Admission::Duplicate);
    }
}
