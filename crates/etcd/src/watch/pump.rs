//! Carries the node's applied events to the hub, and has them sent.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use node::Next;

use crate::front::Front;

/// How long nothing may have come before it is checked whether the state moved on without events, as it does
/// when a checkpoint is installed.
const QUIET: Duration = Duration::from_millis(500);

/// How often the hub is told how far the node is while nobody watches. Nobody makes events then: they would cost a good part of every
/// write.
const UNWATCHED: Duration = Duration::from_millis(20);

/// Groups of events that are offered before any is sent.
const GROUPS_AT_ONCE: usize = 64;

/// Streams that send before other requests get a turn. A thousand at once would make every put wait for all of them.
const STREAMS_AT_ONCE: usize = 4;

/// The same for events that are put into queues; those of one revision go in together, however many they are.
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
        while tokio::time::timeout(UNWATCHED, front.hub.watched()).await.is_err() {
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

/// Returns when nobody watches any more.
async fn deliver(front: &Front, mut events: node::Subscription) -> Result<(), Stopped> {
    while front.hub.is_watched() {
        let mut round = Round::default();
        match tokio::time::timeout(QUIET, events.next()).await {
            Ok(Some(next)) => round.offer(front, next).await,
            Ok(None) => return Err(Stopped),
            Err(_quiet) => {
                front.hub.review(front.auth_status());
                skip(front);
            }
        }
        // What came while the streams had their turns goes out in one.
        for next in std::iter::from_fn(|| events.try_next()).take(GROUPS_AT_ONCE) {
            round.offer(front, next).await;
        }
        round.send().await;
    }
    Ok(())
}

/// Events go into queues, and then the streams are woken.
#[derive(Default)]
struct Round {
    waiting: Vec<Waker>,
    /// Since other requests last had a turn.
    offers: usize,
}

impl Round {
    async fn offer(&mut self, front: &Front, next: Next) {
        // What the events were written under is told before they come.
        front.hub.review(front.auth_status());
        let Next::Events(applied) = next else { return skip(front) };
        let mut revisions = &applied.revisions[..];
        while !revisions.is_empty() {
            if self.offers >= OFFERS_AT_ONCE {
                self.offers = 0;
                tokio::task::yield_now().await;
            }
            self.offers += front.hub.publish(&mut revisions, OFFERS_AT_ONCE - self.offers, &mut self.waiting);
        }
    }

    async fn send(self) {
        for (count, stream) in (1..).zip(self.waiting) {
            stream.wake();
            if count % STREAMS_AT_ONCE == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
}

fn skip(front: &Front) {
    // The events up to this revision have been sent to us, or will never be.
    front.hub.skip(front.handle.revision());
}
