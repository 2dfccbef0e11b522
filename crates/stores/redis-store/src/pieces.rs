//! A long stream of bytes that is produced on demand, and handed out in pieces.

use budget::memory::{Buffer, View, ViewOwner};
use bytes::Bytes;
use redis_machine::reshard::SlotSet;

use crate::shard::{RunError, Shard};

sim_hooks::knob! {
    /// The most that one answer to another member holds.
    pub(crate) const PIECE_BYTES: usize = 1 << 20, simulated: 2_048..=65_536;
}

type Chunks = Box<dyn Iterator<Item = Vec<u8>> + Send>;

pub(crate) struct Pieces {
    rest: Bytes,
    further: Option<View<Chunks>>,
    _held: Buffer,
}

/// Which part of an RDB file a shard is asked for.
#[derive(Clone, Debug)]
pub(crate) struct ExportScope {
    /// The shard's slots, unless it knows better from a reshard.
    pub(crate) assumed: SlotSet,
    /// The slots to take if the shard owns them.
    pub(crate) wanted: SlotSet,
    pub(crate) has_preamble: bool,
}

types::wire_fields! { ExportScope { assumed, wanted, has_preamble } }

impl Pieces {
    pub(crate) fn of(bytes: Bytes) -> Pieces {
        Pieces { _held: Buffer::of(bytes.len()), rest: bytes, further: None }
    }

    /// A shard's keys with everything that was acknowledged before this call, and the slots that they cover.
    pub(crate) async fn export(shard: &Shard, scope: &ExportScope) -> Result<(SlotSet, Pieces), RunError> {
        shard.barrier().await?;
        Pieces::of_replica(shard, scope).await
    }

    /// The same, as this member has applied them.
    pub(crate) async fn of_replica(
        shard: &Shard,
        scope: &ExportScope,
    ) -> Result<(SlotSet, Pieces), RunError> {
        let export = shard.inspect_keys(|state| state.export()).await?;
        Ok(Pieces::of_state(export, scope, |chunks| {
            View::open(ViewOwner::Backup, &[shard.node().churn()], chunks)
        }))
    }

    /// The keys of a state, and the slots that they cover. `hold` makes the view in which the state is kept.
    pub(crate) fn of_state(
        export: redis_machine::Export,
        scope: &ExportScope,
        hold: impl FnOnce(Chunks) -> View<Chunks>,
    ) -> (SlotSet, Pieces) {
        let slots = export.owned().unwrap_or(&scope.assumed).intersection(&scope.wanted);
        let rest = if scope.has_preamble { export.preamble().into() } else { Bytes::new() };
        let further = hold(Box::new(export.into_keys(&slots)));
        (slots, Pieces { rest, further: Some(further), _held: Buffer::default() })
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.rest.is_empty() && self.further.is_none()
    }

    /// The next piece; empty at the end.
    pub(crate) async fn next(&mut self) -> Result<Bytes, RunError> {
        while self.rest.is_empty()
            && let Some(chunks) = self.further.take()
        {
            let produced = serving::spawn_blocking(move || (chunks.with(Iterator::next), chunks)).await;
            let (chunk, chunks) = produced.map_err(|error| RunError::Unavailable(error.to_string()))?;
            // A revoked view stays, so that a further call fails too and is not taken for the end.
            self.further = Some(chunks);
            match chunk.map_err(|error| RunError::Unavailable(error.to_string()))? {
                Some(chunk) => self.rest = chunk.into(),
                None => self.further = None,
            }
        }
        Ok(self.rest.split_to(self.rest.len().min(PIECE_BYTES.get())))
    }
}
