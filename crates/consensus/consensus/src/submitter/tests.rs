//! Tests of a [`Submitter`], which numbers and retries client requests, when its attempts are answered late, lost or refused.
//!
//! Command 0 opens a client session, and clients' commands are numbered from 1. A session that replaces an expired one has the next id.
//!
//! The tests play both the client and the replica. `submit` takes the current time, a request and its deadline, and returns a *ticket*, the
//! request's id, counted from 1. `poll` returns what the submitter sends to the consensus protocol. Each such *attempt* has its own
//! *token*, and is *open* while it may still execute. `executed(session, number)` reports that the state machine has executed a command,
//! and returns the ticket that this completes. `Time` is in nanoseconds. The `planted` setting switches on a known bug.

use super::*;
use crate::Role;
use types::{Buggify, Epoch, NodeId, Slot};

const SESSION: SessionId = SessionId(100);
/// A deadline that no test reaches.
const FAR: Time = Time(60_000_000_000);

fn submitter() -> Submitter {
    Submitter::new(SESSION, SubmitterConfig::default())
}

fn write(body: &'static [u8]) -> SubmitRequest {
    SubmitRequest::Write(Bytes::from_static(body))
}

/// Returns the token of the only proposal, and each command's number and `acked_below` (the lowest number still outstanding).
fn proposal(requests: &[Request]) -> (Token, Vec<(u64, u64)>) {
    match requests {
        [Request::Propose { token, commands }] => {
            (*token, commands.iter().map(|c| (c.number, c.acked_below)).collect())
        }
        other => panic!("one proposal expected, got {other:?}"),
    }
}

/// A change of leader, which makes the submitter send its outstanding commands again.
fn new_leader() -> Event {
    Event::Leadership { role: Role::Follower, epoch: Epoch::of(2), leader: Some(NodeId(1)) }
}

#[test]
fn the_first_attempt_opens_the_session_and_retries_keep_their_numbers() {
    let mut submitter = submitter();
    submitter.submit(Time(0), write(b"a"), FAR);
    submitter.submit(Time(0), write(b"b"), FAR);
    // Each pair is a command's number, and the lowest number that is still outstanding.
    assert_eq!(proposal(&submitter.poll(Time(0))).1, [(0, 1), (1, 1), (2, 1)]);
    assert!(submitter.poll(Time(1)).is_empty());

    assert_eq!(submitter.executed(SESSION, 0), None);
    assert_eq!(submitter.executed(SESSION, 1), Some(1));
    submitter.event(&new_leader(), &mut Vec::new());
    assert_eq!(proposal(&submitter.poll(Time(2))).1, [(2, 2)]);
    assert_eq!(submitter.executed(SESSION, 2), Some(2));
    assert_eq!(submitter.executed(SESSION, 2), None, "the command is no longer outstanding");
}

#[test]
fn a_command_is_refused_only_if_no_attempt_can_execute() {
    let mut submitter = submitter();
    let mut outcomes = Vec::new();
    let deadline = Time(1_000_000_000);
    let refused = submitter.submit(Time(0), write(b"a"), deadline);
    let (token, _) = proposal(&submitter.poll(Time(0)));
    submitter.event(&Event::Refused { token, refusal: Refusal::NoLeader }, &mut outcomes);
    // The only attempt of "a" was refused. That of "b" gets no answer, so at the deadline it may or may not have executed.
    let unknown = submitter.submit(Time(0), write(b"b"), deadline);
    submitter.poll(Time(0));
    assert!(outcomes.is_empty());

    submitter.timer(deadline, &mut outcomes);
    assert_eq!(
        outcomes,
        [
            Outcome::Refused { ticket: refused, refusal: Refusal::NoLeader },
            Outcome::Unknown { ticket: unknown }
        ]
    );
    assert_eq!(submitter.deadline(), None, "nothing is outstanding");
}

#[test]
fn busy_is_passed_on_at_once_unless_an_earlier_attempt_is_open() {
    let mut submitter = submitter();
    let mut outcomes = Vec::new();
    let ticket = submitter.submit(Time(0), write(b"a"), FAR);
    let (token, _) = proposal(&submitter.poll(Time(0)));
    let busy = |token| Event::Refused { token, refusal: Refusal::Busy };
    submitter.event(&busy(token), &mut outcomes);
    assert_eq!(outcomes, [Outcome::Refused { ticket, refusal: Refusal::Busy }]);

    outcomes.clear();
    submitter.submit(Time(0), write(b"b"), FAR);
    submitter.poll(Time(0));
    submitter.event(&new_leader(), &mut outcomes);
    let (token, _) = proposal(&submitter.poll(Time(1)));
    submitter.event(&busy(token), &mut outcomes);
    assert!(outcomes.is_empty(), "the first attempt may still execute");
}

