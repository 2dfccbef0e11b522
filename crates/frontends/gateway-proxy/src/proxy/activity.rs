//! Finds slow and idle clients. A connection's task calls [`Activity::tick`] periodically, so that no request needs a timer or a
//! clock for this.

use std::sync::Mutex;
use std::time::Duration;

use types::sync::lock;

use crate::message::Spellings;

pub(crate) const TICK: Duration = Duration::from_secs(5);
/// A request's head has 10 to 15 s from its first byte.
const HEAD_TICKS: u32 = 3;
/// A client may leave a response unread for 60 to 65 s.
const UNREAD_TICKS: u32 = 13;
/// Enough for the whole head of most requests.
const KEPT_BYTES_MAX: usize = 1024;
/// Names beyond this get their customary spelling.
const SPELLINGS_BYTES_MAX: usize = 8 << 10;
const CONTENT_LENGTH: &[u8] = b"content-length:";

/// What is going on on one connection.
#[derive(Default)]
pub(crate) struct Activity(Mutex<State>);

#[derive(Default)]
struct State {
    requests: u32,
    /// Responses that wait for the client to take more.
    blocked: u32,
    /// The HTTP/1 request head that is being received.
    head: Option<Head>,
    /// Since the last progress.
    ticks: u32,
    /// Whether nothing has happened since [`Activity::begin_probe`].
    is_quiet: bool,
    /// Whether a request was ever answered before its body had ended. Only hyper then knows where the next one begins.
    has_answered_early: bool,
    /// Whether bytes have passed since [`Activity::has_been_quiet`].
    has_had_traffic: bool,
}

/// Few requests need a scan, so a short first piece is only kept.
#[derive(Clone)]
pub(super) enum Head {
    Kept(Vec<u8>),
    Scanned(HeadScan),
}

/// Looks for `Content-Length` in the bytes of a head, because hyper hides it when `Transfer-Encoding` is there too. A pipelined
/// head is not seen here; hyper then obeys the coding and closes the connection, which is safe as well.
/// It also notes how the names are spelt.
#[derive(Clone, Default)]
pub(super) struct HeadScan {
    /// The length of the current line so far, without carriage returns.
    column: usize,
    differs: bool,
    has_lines: bool,
    has_ended: bool,
    saw_content_length: bool,
    is_in_name: bool,
    /// What has arrived of a name that is split between two reads.
    partial_name: Vec<u8>,
    spellings: Spellings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Alive,
    /// Close it in an orderly way.
    Idle,
    /// Drop it.
    Stalled,
}

/// The ticks after which a client has been idle for at least `timeout`.
pub(crate) fn idle_ticks(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_secs().div_ceil(TICK.as_secs()) + 1).unwrap_or(u32::MAX)
}

impl Activity {
    /// Notes bytes from an HTTP/1 client.
    pub(crate) fn received(&self, bytes: &[u8]) {
        let mut state = lock(&self.0);
        (state.is_quiet, state.has_had_traffic) = (false, true);
        if state.requests == 0 && !bytes.is_empty() {
            if state.head.is_none() {
                state.ticks = 0;
            }
            state.head = Some(match state.head.take() {
                None if bytes.len() <= KEPT_BYTES_MAX => Head::Kept(bytes.to_vec()),
                earlier => {
                    let mut scan = earlier.map(Head::scan).unwrap_or_default();
                    scan.feed(bytes);
                    Head::Scanned(scan)
                }
            });
        }
    }

    /// Notes that an HTTP/1 client has taken bytes.
    pub(crate) fn sent(&self) {
        let mut state = lock(&self.0);
        (state.ticks, state.is_quiet, state.has_had_traffic) = (0, false, true);
    }

    /// Notes that a write, flush or shutdown has to wait.
    pub(crate) fn output_pending(&self) {
        lock(&self.0).is_quiet = false;
    }

    /// Whether the connection is between requests, and with `needs_tick` has been since the last tick.
    pub(crate) fn begin_probe(&self, needs_tick: bool) -> bool {
        let mut state = lock(&self.0);
        state.is_quiet = matches!(*state, State { requests: 0, head: None, has_answered_early: false, .. })
            && (state.ticks > 0 || !needs_tick);
        state.is_quiet
    }

    /// The same for a connection that sends an event stream: whether the stream's request has been read to its end.
    pub(crate) fn begin_stream_probe(&self) -> bool {
        let mut state = lock(&self.0);
        state.is_quiet = matches!(*state, State { requests: 1, has_answered_early: false, .. });
        state.is_quiet
    }

    /// Whether there has been no input, output or request since [`begin_probe`](Activity::begin_probe).
    pub(crate) fn was_quiet(&self) -> bool {
        lock(&self.0).is_quiet
    }

    /// Whether it is between requests, and no bytes have passed since the last call or for a whole tick.
    pub(crate) fn has_been_quiet(&self) -> bool {
        let mut state = lock(&self.0);
        let is_quiet = !std::mem::take(&mut state.has_had_traffic) || state.ticks > 1;
        is_quiet && state.requests == 0 && state.head.is_none()
    }

    pub(super) fn is_between_requests(&self) -> bool {
        matches!(*lock(&self.0), State { requests: 0, head: None, .. })
    }

    pub(super) fn answered_early(&self) {
        lock(&self.0).has_answered_early = true;
    }

