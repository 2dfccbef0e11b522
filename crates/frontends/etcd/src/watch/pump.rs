//! Carries the node's applied events to the hub, and has them sent.

use std::sync::Arc;
use std::time::Duration;

use node::Next;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::turns::{PAUSE, Turns};
use crate::front::Front;

/// How long nothing may have come before it is checked whether the state moved on without events, as it does
/// when a checkpoint is installed.
const QUIET: Duration = Duration::from_millis(500);

/// How often the hub is told how far the node is while nobody watches. Nobody makes events then: they would cost a good part of every
/// write.
const UNWATCHED: Duration = Duration::from_millis(20);

/// Groups of events that are offered before any is sent.
const GROUPS_AT_ONCE: usize = 64;

/// Events that are put into queues before other requests get a turn; those of one revision go in together, however many they are.
const OFFERS_AT_ONCE: usize = 256;

/// The node has stopped.
struct Stopped;

/// Runs until the server or the node stops.
pub(crate) async fn pump(front: Arc<Front>) {
    tokio::select! {
        () = carry(&front) => {}
        () = front.stopped() => {}
    }
}

async fn carry(front: &Front) {
    loop {
        while timeout(UNWATCHED, front.hub.watched()).await.is_err() {
            skip(front);
        }
        // First subscribe, then look: what comes after that revision comes through the subscription.
        let events = front.handle.subscribe();
        skip(front);
        if deliver(front, events).await.is_err() {
            return;
        }
    }
}

/// Returns when nobody watches any more, and all streams have had their turns.
async fn deliver(front: &Front, mut events: node::Subscription) -> Result<(), Stopped> {
    let mut turns = Turns::default();
    while front.hub.is_watched() || !turns.is_empty() {
        let mut first = None;
        if turns.is_empty() {
            match timeout(QUIET, events.next()).await {
                Ok(next) => first = Some(next.ok_or(Stopped)?),
                Err(_quiet) => {
                    front.hub.review(front.auth_status());
                    skip(front);
                }
            }
        } else if turns.are_paced() {
            sleep(PAUSE).await;
        }
        // What came while streams had their turns goes out in one.
        let mut offers = 0;
        for next in first.into_iter().chain(std::iter::from_fn(|| events.try_next()).take(GROUPS_AT_ONCE)) {
            offer(front, next, &mut offers, &mut turns).await;
        }
        turns.call_next();
        while turns.wake_some() {
            yield_now().await;
        }
    }
    Ok(())
}

/// Puts events into queues. `offers` counts them since other requests last had a turn.
async fn offer(front: &Front, next: Next, offers: &mut usize, turns: &mut Turns) {
    // What the events were written under is told before they come.
    front.hub.review(front.auth_status());
    let Next::Events(applied) = next else { return skip(front) };
    let mut revisions = &applied.revisions[..];
    while !revisions.is_empty() {
        if *offers >= OFFERS_AT_ONCE {
            *offers = 0;
            yield_now().await;
        }
        *offers += front.hub.publish(&mut revisions, OFFERS_AT_ONCE - *offers, turns);
    }
}

fn skip(front: &Front) {
    // The events up to this revision have been sent to us, or will never be.
    front.hub.skip(front.handle.revision());
}
