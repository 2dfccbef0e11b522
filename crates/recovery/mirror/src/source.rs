//! What a mirror follows: a running cluster, or its archive.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use keyspaces::GroupId;
use keyspaces::fork::HistoryId;
use recovery_core::mirror::{Part, Role};
use types::{Slot, Wire};

use crate::archived::Archived;
use crate::driver::Session;
use crate::live::Live;
use crate::protocol::{self, Cursor, Fetch, Fetched, Messages, RingRequest, decode};
use crate::{Mirror, Result};

pub(crate) enum Source {
    Live(Arc<Live>),
    Archived(Box<Archived>),
}

/// A checkpoint of one group.
pub(crate) struct Base {
    pub(crate) cursor: Cursor,
    /// `None` stands for the empty state.
    pub(crate) chunks: Option<Messages>,
}

/// One pass over a keyspace without a log.
pub(crate) struct Pass {
    /// Each `Page`.
    pub(crate) pages: Messages,
    /// The time of the archive's copy that they come from. `None` for a running cluster.
    pub(crate) copy_ms: Option<i64>,
}

impl Mirror {
    /// The other cluster of `role`, with the stored login and the members that were learned.
    pub(crate) async fn peer(&self, role: &Role) -> Result<Live> {
        let relay = self.relay()?;
        let login = relay.login().await?;
        let mut peer = Live::new(self, &[role.peer.clone(), relay.source_members(role)?].concat(), login);
        peer.log = HistoryId(role.log);
        Ok(peer)
    }

    pub(crate) async fn source(&self, role: &Role) -> Result<Source> {
        Ok(match role.has_live_peer() {
            true => Source::Live(Arc::new(self.peer(role).await?)),
            false => Source::Archived(Box::new(Archived::open(self, &role.peer.concat()).await?)),
        })
    }
}

impl Source {
    /// Between two cuts. Each cut of a running cluster delays its writes for a round trip between its members.
    pub(crate) fn cut_period(&self) -> Duration {
        match self {
            Source::Live(_) => Duration::from_millis(400),
            Source::Archived(_) => Duration::from_secs(2),
        }
    }

    pub(crate) async fn fetch(&self, request: &Fetch) -> Result<Fetched> {
        match self {
            Source::Live(live) => live.call(protocol::FETCH, request).await,
            Source::Archived(archived) => archived.fetch(request).await,
        }
    }

    /// A running cluster's checkpoint is at `slot` or later. An archive's is at or before its newest cut.
    pub(crate) async fn base(&self, mut request: Fetch, group: GroupId, slot: Slot) -> Result<Base> {
        let live = match self {
            Source::Live(live) => live,
            Source::Archived(archived) => return archived.base(group),
        };
        request.cursors.push(Cursor { group, slot, fingerprint: None });
        let mut chunks = live.stream(protocol::BASE, request.to_bytes()).await?;
        let slot = decode(chunks.try_next().await?.unwrap_or_default())?;
        Ok(Base { cursor: Cursor { group, slot, fingerprint: None }, chunks: Some(chunks) })
    }

    pub(crate) async fn pass(&self, session: &Session, ring: &Part) -> Result<Pass> {
        match self {
            Source::Live(live) => {
                let request = RingRequest { timeline: session.role.timeline, ring: ring.clone() };
                Ok(Pass { pages: live.stream(protocol::PAGES, request.to_bytes()).await?, copy_ms: None })
            }
            Source::Archived(archived) => {
                let copy = archived.copy(ring)?;
                let copy_ms = Some(copy.time_ms);
                Ok(Pass { pages: session.mirror.archived_pages(&ring.shard.keyspace, copy)?, copy_ms })
            }
        }
    }
}
