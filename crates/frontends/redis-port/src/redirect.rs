//! Sends the clients of a stopping member to the others, in the one order in which a stock client sees no error.
//!
//! ```text
//!   every Sentinel names the successor ──▶ waits end with null ──▶ each connection closes with a reply ──▶ idle ones close ──▶ the port closes
//! ```
//!
//! A pool such as redis-py's looks for the end of the stream before each command, and then asks Sentinel and connects again. It fails
//! only if the close crosses a command. Clients such as ioredis repeat such a command, which is safe because it has not run.

use std::time::Duration;

use redis_machine::Spec;
use serving::lifecycle::{LAST_REQUEST_WAIT, REDIRECT_WAIT, Redirect};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::hub::Hub;
use crate::sentinel::handover;
use crate::session::{ReplyMode, Session};

/// A client that has just been told of the old master may take this long to connect to it.
const LATE_CLIENT_WAIT: Duration = Duration::from_millis(500);

/// Between two looks at the clients that are left. The first covers the emptying of the accept queue.
const INTERVAL: Duration = Duration::from_millis(20);

/// Redirects the clients when the member stops, while all of its ports are open. Never returns.
pub(crate) async fn run(hub: &Hub, mut redirect: Redirect) {
    // The announcement comes before the hand-over, which waits for this look.
    hub.host.departure().announced().await;
    let was_master = handover::named_leader(hub) == Some(hub.member());
    redirect.due().await;
    // Without another port, clients would only come back here.
    if hub.endpoints().iter().any(|endpoint| endpoint.member != hub.member()) {
        handover::await_successor(hub).await;
        let started = Instant::now();
        // Paused writes are answered only when the pause ends.
        let resumed = handover::pause_end(hub).map_or(started, |end| end.max(started));
        hub.begin_leaving();
        if was_master {
            sleep(LATE_CLIENT_WAIT).await;
        }
        await_departures(hub, resumed + REDIRECT_WAIT).await;
        // A follower needs the last writes, and stays until the port closes.
        hub.clients().iter().filter(|it| !it.profile().is_follower).for_each(|client| client.close());
    }
    drop(redirect);
    std::future::pending().await
}

/// Serves the last requests of a port whose listener is closing.
pub(crate) async fn finish(hub: &Hub) {
    hub.begin_leaving();
    await_departures(hub, Instant::now() + LAST_REQUEST_WAIT).await;
}

async fn await_departures(hub: &Hub, deadline: Instant) {
    loop {
        sleep(INTERVAL).await;
        if Instant::now() >= deadline || !hub.clients().iter().any(|client| may_send_request(client)) {
            return;
        }
    }
}

/// A client that only listens gets no reply to close with, so waiting for it is of no use.
fn may_send_request(client: &Client) -> bool {
    let profile = client.profile();
    !(profile.is_follower || profile.is_monitor || profile.is_subscriber())
}

/// Whether the client has reached a point at which it could as well go on with a new connection.
pub(crate) fn is_between_requests(session: &Session) -> bool {
    session.transaction.is_none()
        && session.watches.is_none()
        && session.reply_mode == ReplyMode::On
        && !session.is_subscriber()
        && session.last_command.spec.is_some_and(may_be_last)
}

/// Libraries send commands such as `HELLO`, `INFO` and `ROLE` before the one that they have connected for, and do not look in between.
pub(crate) fn may_be_last(spec: &Spec) -> bool {
    !matches!(spec.group, "connection" | "server" | "sentinel" | "cluster")
}
