//! Gives followers the replication stream of this member's replica of a shard, and keeps that stream alive through the log.
//!
//! ```text
//!   no stream here ──▶ a mark ──▶ does another host know the offset at it? ──yes──▶ take its id and offsets
//!                                                    └──no──▶ a second mark, which begins a stream in every replica
//! ```
//!
//! Not here: what the stream holds ([`redis_machine::replication`]).

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use budget::memory::{Buffer, Churn, buffer_bytes_max};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use keyspaces::{GroupId, Keyspaces};
use redis_machine::replication::{Anchor, Backlog, Cursor, LAG_BYTES_MAX, Mark, Retention, Span};
use redis_machine::{Export, Request};
use rpc::{Codec, Declined, Method};
use service_kit::Host;
use sim_hooks::{planted, reached};
use tokio::time::{sleep, timeout};
use types::NodeId;

use crate::link::Link;
use crate::pieces::PIECE_BYTES;
use crate::service::await_local_shards;
use crate::shard::publish::serving_replica;
use crate::shard::{RunError, Shard, unix_ms};

const LOCATE: Method<Locate, Option<Anchor>> = Method::new("redis.locate_mark", Codec::WIRE, Codec::WIRE);
const FETCH: Method<Fetch, Option<Bytes>> = Method::new("redis.fetch_stream", Codec::WIRE, Codec::WIRE);

/// So much of a stream is kept for followers that come back.
const RESUME_BYTES: usize = 16 << 20;

/// Between two marks of a followed shard. Each is a `PING` to its followers, which give up after a minute without one.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// A stream ends after so many intervals without a follower at any member.
const IDLE_INTERVALS_MAX: u32 = 24;

/// How long another host may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the other hosts are asked for their stream while none answers, and the pause in between.
const LOCATE_ATTEMPTS: usize = 5;
const LOCATE_PAUSE: Duration = Duration::from_millis(300);

/// Asks where a stream stood at a mark.
struct Locate {
    group: GroupId,
    nonce: u64,
}

/// Asks for a stream from `start` on, and at most up to `end`.
struct Fetch {
    group: GroupId,
    stream: u64,
    start: u64,
    end: u64,
}

types::wire_fields! {
    Locate { group, nonce }
    Fetch { group, stream, start, end }
}

/// This member's replica of a shard, as its followers use it.
pub struct Feed {
    keyspaces: Keyspaces,
    group: GroupId,
    shard: Shard,
}

/// The rest of a stream, for a follower that has its beginning.
#[derive(Debug)]
pub struct Resumption {
    /// What comes before the cursor, from another host.
    pub missed: Vec<u8>,
    /// What this replica has.
    pub cursor: Cursor,
}

/// Why a shard cannot be followed now.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// Its replica has no quorum, or is not whole.
    #[error("the shard is not available: {0}")]
    Unavailable(#[from] RunError),
    /// The replica has taken a checkpoint from another meanwhile, or slots have moved.
    #[error("the shard's replication stream has just ended")]
    Interrupted,
}

/// Lets a replica that has just started record for followers.
pub(crate) fn open(backlog: &Backlog) {
    let mut held = Buffer::default();
    backlog.open(Retention {
        started_ms: unix_ms(),
        resume_bytes: RESUME_BYTES,
        lag_bytes_max: LAG_BYTES_MAX,
        idle_sweeps_max: IDLE_INTERVALS_MAX,
        entry_bytes_max: buffer_bytes_max,
        meter: Box::new(move |bytes| {
            held.set(bytes);
            !held.is_over_share()
        }),
    });
}