#[test]
fn a_missing_session_is_replaced_and_never_reused() {
    let mut submitter = submitter();
    submitter.submit(Time(0), write(b"a"), FAR);
    submitter.submit(Time(0), write(b"b"), FAR);
    submitter.poll(Time(0));
    submitter.executed(SESSION, 0);
    submitter.executed(SESSION, 1);
    // The state machine reports that the session has expired.
    submitter.session_missing(SESSION);
    submitter.session_missing(SESSION); // a second refusal of the same old session changes nothing
    let requests = submitter.poll(Time(1));
    // The new session, 101, opens with command 0. "b" becomes its command 1, and keeps its ticket, 2.
    assert_eq!(proposal(&requests).1, [(0, 1), (1, 1)]);
    assert_eq!(submitter.executed(SESSION, 2), None);
    assert_eq!(submitter.executed(SessionId(101), 1), Some(2));
}

#[test]
fn a_session_that_was_never_seen_open_is_not_given_up() {
    // With a batch limit of one byte, each command travels in a proposal of its own.
    let mut submitter =
        Submitter::new(SESSION, SubmitterConfig { batch_bytes_max: 1, ..SubmitterConfig::default() });
    submitter.submit(Time(0), write(b"a"), FAR);
    submitter.submit(Time(0), write(b"b"), FAR);
    let requests = submitter.poll(Time(0));
    assert_eq!(requests.len(), 2);
    for request in &requests {
        let (_, commands) = proposal(std::slice::from_ref(request));
        assert_eq!(commands[0].0, 0, "whichever arrives first opens the session");
    }
    submitter.session_missing(SESSION);
    assert_eq!(submitter.executed(SESSION, 1), Some(1), "the first attempt still counts");
}

#[test]
fn reads_share_a_round_and_every_retry_has_a_new_token() {
    let mut submitter = submitter();
    let mut outcomes = Vec::new();
    let read = || SubmitRequest::Read(ReadLevel::ReadIndex);
    let first = submitter.submit(Time(0), read(), FAR);
    let second = submitter.submit(Time(0), read(), FAR);
    let requests = submitter.poll(Time(0));
    let [Request::Read { token: old, .. }] = requests[..] else { panic!("one round expected") };

    submitter.timer(Time(0) + SubmitterConfig::default().retry_after, &mut outcomes);
    let requests = submitter.poll(Time(600_000_000));
    let [Request::Read { token: new, .. }] = requests[..] else { panic!("one round expected") };
    assert_ne!(old, new);
    submitter.event(&Event::ReadReady { token: new, at: Slot(9) }, &mut outcomes);
    submitter.event(&Event::ReadReady { token: old, at: Slot(5) }, &mut outcomes);
    assert_eq!(
        outcomes,
        [Outcome::ReadAt { ticket: first, at: Slot(9) }, Outcome::ReadAt { ticket: second, at: Slot(9) }]
    );
}

#[cfg(development)]
#[test]
fn a_token_that_is_used_again_lets_a_late_answer_serve_a_later_read() {
    // Whether a duplicate of the first read's answer also completes a later read.
    let served = |planted| {
        let mut submitter =
            Submitter::new(SESSION, SubmitterConfig { planted, ..SubmitterConfig::default() });
        let mut outcomes = Vec::new();
        let read = || SubmitRequest::Read(ReadLevel::ReadIndex);
        submitter.submit(Time(0), read(), FAR);
        let requests = submitter.poll(Time(0));
        let [Request::Read { token: early, .. }] = requests[..] else { panic!("one round expected") };
        submitter.event(&Event::ReadReady { token: early, at: Slot(5) }, &mut outcomes);
        // The network duplicates that answer, and the copy arrives after the next read has started.
        let later = submitter.submit(Time(9), read(), FAR);
        submitter.poll(Time(9));
        submitter.event(&Event::ReadReady { token: early, at: Slot(5) }, &mut outcomes);
        outcomes.contains(&Outcome::ReadAt { ticket: later, at: Slot(5) })
    };
    assert!(!served(None));
    assert!(served(Some(crate::Planted::ReusesReadTokens)));
}

#[cfg(development)]
#[test]
#[should_panic(expected = "invariant RefusedNeverExecutes is broken")]
fn refusing_a_command_with_an_open_attempt_stops_the_replica() {
    let config = SubmitterConfig { planted: Some(Planted::RefusesTooEarly), ..SubmitterConfig::default() };
    let mut submitter = Submitter::new(SESSION, config);
    submitter.submit(Time(0), write(b"a"), FAR);
    submitter.poll(Time(0));
    submitter.event(&new_leader(), &mut Vec::new());
    let (token, _) = proposal(&submitter.poll(Time(1)));
    submitter.event(&Event::Refused { token, refusal: Refusal::Busy }, &mut Vec::new());
}

