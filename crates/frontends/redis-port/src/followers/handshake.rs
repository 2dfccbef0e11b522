//! `REPLCONF`, `PSYNC` and `SYNC`: learns what a follower reads, and finds where it begins.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use budget::memory::{View, ViewOwner};
use futures_util::future::try_join_all;
use redis_machine::args::{Keyword, integer};
use redis_machine::fallback::{NAME_PREFIX, Registration};
use redis_machine::replication::Cursor;
use redis_machine::{Error, FollowerSnapshot, Output, RdbDialect, Result, excerpt};
use redis_store::{Feed, RememberedFallback};
use types::sync::lock;

use super::admission::{Identity, presumed_limits};
use super::id::ReplicationId;
use super::interleaving::Interleaving;
use super::scope::{self, NoScope};
use super::{Follower, Part, Progress};
use crate::session::Session;

/// What a connection has said in `REPLCONF`.
#[derive(Debug, Default)]
pub(crate) struct Capabilities {
    /// It wants the whole keyspace as a file, and no stream.
    wants_only_rdb: bool,
    /// It wants the stream, and an empty snapshot.
    skips_snapshot: bool,
    /// It takes a snapshot that ends with a mark, and so needs no length.
    pub(super) reads_end_mark: bool,
    /// It takes a new id when it resumes.
    pub(super) takes_new_id: bool,
    /// Valkey names its version, and Redis does not.
    pub(super) valkey_major: Option<u32>,
    /// It has a capability that came with Redis 8.
    pub(super) is_redis_8: bool,
    host: Option<String>,
    pub(super) port: u16,
}

/// What a follower gets after the reply to its `PSYNC`.
pub(crate) struct Start {
    pub(super) follower: Arc<Follower>,
    pub(super) opening: Opening,
    /// One for each of its parts.
    pub(super) cursors: Vec<Cursor>,
    /// Whether it reports its offset every second. One that sent `SYNC` does not.
    pub(super) acknowledges: bool,
}

/// What comes before the cursors.
pub(super) enum Opening {
    Snapshot {
        data: View<FollowerSnapshot>,
        has_end_mark: bool,
    },
    /// The part of a single shard's stream that only other hosts had.
    Missed(Vec<u8>),
}

/// After this code a follower keeps its place, and tries again.
fn not_now(reason: impl Display) -> Error {
    Error::with_code("NOMASTERLINK", reason)
}

pub(crate) fn replconf(session: &mut Session, args: &[&[u8]], out: &mut Output) -> Result {
    let (options, []) = args[1..].as_chunks() else { return Err(Error::SYNTAX) };
    let said = &mut session.capabilities;
    for [name, value] in options {
        match (Keyword::new(name).as_str(), Keyword::new(value).as_str()) {
            ("rdb-only", choice) => said.wants_only_rdb = choice == "1",
            ("rdb-filter-only", _) if value.is_empty() => said.skips_snapshot = true,
            ("capa", "eof") => said.reads_end_mark = true,
            ("capa", "psync2") => said.takes_new_id = true,
            ("capa", "rdb-channel-repl") => said.is_redis_8 = true,
            ("capa", _) => {} // it only says what else the follower could understand
            ("listening-port", _) => {
                said.port = u16::try_from(integer(value)?)
                    .map_err(|_| Error::new("listening-port is out of range"))?
            }
            ("ip-address", _) => said.host = Some(host_name(value)?),
            ("version", text) => {
                let major = text.split('.').next().and_then(|major| major.parse().ok());
                said.valkey_major = Some(major.ok_or(Error::fixed("ERR Unrecognized version format"))?);
            }
            // As in Redis, these have no reply, and mean nothing before PSYNC.
            ("ack" | "getack", _) => return Ok(()),
            _ => return Err(Error::new(format_args!("Unrecognized REPLCONF option: {}", excerpt(name)))),
        }
    }
    out.ok();
    Ok(())
}

/// It is shown in `INFO`, whose fields it must not end.
fn host_name(text: &[u8]) -> Result<String> {
    let is_valid = (1..256).contains(&text.len())
        && text.iter().all(|it| it.is_ascii_alphanumeric() || b".:-_%".contains(it));
    is_valid
        .then(|| String::from_utf8_lossy(text).into_owned())
        .ok_or(Error::fixed("ERR ip-address is not a host name or an address"))
}