/// Answers the other hosts, and renews the streams that have followers here, until the member stops.
pub(crate) fn start(host: &Host, keyspaces: &Keyspaces) {
    let (locating, fetching) = (keyspaces.clone(), keyspaces.clone());
    host.serve_peers(&LOCATE, move |Locate { group, nonce }| {
        let shard = serving_replica(&locating, group);
        async move {
            let shard = shard?;
            shard.barrier().await?;
            Ok::<_, Declined>(shard.reader().backlog().anchor_at(nonce))
        }
    });
    host.serve_peers(&FETCH, move |fetch: Fetch| {
        let shard = serving_replica(&fetching, fetch.group);
        async move { Ok::<_, Declined>(read_piece(&shard?, &fetch).await) }
    });
    host.spawn(serving::supervise("renewing Redis streams", keyspaces.clone(), renew));
}

async fn renew(keyspaces: Keyspaces) {
    loop {
        let shards = await_local_shards(&keyspaces).await;
        let followed =
            shards.into_iter().filter_map(|shard| Some((shard.reader().backlog().sweep()?, shard)));
        let renewals = followed.map(|(anchor, shard)| async move {
            let mark = Mark { anchor: Some(anchor), ..new_mark(&shard) };
            if let Ok(Err(error)) = timeout(RENEWAL_INTERVAL, propose(&shard, mark)).await {
                tracing::debug!(%error, "cannot renew a replication stream now");
            }
        });
        tokio::join!(join_all(renewals), sleep(RENEWAL_INTERVAL));
    }
}

fn new_mark(shard: &Shard) -> Mark {
    shard.reader().backlog().new_mark(rand::random(), unix_ms())
}

async fn propose(shard: &Shard, mark: Mark) -> Result<(), RunError> {
    shard.propose_within(&Request::Mark(mark), None, crate::shard::TIMEOUT).await.map(drop)
}

/// `None` if this replica lacks the start of what is wanted.
async fn read_piece(shard: &Shard, Fetch { stream, start, end, .. }: &Fetch) -> Option<Bytes> {
    let backlog = shard.reader().backlog();
    let end = backlog.span()?.offsets.end.min(*end).min(start.saturating_add(PIECE_BYTES.get() as u64));
    let (mut cursor, mut bytes) = (backlog.cursor(*stream, *start)?, Vec::new());
    while cursor.offset() < end {
        poll_fn(|cx| cursor.poll_read(cx, &mut bytes)).await.ok()?;
    }
    bytes.truncate(end.saturating_sub(*start) as usize);
    (!bytes.is_empty()).then(|| bytes.into())
}

impl Feed {
    /// `None` unless the link uses a replica on this member.
    pub fn of(keyspaces: &Keyspaces, link: &Link) -> Option<Feed> {
        Some(Feed { keyspaces: keyspaces.clone(), group: link.group(), shard: link.local()? })
    }

    /// The part of the stream that this replica holds, if the shard is followed.
    pub fn span(&self) -> Option<Span> {
        self.backlog().span()
    }

    /// The same, with every write that was acknowledged before this call.
    ///
    /// # Errors
    /// The shard is not available.
    pub async fn current_span(&self) -> Result<Option<Span>, FeedError> {
        self.shard.barrier().await?;
        Ok(self.span())
    }

    /// The shard's data with every write that was acknowledged before this call, and the stream from there on.
    ///
    /// # Errors
    /// [`FeedError`].
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(Export, Cursor), FeedError>> {
        Box::pin(async move {
            if let Some(nonce) = self.join().await? {
                let anchor = Some(Anchor { stream: rand::random(), nonce, offset: 0 });
                propose(&self.shard, Mark { anchor, ..new_mark(&self.shard) }).await?;
            }
            let cursor_at_end =
                || self.span().and_then(|span| self.backlog().cursor(span.stream, span.offsets.end));
            let taken = self.shard.inspect_keys(|state| Some((state.export(), cursor_at_end()?))).await?;
            taken.filter(|_| !self.shard.node().is_copying()).ok_or(FeedError::Interrupted)
        })
    }

    /// What the view of a [`snapshot`](Feed::snapshot) is counted by.
    pub fn churn(&self) -> Arc<Churn> {
        self.shard.node().churn()
    }