    pub(crate) fn tick(&self, idle_ticks: u32) -> Verdict {
        let mut state = lock(&self.0);
        state.ticks = state.ticks.saturating_add(1);
        match *state {
            State { head: Some(_), ticks: HEAD_TICKS.., .. } => Verdict::Stalled,
            State { blocked: 1.., ticks: UNREAD_TICKS.., .. } => Verdict::Stalled,
            State { requests: 0, ticks, .. } if ticks == idle_ticks => Verdict::Idle,
            State { requests: 0, ticks, .. } if ticks > idle_ticks => Verdict::Stalled,
            _ => Verdict::Alive,
        }
    }

    /// Returns what was seen of the request's head: nothing on HTTP/2, or if it was pipelined.
    pub(super) fn begin_request(&self) -> Option<Head> {
        let mut state = lock(&self.0);
        state.requests += 1;
        state.is_quiet = false;
        state.head.take()
    }

    /// Notes that a response now waits for the client, or for the backend.
    pub(super) fn set_blocked(&self, was_blocked: bool, is_blocked: bool) {
        let mut state = lock(&self.0);
        state.blocked = state.blocked + u32::from(is_blocked) - u32::from(was_blocked);
        state.ticks = 0;
    }

    pub(super) fn end_request(&self, was_blocked: bool) {
        let mut state = lock(&self.0);
        state.requests -= 1;
        state.blocked -= u32::from(was_blocked);
        state.ticks = 0;
    }
}

impl Head {
    pub(super) fn has_content_length(&self) -> bool {
        self.clone().scan().saw_content_length
    }

    pub(super) fn spellings(self) -> Spellings {
        self.scan().spellings
    }

    fn scan(self) -> HeadScan {
        match self {
            Head::Scanned(scan) => scan,
            Head::Kept(bytes) => {
                let mut scan = HeadScan::default();
                scan.feed(&bytes);
                scan
            }
        }
    }
}

impl HeadScan {
    fn feed(&mut self, mut bytes: &[u8]) {
        while !(bytes.is_empty() || self.has_ended) {
            let piece;
            (piece, bytes) = bytes.split_at(memchr::memchr(b'\n', bytes).map_or(bytes.len(), |end| end + 1));
            let text = piece.trim_ascii_end();
            let expected = CONTENT_LENGTH.get(self.column..).unwrap_or_default();
            self.differs |=
                text.iter().zip(expected).any(|(byte, expected)| byte.to_ascii_lowercase() != *expected);
            self.column += text.len();
            if self.is_in_name && self.spellings.size_bytes() + self.partial_name.len() < SPELLINGS_BYTES_MAX
            {
                self.note_name(text);
            }
            if piece.ends_with(b"\n") {
                self.saw_content_length |= !self.differs && self.column >= CONTENT_LENGTH.len();
                self.has_ended = self.column == 0 && self.has_lines;
                self.has_lines |= self.column > 0;
                self.is_in_name = self.has_lines;
                self.partial_name.clear();
                (self.column, self.differs) = (0, false);
            }
        }
    }

    fn note_name(&mut self, text: &[u8]) {
        let Some(colon) = text.iter().position(|byte| *byte == b':') else {
            return self.partial_name.extend_from_slice(text);
        };
        if self.partial_name.is_empty() {
            self.spellings.push(&text[..colon]);
        } else {
            self.partial_name.extend_from_slice(&text[..colon]);
            self.spellings.push(&self.partial_name);
        }
        self.is_in_name = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_TICKS: u32 = 20;

    #[test]
    fn a_head_that_trickles_in_is_cut_off() {
        let activity = Activity::default();
        let verdicts = [b"G", b"E", b"T"].map(|byte| {
            activity.received(byte);
            activity.tick(IDLE_TICKS)
        });
        assert_eq!(verdicts, [Verdict::Alive, Verdict::Alive, Verdict::Stalled]);
    }

    #[test]
    fn a_slow_backend_is_waited_for_and_a_client_that_does_not_read_is_not() {
        let activity = Activity::default();
        activity.begin_request();
        assert!((0..100).all(|_| activity.tick(IDLE_TICKS) == Verdict::Alive));
        activity.set_blocked(false, true);
        assert_eq!(first_verdict(&activity), (UNREAD_TICKS, Verdict::Stalled));
        activity.end_request(true);
        assert_eq!(first_verdict(&activity), (IDLE_TICKS, Verdict::Idle));
        assert_eq!(activity.tick(IDLE_TICKS), Verdict::Stalled);
    }

    #[test]
    fn content_length_is_found_in_the_head_however_it_is_split() {
        for (text, expected) in [
            ("\r\nPOST / HTTP/1.1\r\nContent-LENGTH: 3\r\n\r\n", true),
            ("POST / HTTP/1.1\r\nX-Content-Length: 3\r\n\r\ncontent-length: 3\r\n", false),
        ] {
            for size in 1..=text.len() {
                let activity = Activity::default();
                text.as_bytes().chunks(size).for_each(|chunk| activity.received(chunk));
                assert_eq!(activity.begin_request().unwrap().has_content_length(), expected, "{size}");
            }
        }
    }

    fn first_verdict(activity: &Activity) -> (u32, Verdict) {
        (1..)
            .map(|count| (count, activity.tick(IDLE_TICKS)))
            .find(|(_, verdict)| *verdict != Verdict::Alive)
            .unwrap()
    }
}
