//! The task that passes the node's applied events to the hub, and wakes the streams.

use std::sync::Arc;
use std::time::Duration;

use etcd_store::Next;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::context::ServerContext;
use crate::watch_hub::wakeups::{PAUSE, Wakeups};

/// How long nothing may have come before it is checked whether the state moved on without events, as it does
/// when a checkpoint is installed.
const QUIET: Duration = Duration::from_millis(500);

/// How often the hub is told how far the node is while nobody watches. Nobody makes events then: they would cost a good part of every
/// write.
const UNWATCHED: Duration = Duration::from_millis(20);

/// While nothing is written either, that pause doubles up to this. The first watcher then reads from history what the hub has missed.
const UNWATCHED_MAX: Duration = Duration::from_secs(10);

/// Groups of events that are offered before any is sent.
const BATCHES_AT_ONCE: usize = 64;

sim_hooks::knob! {
    /// Events that are put into queues before other requests get a turn; those of one revision go in together, however many they are.
    const OFFERS_AT_ONCE: usize = 256, simulated: 1..=8;
}

/// The node has stopped.
struct Stopped;

/// Runs until the server or the node stops.
pub(crate) async fn dispatch(context: Arc<ServerContext>) {
    tokio::select! {
        () = run(&context) => {}
        () = context.stopped() => {}
    }
}

async fn run(context: &ServerContext) {
    loop {
        let (mut pause, mut revision) = (UNWATCHED, context.handle.revision());
        while timeout(pause, context.hub.watched()).await.is_err() {
            let is_idle = std::mem::replace(&mut revision, context.handle.revision()) == revision;
            pause = if is_idle { UNWATCHED_MAX.min(2 * pause) } else { UNWATCHED };
            skip(context);
        }
        // First subscribe, then look: what comes after that revision comes through the subscription.
        let events = context.handle.subscribe();
        skip(context);
        if deliver(context, events).await.is_err() {
            return;
        }
    }
}

/// Returns when nobody watches any more, and all streams have had their turns.
async fn deliver(context: &ServerContext, mut events: etcd_store::Subscription) -> Result<(), Stopped> {
    let mut wakeups = Wakeups::default();
    while context.hub.is_watched() || !wakeups.is_empty() {
        let mut first = None;
        if wakeups.is_empty() {
            match timeout(QUIET, events.next()).await {
                Ok(next) => first = Some(next.ok_or(Stopped)?),
                Err(_quiet) => {
                    context.hub.review(context.auth_status());
                    skip(context);
                }
            }
        } else if wakeups.are_paced() {
            sleep(PAUSE).await;
        }
        // What came while streams had their turns goes out in one.
        let mut offers = 0;
        for next in first.into_iter().chain(std::iter::from_fn(|| events.try_next()).take(BATCHES_AT_ONCE)) {
            offer(context, next, &mut offers, &mut wakeups).await;
        }
        wakeups.call_next();
        while wakeups.wake_some() {
            yield_now().await;
        }
    }
    Ok(())
}

/// Puts events into queues. `offers` counts them since other requests last had a turn.
async fn offer(context: &ServerContext, next: Next, offers: &mut usize, wakeups: &mut Wakeups) {
    // What the events were written under is told before they come.
    context.hub.review(context.auth_status());
    let Next::Events(applied) = next else {
        sim_hooks::reached!("the watch hub misses events, and its watchers read them from history");
        return skip(context);
    };
    let mut revisions = &applied.revisions[..];
    while !revisions.is_empty() {
        if *offers >= OFFERS_AT_ONCE.get() {
            *offers = 0;
            yield_now().await;
        }
        *offers += context.hub.publish(&mut revisions, OFFERS_AT_ONCE.get() - *offers, wakeups);
    }
}

fn skip(context: &ServerContext) {
    // The events up to this revision have been sent to us, or will never be.
    context.hub.skip(context.handle.revision());
}