pub(crate) async fn sync(session: &mut Session) -> Result {
    if !begins_download(session)? {
        let who = identify(session).await?;
        let start = take_snapshot(session, &who, &choose_scope(session, &who, None)?).await?;
        follow(session, Start { acknowledges: false, ..start });
    }
    Ok(())
}

pub(crate) async fn psync(session: &mut Session, args: &[&[u8]], out: &mut Output) -> Result {
    let next = integer(args[2])?;
    if args.len() > 3 {
        return Err(Error::new("a follower cannot take over from a keyspace; use REPLICAOF NO ONE"));
    }
    if begins_download(session)? {
        out.status(&format!("FULLRESYNC {:040} 0", 0));
        return Ok(());
    }
    let known = ReplicationId::parse(args[1], &session.hub.identity(&session.shards));
    let who = identify(session).await?;
    let (scope, hub) = (choose_scope(session, &who, known)?, session.hub.clone());
    // It names the first byte that it lacks, counted from 1.
    if let Some((known, offset)) = known.zip(u64::try_from(next).ok().and_then(|next| next.checked_sub(1)))
        && !hub.followers.was_refused(&who)
        && let Some(start) = resume(session, &who, &scope, known, offset).await?
    {
        hub.followers.resumptions.add(1);
        out.status(&format!("CONTINUE {}", start.follower.id));
        follow(session, start);
        return Ok(());
    }
    let start = take_snapshot(session, &who, &scope).await?;
    hub.followers.failed_resumptions.add((args[1] != b"?").into());
    out.status(&format!("FULLRESYNC {} {}", start.follower.id, lock(&start.follower.progress).sent.total()));
    follow(session, start);
    Ok(())
}

fn begins_download(session: &mut Session) -> Result<bool> {
    let said = &session.capabilities;
    if said.wants_only_rdb && said.skips_snapshot {
        return Err(Error::new("rdb-only cannot be combined with rdb-filter-only"));
    }
    session.is_downloading = said.wants_only_rdb;
    session.is_closing |= session.is_downloading;
    Ok(session.is_downloading)
}

fn follow(session: &mut Session, start: Start) {
    (session.follower, session.is_closing) = (Some(Box::new(start)), true);
}

async fn identify(session: &Session) -> Result<Identity> {
    let said = &session.capabilities;
    let host = said.host.clone().unwrap_or_else(|| session.client.address.ip().to_string());
    let registration =
        if host.starts_with(NAME_PREFIX) { Some(registration_of(session, &host).await?) } else { None };
    let limits =
        registration.as_ref().map_or_else(|| presumed_limits(&session.hub, said), |it| it.limits.clone());
    Ok(Identity { host, port: said.port, registration, limits })
}

/// A keyspace that was restored or created anew does not know the name, and so cannot replace what may be the only current copy.
async fn registration_of(session: &Session, name: &str) -> Result<Registration> {
    feeds(session, &[0])?[0].current_span().await.map_err(not_now)?;
    let record = session.hub.fallback_record().await.map_err(not_now)?;
    if record.server.is_none() {
        // After the restore of a whole cluster, only the server itself knows that it was the fallback.
        let address = SocketAddr::new(session.client.address.ip(), session.capabilities.port).to_string();
        session.hub.adopt_fallback(RememberedFallback { address, group: None }).await;
    }
    let server = record.server.clone().filter(|server| server.name == name);
    server.ok_or_else(|| not_now("this server is not the keyspace's fallback any more, and keeps its data"))
}

fn choose_scope(session: &Session, who: &Identity, known: Option<ReplicationId>) -> Result<Vec<usize>> {
    let Session { hub, shards, .. } = session;
    match who.registration {
        Some(_) => scope::choose(&shards.layout, (0..shards.count()).collect(), None),
        None => scope::choose(&shards.layout, hub.primary_shards(shards), known),
    }
    .map_err(|refusal| not_now(refusal.reason()))
}

fn feeds(Session { hub, shards, .. }: &Session, scope: &[usize]) -> Result<Vec<Feed>> {
    let feed = |shard: &usize| {
        Feed::of(&hub.keyspaces, shards.link(*shard)).ok_or_else(|| {
            let hosts = Vec::from_iter(hub.hosts(*shard).iter().map(|it| format!("{}:{}", it.host, it.port)));
            not_now(format_args!(
                "this member has no replica of shard {shard} that serves; its hosts are {}",
                hosts.join(", ")
            ))
        })
    };
    scope.iter().map(feed).collect()
}

