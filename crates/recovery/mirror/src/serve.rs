//! Answers the other cluster. Any member can, and none keeps anything that a call depends on.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::{HeaderMap, Request, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use keyspaces::fork::{Fork, HistoryId, Position};
use keyspaces::{Catalog, GroupId};
use recovery_core::mirror::is_url;
use replica_reader::{Cut, Entries, Point, ReadError, Wanted};
use service_kit::{ApiError, Identity, MIRROR_ROLE, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use sim_hooks::{knob, planted};
use tokio::time::Instant;
use types::Wire;

use crate::error::{Error, Refusal};
use crate::followers::Notice;
use crate::live::client_urls;
use crate::parts::{mirrored, rings_of, shards_of};
use crate::protocol::{
    self, Cursor, Description, Fetch, Fetched, Handover, Hello, MEDIA_TYPE, Messages, RingRequest, Run,
    decode,
};
use crate::{Mirror, Result};

const REQUEST_BYTES_MAX: usize = 4 << 20;
const INQUIRY_BYTES_MAX: usize = 64;
knob! {
    /// The entries of one answer, which the groups that are behind share. The mirror holds two answers in memory.
    const FETCH_BYTES: usize = 8 << 20, simulated: 64 << 10..=256 << 10;
}
/// No further read begins after this long, so that the mirror gets the oldest entries soon.
const READING_TIME_MAX: Duration = Duration::from_secs(1);
/// Well below the silence after which a mirror asks another member for the same entries.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1500);
/// How much is stored of a mirror's URLs.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 256;

/// What a request says about its caller, besides its body.
struct Peer {
    /// It has no login, and anonymous backups are not allowed.
    is_anonymous: bool,
    urls: Vec<String>,
    /// The history whose logs it has followed.
    log: HistoryId,
}

pub(crate) fn routes(mirror: &Arc<Mirror>) -> [Route; 2] {
    let describe =
        Operation::new("mirror", "callMirrorPeer", "Answer this cluster's mirror, source or successor")
            .description("Only clusters call it. docs/internals/mirror.md describes the calls.")
            .path("call", Schema::STRING, "The name of the call.")
            .body_as(MEDIA_TYPE, Schema::ANY)
            .response_as(200, "The call's messages.", MEDIA_TYPE, Schema::ANY)
            .error(400, "The call is unknown, or its body is damaged.")
            .error(409, "The cluster's role does not allow it.")
            .error(412, "The upgrade is not finalized, or the cluster runs PBFT.");
    let describe_standing =
        Operation::new("mirror", "getMirrorStanding", "Tell this cluster's source whether it was replaced")
            .description(
                "Only a restarted source calls it. It needs no login, but the random ids of both clusters.",
            )
            .body_as(MEDIA_TYPE, Schema::ANY)
            .response_as(200, "The answer.", MEDIA_TYPE, Schema::ANY)
            .error(400, "The body is damaged.");
    let path = |call: &str| format!("{}{call}", protocol::PATH);
    [
        Route::post(&path("{call}"), Access::Role(MIRROR_ROLE), Some(describe), handler(mirror, answer)),
        Route::post(
            &path(protocol::STANDING),
            Access::Public,
            Some(describe_standing),
            handler(mirror, standing),
        ),
    ]
}

async fn answer(mirror: Arc<Mirror>, caller: Identity, request: Request<Body>) -> Outcome {
    let call = path_parameter(&request, "call").to_owned();
    let is_anonymous = caller.name().is_none() && !mirror.allows_anonymous;
    let peer = Peer { is_anonymous, urls: urls_of(request.headers()), log: log_of(request.headers())? };
    let body = json::read_bytes(request.into_body(), REQUEST_BYTES_MAX).await?;
    mirror.check_supported()?;
    if [protocol::BASE, protocol::FREEZE, protocol::SUPERSEDE].contains(&call.as_str()) {
        caller.audit(format_args!("made the call {call} of a mirror"));
    }
    let messages = match call.as_str() {
        protocol::HELLO => one(&mirror.hello(decode(body)?, &peer).await?),
        protocol::DESCRIBE => one(&mirror.describe(decode(body)?, &peer).await?),
        protocol::FETCH => mirror.fetch(decode(body)?, &peer).await?,
        protocol::BASE => mirror.base(decode(body)?, &peer).await?,
        protocol::PAGES => mirror.pages(decode(body)?, &peer).await?,
        protocol::BEGIN_DIGEST => {
            let Cursor { group, slot, .. } = decode(body)?;
            one(&mirror.begin_digest(group, slot).await?)
        }
        protocol::POLL_DIGEST => one(&mirror.poll_digest(decode(body)?).await?),
        protocol::PREPARE => one(&mirror.prepare_to_yield(decode(body)?).await.map(|()| true)?),
        protocol::FREEZE => {
            one(&reporting(Box::pin(mirror.freeze_for(decode(body)?))).await?.map(|()| true)?)
        }
        protocol::HANDBACK => one(&mirror.attachments(decode(body)?).await?),
        protocol::SUPERSEDE => {
            let Handover { role, urls, .. } = decode(body)?;
            one(&reporting(Box::pin(mirror.supersede(&role, urls))).await??)
        }
        _ => return Err(ApiError::invalid(format_args!("there is no call {call:?}"))),
    };
    respond(messages)
}

/// A route is not supervised, so an invariant that breaks in `step` is reported here.
async fn reporting<T>(step: BoxFuture<'_, T>) -> Result<T, ApiError> {
    serving::catch_panic("answers the other cluster of a mirror", step).await.map_err(ApiError::internal)
}

async fn standing(mirror: Arc<Mirror>, _: Identity, request: Request<Body>) -> Outcome {
    let body = json::read_bytes(request.into_body(), INQUIRY_BYTES_MAX).await?;
    respond(one(&mirror.standing(decode(body)?).await?))
}

/// An error in `messages` ends the response early, and the caller cannot learn its cause. So it is logged here.
fn respond(messages: Messages) -> Outcome {
    let frames = protocol::framed(messages).map_ok(Frame::data).map_err(|error| {
        tracing::warn!("an answer to a mirror has broken off: {}", error.describe());
        io::Error::other(error)
    });
    let body = StreamBody::new(frames).boxed_unsync();
    Response::builder().header(header::CONTENT_TYPE, MEDIA_TYPE).body(body).map_err(ApiError::internal)
}

fn urls_of(headers: &HeaderMap) -> Vec<String> {
    let listed = headers.get(protocol::URLS_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let usable = listed.split(',').filter(|url| is_url(url) && url.len() <= URL_BYTES_MAX);
    usable.take(URLS_MAX).map(str::to_owned).collect()
}

fn log_of(headers: &HeaderMap) -> Result<HistoryId, ApiError> {
    let Some(value) = headers.get(protocol::HISTORY_HEADER) else { return Ok(HistoryId::default()) };
    value.to_str().map_err(ApiError::invalid)?.parse().map_err(ApiError::invalid)
}

fn one(message: &impl Wire) -> Messages {
    stream::iter([Ok(message.to_bytes())]).boxed()
}

impl Mirror {
    pub(crate) fn check_supported(&self) -> Result<()> {
        if self.cluster.can_cut() { Ok(()) } else { Err(Refusal::Unsupported.into()) }
    }

    fn check_source_of(&self, timeline: u64) -> Result<(), Refusal> {
        match self.role() {
            role if role.is_source_of(timeline) => Ok(()),
            role if role.follows() => Err(Refusal::SourceFollows),
            _ => Err(Refusal::OtherHistory),
        }
    }

    /// Refuses a mirror whose cursors are in other logs. It waits for a quorum, since a member that lags must not stop a mirror for good.
    async fn confirm_source_of(&self, timeline: u64, log: HistoryId) -> Result<()> {
        self.current_role().await?;
        self.check_source_of(timeline)?;
        planted!(MirrorFollowsAFork => return Ok(()));
        let own = self.keyspaces().history()?;
        match own.relation_of(Position::Log(log)).is_contained() {
            true => Ok(()),
            false => Err(Refusal::Forked { own: own.id, mirror: log }.into()),
        }
    }

    async fn describe(&self, timeline: u64, peer: &Peer) -> Result<Description> {
        self.current_role().await?;
        let fork = self.keyspaces().last_fork()?.as_ref().map(Fork::to_value).unwrap_or_default();
        self.confirm_source_of(timeline, peer.log).await?;
        Ok(Description { fork, urls: client_urls(&self.cluster) })
    }

    fn check_readable(&self, catalog: &Catalog, peer: &Peer) -> Result<(), Refusal> {
        for keyspace in mirrored(catalog) {
            let name = || keyspace.name.clone();
            let model = self.keyspaces().model(&keyspace.model);
            let Some(model) = model.filter(|model| model.history().is_some() || model.paging().is_some())
            else {
                return Err(Refusal::UnmirrorableModel { keyspace: name(), model: keyspace.model.clone() });
            };
            if peer.is_anonymous && model.can_hide_keys() {
                return Err(Refusal::LoginNeeded { keyspace: name() });
            }
        }
        Ok(())
    }

    /// The relay log holds a password.
    fn check_is_no_relay(&self, group: GroupId) -> Result<()> {
        match self.catalog()?.group(group).is_some_and(|(keyspace, _)| keyspace.model == keyspaces::RELAY) {
            true => Err(Refusal::Invalid("the relay log is not mirrored").into()),
            false => Ok(()),
        }
    }

    async fn hello(&self, will_follow: bool, peer: &Peer) -> Result<Hello> {
        if will_follow {
            self.check_readable(&self.catalog()?, peer)?;
            self.identify().await?;
        }
        Ok(Hello {
            role: self.with_own_log(self.current_role().await?)?,
            version: self.keyspaces().default_store().version(),
        })
    }

    /// A cut of every group.
    async fn whole_cut(&self) -> Result<Cut> {
        if self.keyspaces().is_restoring() {
            return Err(Error::Restoring);
        }
        Ok(self.cluster.cut(2 * self.keyspaces().config().election_timeout, None).await?)
    }

    async fn fetch(
        self: Arc<Self>,
        Fetch { mirror, timeline, cursors, cut, lag_ms }: Fetch,
        peer: &Peer,
    ) -> Result<Messages> {
        self.check_source_of(timeline)?;
        let log = peer.log;
        if log != self.keyspaces().history()?.log {
            self.confirm_source_of(timeline, log).await?;
        }
        let stored = self.contacts.record_fetch(mirror, &cursors, cut.is_some());
        self.announce(&Notice { mirror, cursors: stored, lag_ms });
        let cut = match cut {
            Some(cut) => cut,
            None => self.whole_cut().await?,
        };
        // Again, now that this member has applied group 0 up to the cut. A cut that the caller has sent says nothing about its rights.
        self.check_source_of(timeline)?;
        self.check_readable(&self.catalog()?, peer)?;
        self.remember(mirror, &peer.urls).await?;
        let behind = self.cursors_behind(&cut, &cursors)?;
        let answer = async move {
            let fetched = self.read_runs(cut, behind).await?;
            // A shard may have been repaired meanwhile.
            self.confirm_source_of(timeline, log).await?;
            Ok(fetched.to_bytes())
        };
        protocol::kept_alive(Box::pin(answer), KEEPALIVE_INTERVAL).await
    }

    async fn read_runs(&self, cut: Cut, behind: Vec<(Cursor, Point)>) -> Result<Fetched> {
        let share_bytes = FETCH_BYTES.get() / behind.len().max(1);
        let reads: Vec<_> =
            behind.iter().map(|(cursor, point)| self.read_run(&cut, *cursor, point, share_bytes)).collect();
        let read = try_join_all(reads).await?;
        let version = self.keyspaces().default_store().version();
        let mut fetched = Fetched { cut, version, runs: Vec::new(), lost: Vec::new() };
        let mut bytes = 0;
        for ((cursor, _), run) in behind.iter().zip(read) {
            match run {
                None => fetched.lost.push(cursor.group),
                // A run has at least one entry, however large. The mirror asks again for the groups that are left out.
                Some(_) if bytes >= FETCH_BYTES.get() => {}
                Some(run) => {
                    bytes += run.size_bytes();
                    fetched.runs.push(run);
                }
            }
        }
        Ok(fetched)
    }

    /// The cursors that have not reached `cut`, each with its group's point in it.
    fn cursors_behind(&self, cut: &Cut, cursors: &[Cursor]) -> Result<Vec<(Cursor, Point)>> {
        let point_of = |group: GroupId| cut.points.iter().find(|point| point.group == group);
        if let Some(missing) =
            shards_of(&cut.catalog).into_iter().find(|part| point_of(GroupId(part.id)).is_none())
        {
            return Err(Error::IncompleteCut(missing.shard));
        }
        let mut behind = Vec::new();
        for (cursor, point) in cursors.iter().filter_map(|cursor| Some((*cursor, point_of(cursor.group)?))) {
            self.check_is_no_relay(cursor.group)?;
            if point.slot < cursor.slot {
                return Err(Refusal::EntriesLost.into());
            }
            behind.extend((cursor.slot < point.slot).then_some((cursor, *point)));
        }
        Ok(behind)
    }

    /// About `bytes_max` of the entries after `cursor`. `None` if they are gone.
    async fn read_run(
        &self,
        cut: &Cut,
        mut cursor: Cursor,
        point: &Point,
        bytes_max: usize,
    ) -> Result<Option<Run>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let begun = Instant::now();
        while cursor.slot < point.slot
            && bytes < bytes_max
            && (bytes == 0 || begun.elapsed() < READING_TIME_MAX)
        {
            let wanted = Wanted {
                group: cursor.group,
                after: cursor.slot,
                fingerprint: cursor.fingerprint.filter(|_| records.is_empty()),
                last: point.slot,
                bytes_max: (bytes_max - bytes) as u64,
            };
            // A follower would first have to hear of the commit.
            match self.cluster.entries(cut, Some(point.leader), wanted).await {
                Ok(Entries { entries, .. }) => {
                    cursor.slot = cursor.slot.plus(entries.records.len() as u64);
                    bytes += entries.records.iter().map(Bytes::len).sum::<usize>();
                    records.extend(entries.records);
                }
                // The mirror's next call meets the error again.
                Err(_) if !records.is_empty() => break,
                Err(ReadError::Replaced) => return Err(Refusal::EntriesReplaced.into()),
                Err(ReadError::Compacted) => return Ok(None),
                Err(ReadError::Unavailable(error)) => return Err(error.into()),
            }
        }
        let fingerprint = records.last().map(replica_reader::fingerprint);
        planted!(MirrorDropsEntry => if records.len() > 2 { records[1] = records[0].clone() });
        Run::of(cursor.group, records, fingerprint).map(Some)
    }

    async fn base(
        &self,
        Fetch { mirror, timeline, mut cursors, lag_ms, .. }: Fetch,
        peer: &Peer,
    ) -> Result<Messages> {
        let Cursor { group, slot, .. } = cursors.pop().ok_or(Refusal::Invalid("no group is named"))?;
        let cut = Cut { time_ms: 0, catalog: self.catalog()?, points: Vec::new() };
        self.check_readable(&cut.catalog, peer)?;
        self.check_is_no_relay(group)?;
        let (slot, chunks) =
            self.cluster.checkpoint(&self.cluster.sources(&cut, group, None), group, slot).await?;
        // After the checkpoint, so that it cannot be of a later history.
        self.confirm_source_of(timeline, peer.log).await?;
        cursors.push(Cursor { group, slot, fingerprint: None });
        self.announce(&Notice { mirror, cursors, lag_ms });
        Ok(one(&slot).chain(chunks.map_err(Error::Checkpoint)).boxed())
    }

    async fn pages(&self, RingRequest { timeline, ring }: RingRequest, peer: &Peer) -> Result<Messages> {
        self.confirm_source_of(timeline, peer.log).await?;
        let pages = self.own_pages(&ring.shard.keyspace)?;
        match rings_of(&self.catalog()?).contains(&ring) {
            true => Ok(pages),
            false => Err(Error::Replaced { keyspace: ring.shard.keyspace }),
        }
    }
}