    /// The stream after `offset`, if its id passes `is_stream` and any host still has it.
    ///
    /// # Errors
    /// [`FeedError`].
    pub async fn resume(
        &self,
        is_stream: impl Fn(u64) -> bool,
        offset: u64,
    ) -> Result<Option<Resumption>, FeedError> {
        self.join().await?;
        let Some(Span { stream, offsets }) = self.span().filter(|span| is_stream(span.stream)) else {
            return Ok(None);
        };
        planted!(FollowerSkipsBacklog => let offset = offsets.end);
        let Some(cursor) = self.backlog().cursor(stream, offset.max(offsets.start)) else { return Ok(None) };
        reached!("a follower resumes with what another host has kept", if offset < cursor.offset());
        Ok(self.fetch(stream, offset..cursor.offset()).await.map(|missed| Resumption { missed, cursor }))
    }

    /// Asks the shard's followers for their offsets.
    ///
    /// # Errors
    /// The shard is not available.
    pub fn request_acknowledgements(&self) -> BoxFuture<'_, Result<(), FeedError>> {
        Box::pin(async move {
            Ok(propose(&self.shard, Mark { wants_acknowledgement: true, ..new_mark(&self.shard) }).await?)
        })
    }

    fn backlog(&self) -> &Backlog {
        self.shard.reader().backlog()
    }

    /// Catches up, and learns the stream that other hosts record. If there is none, it returns a mark at which one can begin.
    async fn join(&self) -> Result<Option<u64>, FeedError> {
        if self.current_span().await?.is_some() {
            return Ok(None);
        }
        let mark = new_mark(&self.shard);
        let locate = Locate { group: self.group, nonce: mark.nonce };
        propose(&self.shard, mark).await?;
        if let Some(anchor) = self.locate(&locate).await {
            self.backlog().adopt(anchor);
        }
        Ok(self.span().is_none().then_some(locate.nonce))
    }

    /// A host that does not answer can only cost its followers a new copy, when they come here. A member that has just started may reach
    /// none yet, so it asks again.
    async fn locate(&self, locate: &Locate) -> Option<Anchor> {
        for _ in 0..LOCATE_ATTEMPTS {
            let calls =
                self.peers().map(|peer| self.keyspaces.rpc().call(peer, &LOCATE, locate, PEER_TIMEOUT));
            let answers = join_all(Vec::from_iter(calls)).await;
            if answers.is_empty() || answers.iter().any(Result::is_ok) {
                return answers.into_iter().flatten().flatten().next();
            }
            for error in answers.into_iter().filter_map(Result::err) {
                tracing::info!(%error, "cannot ask another host for its replication stream");
            }
            sleep(LOCATE_PAUSE).await;
        }
        None
    }

    /// A part of a stream, from the other hosts.
    async fn fetch(&self, stream: u64, offsets: Range<u64>) -> Option<Vec<u8>> {
        let len = usize::try_from(offsets.end - offsets.start).ok().filter(|len| *len <= 2 * RESUME_BYTES)?;
        let mut bytes = Vec::new();
        for peer in self.peers() {
            while bytes.len() < len {
                let fetch = Fetch {
                    group: self.group,
                    stream,
                    start: offsets.start + bytes.len() as u64,
                    end: offsets.end,
                };
                match self.keyspaces.rpc().call(peer, &FETCH, &fetch, PEER_TIMEOUT).await {
                    Ok(Some(piece)) => bytes.extend_from_slice(&piece),
                    Ok(None) => break,
                    Err(error) => {
                        tracing::info!(%peer, %error, "cannot fetch what a follower has missed from this host");
                        break;
                    }
                }
            }
        }
        (bytes.len() == len).then_some(bytes)
    }

    fn peers(&self) -> impl Iterator<Item = NodeId> + Send {
        let node = self.shard.node();
        node.voters().0.into_iter().filter(|host| *host != node.id())
    }
}