async fn take_snapshot(session: &Session, who: &Identity, scope: &[usize]) -> Result<Start> {
    let feeds = feeds(session, scope)?;
    let taken = try_join_all(feeds.iter().map(Feed::snapshot)).await.map_err(not_now)?;
    let (exports, cursors): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
    // This member's layout may be older than the shards.
    let has_its_slots = |(export, shard): (&redis_machine::Export, &usize)| {
        export.owned().is_none_or(|owned| *owned == session.shards.layout.map.slots_of(*shard))
    };
    if !exports.iter().zip(scope).all(has_its_slots) {
        return Err(not_now(NoScope::Resharding.reason()));
    }
    let said = &session.capabilities;
    let data = FollowerSnapshot {
        shards: if said.skips_snapshot { Vec::new() } else { exports },
        dialect: if said.valkey_major.is_some() { RdbDialect::Valkey } else { RdbDialect::Redis },
    };
    who.limits
        .check_snapshot(&data)
        .inspect_err(|reason| session.hub.followers.note_refusal(who, reason))
        .map_err(not_now)?;
    session.hub.followers.forget_refusal(who);
    session.hub.followers.full_syncs.add(1);
    let data = View::open(ViewOwner::Follower, &Vec::from_iter(feeds.iter().map(Feed::churn)), data);
    Ok(start(session, who, scope, cursors, Opening::Snapshot { data, has_end_mark: said.reads_end_mark }))
}

async fn resume(
    session: &Session,
    who: &Identity,
    scope: &[usize],
    known: ReplicationId,
    offset: u64,
) -> Result<Option<Start>> {
    let feeds = feeds(session, scope)?;
    if let [feed] = &feeds[..] {
        let resumed = feed.resume(|stream| known.has_stream(stream), offset).await.map_err(not_now)?;
        return Ok(resumed.map(|it| start(session, who, scope, vec![it.cursor], Opening::Missed(it.missed))));
    }
    let is_same = |earlier: &Arc<Follower>| earlier.parts.iter().map(|part| &part.shard).eq(scope);
    let earlier = session
        .hub
        .followers
        .merged_with(known)
        .filter(|it| is_same(it) && session.capabilities.takes_new_id);
    let Some(earlier) = earlier else { return Ok(None) };
    let Some(offsets) = lock(&earlier.progress).sent.offsets_at(offset) else { return Ok(None) };
    let mut cursors = Vec::new();
    for ((feed, part), offset) in feeds.iter().zip(&earlier.parts).zip(offsets) {
        let resumed = feed.resume(|stream| stream == part.stream, offset).await.map_err(not_now)?;
        let Some(resumed) = resumed.filter(|it| it.missed.is_empty()) else { return Ok(None) };
        cursors.push(resumed.cursor);
    }
    let start = start(session, who, scope, cursors, Opening::Missed(Vec::new()));
    Ok(start.cursors.iter().all(|cursor| cursor.check().is_ok()).then_some(start))
}

fn start(
    session: &Session,
    who: &Identity,
    scope: &[usize],
    mut cursors: Vec<Cursor>,
    opening: Opening,
) -> Start {
    let parts = Vec::from_iter(
        scope.iter().zip(&cursors).map(|(shard, it)| Part { shard: *shard, stream: it.stream() }),
    );
    let mut offsets = Vec::from_iter(cursors.iter().map(Cursor::offset));
    if let Opening::Missed(bytes) = &opening {
        offsets[0] -= bytes.len() as u64;
    }
    // Each connection merges in an order of its own, and so has an id of its own.
    let stream = if let [part] = &parts[..] { part.stream } else { rand::random() };
    if parts.len() > 1 {
        cursors.iter_mut().for_each(Cursor::stop_at_flush);
    }
    let follower = Follower {
        id: session.hub.replication_id(&session.shards, scope, stream),
        identity: who.clone(),
        parts,
        progress: Mutex::new(Progress {
            is_online: false,
            acknowledged: None,
            heard: tokio::time::Instant::now(),
            sent: Interleaving::new(offsets),
        }),
    };
    Start { follower: Arc::new(follower), opening, cursors, acknowledges: true }
}
