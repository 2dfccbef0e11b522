//! Ends what the shards remember of a client, in the one order that loses no job.
//!
//! ```text
//!   stop reading ──▶ withdraw the wait through the log ──▶ deliver what was decided, or put it back ──▶ close ──▶ the shards forget the rest
//! ```
//!
//! Every close by the server takes this way: a stop, `CLIENT KILL`, changed rights, a reshard, a change of the replica. If the socket is
//! closed first all the same, because the client has left or the member is cut off, the member accepts no offer for that client.

use std::collections::BTreeSet;
use std::time::Duration;

use redis_machine::{Output, Request};
use redis_store::{Link, Mode};
use serving::lifecycle::DRAIN_TIMEOUT;
use sim_hooks::{planted, reached};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::client::Mail;
use crate::delivery::finish_wait;
use crate::dispatch::shards_with_state;
use crate::meter::Ending;
use crate::recording::record_wait;
use crate::replacement::REPLACED;
use crate::session::{Blocked, Session};
use crate::{pop_in_doubt, unsent_pop};

/// Between two attempts to propose.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The connections that are ending, and for which a shard may still have a wait.
#[derive(Clone, Debug, Default)]
pub(crate) struct Departures(watch::Sender<BTreeSet<u64>>);

/// Lists a connection among a shard's [`Departures`], until it is dropped.
pub(crate) struct Departure {
    departures: Departures,
    client: u64,
}

impl Departures {
    fn begin(&self, client: u64) -> Departure {
        self.0.send_modify(|clients| _ = clients.insert(client));
        Departure { departures: self.clone(), client }
    }

    /// Waits for those that have begun by now. A keep-alive before that could make the shard pop an element for a closed socket.
    pub(crate) async fn wait_for_current(&self) {
        let current = self.0.borrow().clone();
        self.0.subscribe().wait_for(|clients| clients.is_disjoint(&current)).await.ok(); // `self` has the sender
    }

    /// Returns when a connection is ending while `is_delayed`. A keep-alive that still waits to be proposed must then be given up.
    pub(crate) async fn begins_while(&self, is_delayed: impl Fn() -> bool) {
        self.0.subscribe().wait_for(|clients| !clients.is_empty() && is_delayed()).await.ok(); // `self` has the sender
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        self.departures.0.send_modify(|clients| _ = clients.remove(&self.client));
    }
}

/// Holds back the offers of the shards in which the client may wait.
pub(crate) fn begin(session: &Session) -> Vec<Departure> {
    let waits_in = session.blocked.as_ref().and_then(Blocked::shard);
    let links = session.shards.links.iter().enumerate();
    let affected = links.filter(|(shard, _)| session.is_in_doubt || waits_in == Some(*shard));
    affected.map(|(_, link)| link.departures.begin(session.client.id)).collect()
}

/// Takes the blocked command out of its shard, and writes its reply if it was served before that.
///
/// Returns whether it was withdrawn without an effect. If that cannot be established, it stays in `session.blocked`.
pub(crate) async fn withdraw_wait(session: &mut Session) -> bool {
    let Some(blocked) = &session.blocked else { return false };
    let is_out_of_shard = match blocked.shard() {
        Some(shard) => timeout(DRAIN_TIMEOUT, unblock(session, session.shards.link(shard))).await == Ok(true),
        None => true,
    };
    // A revocation that has waited for this may be acknowledged.
    session.client.take_mail(|mail| matches!(mail, Mail::CheckRights(_)));
    if let Some(Mail::Served(reply)) = session.client.take_mail(|mail| matches!(mail, Mail::Served(_))).pop()
    {
        reached!("a blocked client is served while its connection ends");
        finish_wait(session, &reply);
        return false;
    }
    reached!("a connection ends before its wait can be withdrawn", if !is_out_of_shard);
    if is_out_of_shard {
        session.blocked = None;
        session.client.profile().is_blocked = false;
    }
    is_out_of_shard
}

/// Tries through a change of leader. It gives up at a member that is cut off, whose clients should go elsewhere at once.
async fn unblock(session: &Session, link: &Link) -> bool {
    let mut request = Request::Unblock(session.id());
    let is_cut_off = || link.local().is_some_and(|shard| shard.node().outage().is_some());
    while !is_cut_off() && !session.hub.keyspaces.is_read_only() {
        if link.run(&mut request, Mode::Log).await.is_ok() {
            return true;
        }
        sleep(RETRY_INTERVAL).await;
    }
    false
}

