//! Puts an RDB file together from all shards of a keyspace, wherever they run.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use keyspaces::{Keyspace, Keyspaces};
use redis::RdbTrailer;
use redis::reshard::{SlotRange, SlotSet};
use service_kit::Host;

use crate::layout::layout_of;
use crate::link::{Download, Link};
use crate::pieces::ExportScope;
use crate::shard::{RunError, TIMEOUT};

/// Before the shards are asked again for slots that were between two of them.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// An RDB file that is produced as it is read. Each slot is in it once, as it was at some moment during [`RdbExport::open`].
pub struct RdbExport {
    parts: VecDeque<Download>,
    trailer: Option<RdbTrailer>,
}

impl RdbExport {
    /// Takes a snapshot of every shard.
    ///
    /// # Errors
    /// A shard is not available, or the keyspace was deleted.
    pub async fn open(
        host: &Host,
        keyspaces: &Keyspaces,
        keyspace: &Keyspace,
    ) -> Result<RdbExport, RunError> {
        let (mut parts, mut missing, started) =
            (VecDeque::new(), SlotSet::from(SlotRange::ALL), Instant::now());
        let (mut keyspace, mut is_first_round) = (keyspace.clone(), true);
        loop {
            let layout =
                layout_of(&keyspace).ok_or_else(|| unavailable("the keyspace's layout cannot be read"))?;
            for shard in 0..layout.shard_count() {
                let (assumed, has_preamble) = (layout.map.slots_of(shard), parts.is_empty());
                // A shard that has lost its latest writes may still claim slots that have left it, so the layout's choice comes first.
                let wanted = if is_first_round { missing.intersection(&assumed) } else { missing.clone() };
                let scope = ExportScope { assumed, wanted, has_preamble };
                let (slots, part) = Link::new(host, keyspaces, &keyspace, shard, None).export(&scope).await?;
                missing = missing.without(&slots);
                if has_preamble || !slots.is_empty() {
                    parts.push_back(part);
                }
                if missing.is_empty() {
                    return Ok(RdbExport { parts, trailer: Some(RdbTrailer::default()) });
                }
            }
            if started.elapsed() > 2 * TIMEOUT {
                return Err(unavailable("some slots are between two shards, because a reshard is held up"));
            }
            is_first_round = false;
            tokio::time::sleep(RETRY_INTERVAL).await;
            let catalog = keyspaces.catalog();
            let current = catalog
                .keyspace(&keyspace.name)
                .filter(|it| it.groups.first().is_some_and(|it| it.id == keyspace.groups[0].id));
            keyspace = current.ok_or_else(|| unavailable("the keyspace was deleted"))?.clone();
        }
    }

    /// The next bytes of the file; `None` at its end.
    ///
    /// # Errors
    /// The member that holds a snapshot does not answer.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, RunError> {
        while let Some((part, trailer)) = self.parts.front_mut().zip(self.trailer.as_mut()) {
            let piece = part.next().await?;
            if !piece.is_empty() {
                trailer.follow(&piece);
                return Ok(Some(piece));
            }
            self.parts.pop_front();
        }
        Ok(self.trailer.take().map(|trailer| trailer.finish().into()))
    }
}

fn unavailable(reason: &str) -> RunError {
    RunError::Unavailable(reason.to_owned())
}
