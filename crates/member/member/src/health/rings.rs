//! Takes the member out of readiness while it alone cannot serve an eventual keyspace.
//!
//! The clients of a group whose replica has failed are forwarded. Those of an eventual keyspace are not, so they must go elsewhere.

use std::future::ready;
use std::time::{Duration, Instant};

use rpc::{Codec, Method};
use sim_hooks::{planted, reached};

use crate::Context;

const INTERVAL: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// A replica that has failed once starts again within this time.
const UNSERVED_TIME: Duration = Duration::from_secs(5);

/// Whether the callee serves all its eventual keyspaces.
const SERVES_RINGS: Method<(), bool> = Method::new("health.rings", Codec::EMPTY, Codec::JSON);

pub fn start(context: &Context) {
    let keyspaces = context.keyspaces.clone();
    context.host.serve_peers(&SERVES_RINGS, move |()| ready(Ok(keyspaces.unserved_ring().is_none())));
    context.host.spawn(serving::supervise("readiness of eventual keyspaces", context.clone(), run));
}

async fn run(Context { host, keyspaces, health, .. }: Context) {
    let mut unserved_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let unserved = keyspaces.unserved_ring();
        planted!(FailedRingStaysReady => let unserved = None::<String>);
        unserved_since = unserved.as_ref().map(|_| unserved_since.unwrap_or_else(Instant::now));
        let mut cause = None;
        if let Some(name) = unserved
            && unserved_since.is_some_and(|since| since.elapsed() >= UNSERVED_TIME)
        {
            let answers = host.ask_peers(&SERVES_RINGS, &(), ASK_TIMEOUT).await;
            // A member that says yes stays ready itself, so they never all leave.
            if answers.iter().any(|it| matches!(it.answer, Ok(true))) {
                reached!("a member is not ready for its replica of an eventual keyspace");
                cause = Some(format!("the replica of {name} has failed, or is an old copy"));
            }
        }
        health.state().unserved_ring = cause;
    }
}