/// Answers a command that waits in a keyspace into which nobody writes any more. Without a log to say so, it ends the connection.
pub(crate) async fn end_wait_in_replaced(session: &mut Session) {
    let is_muted = session.blocked.as_ref().is_some_and(|blocked| blocked.is_muted);
    if withdraw_wait(session).await && !is_muted {
        let mut out = Output::new(session.out.is_resp3);
        out.error(&REPLACED);
        record_wait(session, Ending::Failed(REPLACED.0.as_bytes()), out.bytes.len());
        session.out.bytes.append(&mut out.bytes);
    }
    // A muted command has got no error.
    record_wait(session, Ending::Unanswered(None), 0);
    session.is_closing |= session.blocked.is_some();
}

/// Answers a command that waits at a port that is about to close, as if its time were up.
///
/// A command without a timeout gets a closed connection instead, as in a shutdown of Redis. Programs such as `_, job = r.blpop(key)` fail on
/// a null, while ioredis and redis-py send the command again after a close. RQ, Sidekiq, BullMQ and Celery set a timeout.
pub(crate) async fn end_wait_for_stop(session: &mut Session) {
    let Some(Blocked { deadline, is_muted, .. }) = session.blocked else { return };
    planted!(StopDropsServedJobs => let deadline = deadline.filter(|_| false));
    if deadline.is_some() && withdraw_wait(session).await {
        reached!("a stop answers a wait with null");
        let mut out = Output::new(session.out.is_resp3);
        out.null_array();
        record_wait(session, Ending::Succeeded, out.bytes.len());
        if !is_muted {
            session.out.bytes.append(&mut out.bytes);
        }
        session.published = None;
    }
    session.is_closing |= session.blocked.is_some();
}

/// Makes the shards forget the client. It tries for as long as they may remember it, unless the port closes.
pub(crate) async fn forget(session: &mut Session) {
    let hub = session.hub.clone();
    for shard in shards_with_state(session) {
        let link = session.shards.link(shard);
        let mut request = Request::Disconnect(session.id());
        while hub.shards().shares(shard, &session.shards)
            && link.run(&mut request, Mode::Log).await.is_err()
            && !hub.is_closed()
            && !is_forgotten_by_source(session, link).await
        {
            sleep(RETRY_INTERVAL).await;
        }
    }
    // A wait that could not be withdrawn before the socket closed may have been served since.
    let served = match session.client.take_mail(|mail| matches!(mail, Mail::Served(_))).pop() {
        Some(Mail::Served(reply)) if session.blocked.is_some() => {
            finish_wait(session, &reply);
            None
        }
        Some(Mail::Served(reply)) => Some(reply),
        _ => None,
    };
    pop_in_doubt::put_back(session, served.as_deref()).await;
    unsent_pop::put_back(session).await;
    // Last, so that `maxclients` limits the elements that wait to go back.
    hub.disconnect(&session.client);
}

/// A mirror cannot propose. Its source forgets this member's clients, since it never hears from them.
async fn is_forgotten_by_source(session: &Session, link: &Link) -> bool {
    session.hub.keyspaces.is_read_only() && link.summary(session.id()).await.is_ok_and(|it| !it.has_clients)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_keep_alive_waits_only_for_the_departures_before_it() {
        let departures = Departures::default();
        let earlier = departures.begin(1);
        let mut keep_alive = pin!(departures.wait_for_current());
        assert!(keep_alive.as_mut().now_or_never().is_none());

        let _later = departures.begin(2);
        assert!(keep_alive.as_mut().now_or_never().is_none());
        drop(earlier);
        assert!(keep_alive.now_or_never().is_some());
    }

    #[test]
    fn a_later_departure_ends_only_a_delayed_keep_alive() {
        let departures = Departures::default();
        let mut delayed = pin!(departures.begins_while(|| true));
        assert!(delayed.as_mut().now_or_never().is_none());

        let _later = departures.begin(1);
        assert!(delayed.now_or_never().is_some());
        assert!(departures.begins_while(|| false).now_or_never().is_none());
    }
}