#[test]
fn a_refusal_from_the_previous_session_is_ignored() {
    let mut submitter = submitter();
    let mut outcomes = Vec::new();
    let ticket = submitter.submit(Time(0), write(b"a"), FAR);
    let (token, _) = proposal(&submitter.poll(Time(0)));
    submitter.executed(SESSION, 0);
    submitter.session_missing(SESSION);
    submitter.event(&Event::Refused { token, refusal: Refusal::Busy }, &mut outcomes);
    assert_eq!(outcomes, []);
    submitter.poll(Time(1));
    assert_eq!(submitter.executed(SessionId(101), 1), Some(ticket));
}

/// Retrying at every timeout check would fill the log of a slow group with copies of one command (simulator seed 300407099). *Buggify* is
/// the simulator's fault injection: depending on the seed, it makes the code take rare paths, such as an early retry.
#[test]
fn a_command_is_retried_no_sooner_than_an_eighth_of_the_retry_delay() {
    let retry_after = Duration::from_secs(4);
    let mut most = 0;
    for seed in 0..100 {
        let config = SubmitterConfig { retry_after, buggify: Buggify::draw(seed, 1), ..Default::default() };
        let mut submitter = Submitter::new(SESSION, config);
        submitter.submit(Time(0), write(b"a"), FAR);
        let mut attempts = 0;
        for ms in 0..8_000 {
            let now = Time(0) + Duration::from_millis(ms);
            submitter.timer(now, &mut Vec::new());
            let carries_it = |request: &Request| match request {
                Request::Propose { commands, .. } => commands.iter().any(|command| command.number == 1),
                _ => false,
            };
            attempts += u32::from(submitter.poll(now).iter().any(carries_it)); // duplicates in one poll count once
        }
        most = most.max(attempts);
        // The run lasts twice `retry_after`. Buggify may shorten the retry delay to an eighth, which allows 16 attempts.
        assert!((1..=16).contains(&attempts), "seed {seed}: {attempts} attempts in 8 s");
    }
    // More than two attempts occur exactly if buggify is compiled in.
    let has_sites = !Buggify::draw(0, 1).coverage().is_empty();
    assert_eq!(most > 2, has_sites, "the most attempts in 8 s: {most}");
}

/// A command that is too large to repeat on a timer.
const LARGE: &[u8] = &[0; 8192];

#[test]
fn a_large_command_is_sent_again_only_after_a_later_one_has_executed() {
    let numbers_at = |submitter: &mut Submitter, seconds| {
        let now = Time(0) + Duration::from_secs(seconds);
        submitter.timer(now, &mut Vec::new());
        Vec::from_iter(proposal(&submitter.poll(now)).1.into_iter().map(|(number, _)| number))
    };
    let mut submitter = submitter();
    let ticket = submitter.submit(Time(0), write(LARGE), FAR);
    assert_eq!(numbers_at(&mut submitter, 0), [0, 1]);
    assert_eq!(numbers_at(&mut submitter, 1), [0, 2], "a probe, which can open the session");
    assert_eq!(numbers_at(&mut submitter, 2), [0, 3]);

    submitter.executed(SESSION, 0);
    assert_eq!(submitter.executed(SESSION, 2), None, "no client waits for a probe");
    assert_eq!(numbers_at(&mut submitter, 3), [1]);
    submitter.executed(SESSION, 3);
    assert_eq!(numbers_at(&mut submitter, 4), [4], "probe 3 was ahead of the second attempt");
    assert_eq!(submitter.executed(SESSION, 1), Some(ticket));
}

#[test]
fn a_large_command_goes_to_each_leader_once() {
    let mut submitter = submitter();
    submitter.submit(Time(0), write(LARGE), FAR);
    submitter.poll(Time(0));
    for proposals in [1, 0] {
        submitter.event(&new_leader(), &mut Vec::new());
        assert_eq!(submitter.poll(Time(1)).len(), proposals);
    }
}

#[test]
fn postponed_requests_expire_at_their_new_deadline() {
    let at = |seconds| Time(0) + Duration::from_secs(seconds);
    let mut submitter = submitter();
    submitter.submit(at(0), write(b"a"), at(15));
    submitter.submit(at(0), SubmitRequest::Read(ReadLevel::ReadIndex), at(15));
    submitter.poll(at(0));
    submitter.postpone(Duration::from_secs(20));

    let mut outcomes = Vec::new();
    submitter.timer(at(34), &mut outcomes);
    assert!(outcomes.is_empty());
    submitter.timer(at(35), &mut outcomes);
    assert_eq!(outcomes.len(), 2);
}
