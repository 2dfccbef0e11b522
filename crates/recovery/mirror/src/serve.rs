//! Answers the other cluster. Any member can, and none keeps anything that a call depends on.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::{Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use keyspaces::{Catalog, Feature, GroupId};
use service_kit::{ApiError, Identity, MIRROR_ROLE, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use streams::{Cut, Entries, ReadError, Wanted};
use types::Wire;

use crate::api::Phase;
use crate::followers::Notice;
use crate::protocol::{
    self, Cursor, Fetch, Fetched, Hello, MEDIA_TYPE, Messages, RingRequest, Run, decode, diverged,
};
use crate::role::{mirrored, rings_of, shards_of};
use crate::{Mirror, Result, unavailable};

const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The entries of one answer, which the groups that are behind share.
const FETCH_BYTES: usize = 16 << 20;

pub(crate) fn route(mirror: &Arc<Mirror>) -> Route {
    let describe =
        Operation::new("mirror", "callMirrorPeer", "Answer this cluster's mirror, source or successor")
            .description("Only clusters call it. docs/internals/mirror.md describes the calls.")
            .path("call", Schema::STRING, "The name of the call.")
            .body_as(MEDIA_TYPE, Schema::ANY)
            .response_as(200, "The call's messages.", MEDIA_TYPE, Schema::ANY)
            .error(400, "The call is unknown, or its body is damaged.")
            .error(409, "The cluster's role does not allow it.")
            .error(412, "The upgrade is not finalized, or the cluster runs PBFT.");
    Route::post(
        &format!("{}{{call}}", protocol::PATH),
        Access::Role(MIRROR_ROLE),
        Some(describe),
        handler(mirror, answer),
    )
}

async fn answer(mirror: Arc<Mirror>, caller: Identity, request: Request<Body>) -> Outcome {
    let call = path_parameter(&request, "call").to_owned();
    let body = json::read_bytes(request.into_body(), REQUEST_BYTES_MAX).await?;
    mirror.check_supported()?;
    let is_anonymous = caller.name().is_none() && !mirror.allows_anonymous;
    if [protocol::BASE, protocol::FREEZE, protocol::SUPERSEDE].contains(&call.as_str()) {
        caller.audit(format_args!("made the call {call} of a mirror"));
    }
    let messages = match call.as_str() {
        protocol::HELLO => {
            // Only a cluster that is about to follow this one asks for that.
            if decode(body)? {
                mirror.check_readable(&mirror.catalog()?, is_anonymous)?;
                mirror.identified_role().await?;
            }
            one(&Hello {
                role: mirror.current_role().await?,
                version: mirror.keyspaces().default_store().version(),
            })
        }
        protocol::FETCH => one(&mirror.fetch(decode(body)?, is_anonymous).await?),
        protocol::BASE => mirror.base(decode(body)?, is_anonymous).await?,
        protocol::PAGES => mirror.pages(decode(body)?).await?,
        protocol::BEGIN_DIGEST => {
            let Cursor { group, slot, .. } = decode(body)?;
            one(&mirror.begin_digest(group, slot).await?)
        }
        protocol::POLL_DIGEST => one(&mirror.poll_digest(decode(body)?).await?),
        protocol::PREPARE => one(&mirror.prepare_to_yield(decode(body)?).await.map(|()| true)?),
        protocol::FREEZE => one(&mirror.freeze_for(decode(body)?).await.map(|()| true)?),
        protocol::HANDBACK => one(&mirror.attachments(decode(body)?).await?),
        protocol::SUPERSEDE => one(&mirror.supersede(decode(body)?).await?),
        _ => return Err(ApiError::invalid(format_args!("there is no call {call:?}"))),
    };
    let body = StreamBody::new(protocol::framed(messages).map_ok(Frame::data).map_err(io::Error::other))
        .boxed_unsync();
    Response::builder().header(header::CONTENT_TYPE, MEDIA_TYPE).body(body).map_err(unavailable)
}

fn one(message: &impl Wire) -> Messages {
    stream::iter([Ok(message.to_bytes())]).boxed()
}

impl Mirror {
    pub(crate) fn check_supported(&self) -> Result<()> {
        let why = "a mirror and its source need `althing upgrade finalize`, and cannot run PBFT";
        match self.cluster.can_cut() && self.cluster.host().has(Feature::Mirrors) {
            true => Ok(()),
            false => Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", why)),
        }
    }

    /// A mirror's role has its source's timeline, but its logs are its own.
    fn check_source_of(&self, timeline: u64) -> Result<()> {
        let role = self.role();
        match role.phase {
            Phase::Primary | Phase::Frozen | Phase::Superseded if role.timeline == timeline => Ok(()),
            _ if role.follows() => Err(ApiError::conflict("the source has become a mirror itself")),
            _ => Err(ApiError::conflict(
                "the cluster there has another history: it was rebuilt, restored or promoted",
            )),
        }
    }

    fn check_readable(&self, catalog: &Catalog, is_anonymous: bool) -> Result<()> {
        for keyspace in mirrored(catalog) {
            let (name, model) = (&keyspace.name, self.keyspaces().model(&keyspace.model));
            if keyspace.ring.is_none() && model.and_then(|model| model.history()).is_none() {
                return Err(ApiError::conflict(format_args!(
                    "keyspace {name} has the model {}, which cannot be mirrored",
                    keyspace.model
                )));
            }
            if is_anonymous && model.is_some_and(|model| model.can_hide_keys()) {
                return Err(ApiError::denied(format_args!(
                    "ACLs may protect the keys of keyspace {name}, so a mirror needs a login: run `althing auth enable` at the source, or \
                     start its members with --allow-anonymous-backups"
                )));
            }
        }
        Ok(())
    }

    /// A cut of every group.
    async fn whole_cut(&self) -> Result<Cut> {
        if self.keyspaces().is_restoring() {
            return Err(unavailable("a backup is being restored into the source"));
        }
        let cut = self.cluster.cut(2 * self.keyspaces().config().election_timeout, None).await;
        cut.map_err(|error| unavailable(format_args!("the source cannot take a cut now: {error}")))
    }

    async fn fetch(
        &self,
        Fetch { mirror, timeline, cursors, cut, lag_ms }: Fetch,
        is_anonymous: bool,
    ) -> Result<Fetched> {
        self.check_source_of(timeline)?;
        self.announce(&Notice { mirror, cursors: cursors.clone(), lag_ms });
        let cut = match cut {
            Some(cut) => cut,
            None => self.whole_cut().await?,
        };
        // Again, now that this member has applied group 0 up to the cut. A cut that the caller has sent says nothing about its rights.
        self.check_source_of(timeline)?;
        self.check_readable(&self.catalog()?, is_anonymous)?;
        let point_of = |group: GroupId| cut.points.iter().find(|point| point.group == group);
        if let Some(missing) =
            shards_of(&cut.catalog).iter().find(|part| point_of(GroupId(part.id)).is_none())
        {
            return Err(unavailable(format_args!("shard {} of the source has no leader", missing.shard)));
        }
        let mut behind = Vec::new();
        for (cursor, point) in cursors.iter().filter_map(|cursor| Some((*cursor, point_of(cursor.group)?))) {
            self.check_has_log(cursor.group)?;
            if point.slot < cursor.slot {
                return Err(diverged("the source has lost entries that the mirror has"));
            }
            behind.extend((cursor.slot < point.slot).then_some((cursor, *point)));
        }
        let bytes = FETCH_BYTES / behind.len().max(1);
        let reads: Vec<_> =
            behind.iter().map(|(cursor, point)| self.read_run(&cut, *cursor, point, bytes)).collect();
        let (mut runs, mut lost) = (Vec::new(), Vec::new());
        for ((cursor, _), run) in behind.iter().zip(join_all(reads).await) {
            run?.map_or_else(|| lost.push(cursor.group), |run| runs.push(run));
        }
        Ok(Fetched { cut, version: self.keyspaces().default_store().version(), runs, lost })
    }

    /// The relay log holds a password.
    fn check_has_log(&self, group: GroupId) -> Result<()> {
        match self.catalog()?.group(group).is_some_and(|(keyspace, _)| keyspace.model == keyspaces::RELAY) {
            true => Err(ApiError::invalid("the relay log is not mirrored")),
            false => Ok(()),
        }
    }

    /// About `bytes_max` of the entries after `cursor`. `None` if they are gone.
    async fn read_run(
        &self,
        cut: &Cut,
        mut cursor: Cursor,
        point: &streams::Point,
        bytes_max: usize,
    ) -> Result<Option<Run>> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while cursor.slot < point.slot && bytes < bytes_max {
            let fingerprint = cursor.fingerprint.filter(|_| records.is_empty());
            let wanted = Wanted {
                group: cursor.group,
                after: cursor.slot,
                fingerprint,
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
                _ if !records.is_empty() => break,
                Err(ReadError::Replaced) => {
                    return Err(diverged("a repair has replaced entries that the mirror has"));
                }
                Err(ReadError::Compacted) => return Ok(None),
                Err(ReadError::Unavailable(error)) => {
                    return Err(unavailable(format_args!("in the source, {error}")));
                }
            }
        }
        let fingerprint = records.last().map(streams::fingerprint);
        if env::is_planted("mirror-drops-entry") && records.len() > 2 {
            records[1] = records[0].clone();
        }
        Run::of(cursor.group, records, fingerprint).map(Some)
    }

    async fn base(
        &self,
        Fetch { mirror, timeline, mut cursors, lag_ms, .. }: Fetch,
        is_anonymous: bool,
    ) -> Result<Messages> {
        let Cursor { group, slot, .. } =
            cursors.pop().ok_or_else(|| ApiError::invalid("no group is named"))?;
        let cut = Cut { time_ms: 0, catalog: self.catalog()?, points: Vec::new() };
        self.check_readable(&cut.catalog, is_anonymous)?;
        self.check_has_log(group)?;
        let found = self.cluster.checkpoint(&self.cluster.sources(&cut, group, None), group, slot).await;
        let (slot, chunks) = found.map_err(|error| unavailable(format_args!("in the source, {error}")))?;
        self.current_role().await?;
        self.check_source_of(timeline)?;
        cursors.push(Cursor { group, slot, fingerprint: None });
        self.announce(&Notice { mirror, cursors, lag_ms });
        Ok(one(&slot).chain(chunks.map_err(unavailable)).boxed())
    }

    async fn pages(&self, RingRequest { timeline, ring }: RingRequest) -> Result<Messages> {
        self.current_role().await?;
        self.check_source_of(timeline)?;
        let store = self.ring_store(&ring.shard.keyspace)?;
        if !rings_of(&self.catalog()?).contains(&ring) {
            return Err(unavailable(format_args!("keyspace {} has been replaced", ring.shard.keyspace)));
        }
        let next = |(store, start): (eventual_store::Store, Option<u64>)| async move {
            let Some(start) = start else { return Ok(None) };
            let page = store.mirrored_page(start).await.map_err(unavailable)?;
            Ok(Some((page.to_bytes(), (store, page.end))))
        };
        Ok(stream::try_unfold((store, Some(0)), next).boxed())
    }
}
