//! What `INFO`, `ROLE` and `WAIT` say about followers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use redis_machine::args::integer;
use redis_machine::replication::Span;
use redis_machine::{Error, Output, Result};
use redis_store::Feed;
use tokio::time::{Instant, timeout, timeout_at};
use types::sync::lock;

use super::{Follower, Part};
use crate::hub::Hub;
use crate::session::Session;
use crate::shards::Shards;

/// How long a report waits for this member's replicas to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// The longest `WAIT`. It cannot notice that its client has left.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The stream that a new follower would get at this member, and the followers that it has.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// `None` without a stream, and for several shards.
    pub(crate) id: Option<String>,
    pub(crate) has_backlog: bool,
    /// The offsets before and after the backlog.
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Whether `end` may lack writes that another member has acknowledged.
    pub(crate) is_stale: bool,
    pub(crate) followers: Vec<FollowerReport>,
}

#[derive(Debug)]
pub(crate) struct FollowerReport {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_online: bool,
    pub(crate) acknowledged: u64,
    /// How much of its own shards' streams it has not acknowledged; `None` if this member cannot tell.
    pub(crate) behind_bytes: Option<u64>,
    pub(crate) silence: Duration,
}

/// What to wait for: so many followers have every write that these shards have acknowledged so far.
pub(super) struct Confirmations<'a> {
    pub(super) scope: Vec<usize>,
    /// Which followers count.
    pub(super) counts: &'a (dyn Fn(&Follower) -> bool + Sync),
    pub(super) count: usize,
    /// Whether to ask them, which takes a log entry.
    pub(super) is_urgent: bool,
}

/// A shard that is followed, and what this member holds of its stream.
struct Followed {
    shard: usize,
    feed: Feed,
    span: Span,
    is_current: bool,
}

impl Report {
    pub(crate) async fn of(hub: &Hub, shards: &Shards) -> Report {
        let led = hub.primary_shards(shards);
        let attached = hub.followers.attached.borrow().clone();
        let mut scope = BTreeSet::from_iter(led.iter().copied());
        scope.extend(attached.iter().flat_map(|follower| &follower.parts).map(|part| part.shard));
        let all = followed(hub, shards, &Vec::from_iter(scope), Instant::now() + CATCH_UP_MAX).await;
        let followed = Vec::from_iter(all.iter().filter(|it| led.contains(&it.shard)));
        let describe = |follower: &Follower| {
            let end_of = |part: &Part| {
                let own = all.iter().find(|it| it.shard == part.shard && it.span.stream == part.stream)?;
                own.is_current.then_some(own.span.offsets.end)
            };
            let end: Option<u64> = follower.parts.iter().map(end_of).sum();
            let progress = lock(&follower.progress);
            let acknowledged = progress.acknowledged.unwrap_or(0);
            FollowerReport {
                host: follower.identity.host.clone(),
                port: follower.identity.port,
                is_online: progress.is_online,
                acknowledged,
                behind_bytes: end
                    .filter(|_| progress.acknowledged.is_some())
                    .map(|end| end.saturating_sub(acknowledged)),
                silence: progress.heard.elapsed(),
            }
        };
        // Only a shard's replicas hold its stream, so another member cannot tell whether there is one.
        let lacks_replica = led.iter().any(|shard| shards.link(*shard).local().is_none());
        Report {
            id: followed
                .first()
                .filter(|_| led.len() == 1)
                .map(|it| hub.replication_id(shards, &led, it.span.stream).to_string()),
            has_backlog: !followed.is_empty(),
            start: followed.iter().map(|it| it.span.offsets.start).sum(),
            end: followed.iter().map(|it| it.span.offsets.end).sum(),
            is_stale: lacks_replica || all.iter().any(|it| !it.is_current),
            followers: attached.iter().map(|it| describe(it)).collect(),
        }
    }
}

/// Those of `scope` that are followed. For the others it waits for nothing.
async fn followed(hub: &Hub, shards: &Shards, scope: &[usize], deadline: Instant) -> Vec<Followed> {
    let look = |shard: usize| async move {
        let feed = Feed::of(&hub.keyspaces, shards.link(shard)).filter(|feed| feed.span().is_some())?;
        let is_current = matches!(timeout_at(deadline, feed.current_span()).await, Ok(Ok(_)));
        Some(Followed { shard, span: feed.span()?, feed, is_current })
    };
    join_all(Vec::from_iter(scope.iter().copied().map(look))).await.into_iter().flatten().collect()
}

/// `WAIT` counts the members that a majority needs, and the followers at this member that confirm every write so far.
pub(crate) async fn wait(session: &Session, args: &[&[u8]], out: &mut Output) -> Result {
    let (wanted, timeout_ms) = (integer(args[1])?, integer(args[2])?);
    // Every acknowledged write is on a majority of the voters: on the leader, and on this many others.
    let members = session.shards.link(0).leadership().voters as usize / 2;
    let missing = usize::try_from(wanted).unwrap_or(0).saturating_sub(members);
    let is_in_transaction = !session.pipeline.steps.is_empty();
    if missing == 0 || is_in_transaction || session.hub.followers.attached.borrow().is_empty() {
        out.count(members);
        return Ok(());
    }
    let limit = match u64::try_from(timeout_ms).map_err(|_| Error::new("timeout is negative"))? {
        0 => WAIT_MAX,
        ms => Duration::from_millis(ms).min(WAIT_MAX),
    };
    let wanted = Confirmations {
        scope: session.hub.primary_shards(&session.shards),
        counts: &|_| true,
        count: missing,
        is_urgent: true,
    };
    out.count(members + confirmations(&session.hub, &session.shards, wanted, Instant::now() + limit).await);
    Ok(())
}

/// Waits until enough followers have confirmed, or all that could.
pub(super) async fn confirmations(
    hub: &Hub,
    shards: &Shards,
    wanted: Confirmations<'_>,
    deadline: Instant,
) -> usize {
    let targets = followed(hub, shards, &wanted.scope, deadline).await;
    if targets.is_empty() || targets.len() < wanted.scope.len() || targets.iter().any(|it| !it.is_current) {
        return 0;
    }
    let (mut changes, mut must_ask) = (hub.followers.attached.subscribe(), wanted.is_urgent);
    loop {
        let verdicts = Vec::from_iter(
            changes
                .borrow_and_update()
                .iter()
                .filter(|it| (wanted.counts)(it))
                .filter_map(|it| has_confirmed(it, &targets)),
        );
        let confirmed = verdicts.iter().filter(|is_confirmed| **is_confirmed).count();
        if confirmed >= wanted.count.min(verdicts.len()) {
            return confirmed;
        }
        if std::mem::take(&mut must_ask) {
            // Without an answer to this, they still report every second.
            let requests =
                join_all(Vec::from_iter(targets.iter().map(|it| it.feed.request_acknowledgements())));
            timeout(CATCH_UP_MAX.min(deadline - Instant::now()), requests).await.ok();
        } else if timeout_at(deadline, changes.changed()).await.is_err() {
            return confirmed;
        }
    }
}

/// `None` for a follower that does not get all of these streams.
fn has_confirmed(follower: &Follower, targets: &[Followed]) -> Option<bool> {
    let progress = lock(&follower.progress);
    let offsets = progress.acknowledged.and_then(|total| progress.sent.offsets_at(total));
    targets.iter().try_fold(true, |is_confirmed, Followed { shard, span, .. }| {
        let part =
            follower.parts.iter().position(|part| part.shard == *shard && part.stream == span.stream)?;
        Some(is_confirmed && offsets.as_ref().is_some_and(|offsets| offsets[part] >= span.offsets.end))
    })
}
