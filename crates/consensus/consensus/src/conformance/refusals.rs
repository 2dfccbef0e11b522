//! Claims: what a protocol does not declare it refuses, wherever it is asked, and goes on.

use std::time::Duration;

use super::membership::add_learner;
use super::reads::vouch_for_clocks;
use super::{Harness, TIMEOUT};
use crate::{Capabilities, Consensus, Extra, ReadLevel, Refusal, Request, Token};

/// Whoever asks learns at once, or from the leader, that asking again is of no use.
pub fn what_is_not_declared_is_refused<P: Consensus>(harness: &Harness<P>) {
    all_but_these_are_refused(harness, &P::CAPABILITIES);
}

/// Claims that a protocol refuses all that is not among `capabilities`.
///
/// # Panics
/// If it does not.
pub fn all_but_these_are_refused<P: Consensus>(harness: &Harness<P>, capabilities: &Capabilities) {
    let mut cluster = harness.running_with(1, vouch_for_clocks);
    for request in undeclared(harness, capabilities) {
        for id in 1..=harness.replicas(1) {
            let token = cluster.next_token();
            cluster.request(id, request(token));
            cluster.until_within(TIMEOUT, |cluster| cluster.answer(id, token).is_some());
            let refusal = cluster.refusal(id, token);
            assert_eq!(refusal, Some(Refusal::Unsupported), "{:?} at node {id}", request(token));
        }
    }
    cluster.run_for(Duration::from_secs(1));
    cluster.commit("after");
}

type Ask = Box<dyn Fn(Token) -> Request>;

/// Requests that ask for what is not among `capabilities`.
fn undeclared<P: Consensus>(harness: &Harness<P>, capabilities: &Capabilities) -> Vec<Ask> {
    let levels = [ReadLevel::Local, ReadLevel::Lease, ReadLevel::ReadIndex];
    let missing = levels.into_iter().filter(|level| !capabilities.reads.contains(level));
    let mut asks: Vec<Ask> =
        missing.map(|level| -> Ask { Box::new(move |token| Request::Read { token, level }) }).collect();
    if !capabilities.extras.contains(&Extra::Transfer) {
        asks.push(Box::new(|token| Request::TransferLeadership { token, to: None }));
    }
    if capabilities.reconfigure.is_empty() {
        let changes = vec![add_learner(harness.replicas(1) + 1)];
        asks.push(Box::new(move |token| Request::Reconfigure { token, changes: changes.clone() }));
    }
    asks
}
