//! A checkpoint of a running replica, held within the [memory budget](budget::memory::View).
//!
//! ```text
//!   a view of the state ──its reader is slow, and writes have replaced much──▶ the other chunks, in member/spilled/<random>/N
//! ```
//!
//! The budget revokes a view that pins too much, and the next attempt over the same narrow link would fare no better. So a checkpoint
//! for another party is *spilled* long before that: it is written out at the disk's speed, and read from there. No restart needs the files.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use budget::memory::{Churn, Revoked, View, ViewOwner};
use bytes::Bytes;
use encryption::Keyring;
use sim_hooks::{knob, planted, reached};
use state_machine::{CheckpointWriter, Fatal, Snapshot, StagedChunks};
use types::{Epoch, Slot, with_sources};

use crate::staging::Staged;

const DIRECTORY: &str = "spilled";

/// The operation that an error names if only the checkpoint is lost, and the state is intact.
const KEEP: &str = "keep a checkpoint";

/// A checkpoint is spilled once it pins one part in this many of its state.
const SPILL_SHARE: u64 = 16;

/// A transfer repeats only the chunks in its window, which is narrower.
const REPEATED_CHUNKS_MAX: u64 = 16;

knob! {
    /// A view that pins no more is left alone.
    const NEGLIGIBLE_BYTES: u64 = 4 << 20, simulated: 1..=8 << 10;
}

type Writer = CheckpointWriter<Box<dyn Snapshot>>;

/// Opens the views of one replica.
#[derive(Default)]
pub(crate) struct Views {
    pub(crate) churn: Arc<Churn>,
    site: Option<Arc<SpillSite>>,
}

struct SpillSite {
    member_dir: PathBuf,
    keys: Option<Keyring>,
}

/// A checkpoint of any machine. Its methods block.
pub struct Checkpoint {
    at: (Slot, Epoch),
    membership: Option<Bytes>,
    content: Content,
}

enum Content {
    /// Without a site it is never spilled.
    Viewed {
        view: View<Writer>,
        site: Option<Arc<SpillSite>>,
    },
    Spilled(Spilled),
}

struct Spilled {
    files: Staged,
    last: u64,
}

/// Whether a checkpoint was given up. Another can be taken.
pub(crate) fn is_lost(error: &Fatal) -> bool {
    error.operation == KEEP
}

impl Views {
    /// For a replica that may spill into its directory. Removes what an earlier run has left there.
    pub(crate) fn spilling(member_dir: &Path, keys: Option<Keyring>) -> Views {
        drop(Spilled { files: Staged::files(member_dir.join(DIRECTORY), None), last: 0 });
        Views {
            churn: Arc::default(),
            site: Some(Arc::new(SpillSite { member_dir: member_dir.to_owned(), keys })),
        }
    }

    pub(crate) fn open(&self, owner: ViewOwner, writer: Writer) -> Checkpoint {
        let (at, membership) = (writer.at(), writer.membership());
        let view = View::open(owner, std::slice::from_ref(&self.churn), writer);
        let site = self.site.clone().filter(|_| owner != ViewOwner::Checkpoint);
        Checkpoint { at, membership, content: Content::Viewed { view, site } }
    }

    /// Call it before the state is replaced. Any view would keep all of the old one.
    pub(crate) fn release_state(&self) {
        if self.churn.size_bytes() > NEGLIGIBLE_BYTES.get() {
            reached!("a replica revokes its views before it loads a peer's state");
            self.churn.revoke_views();
        }
        self.churn.record(0, 0);
    }
}

impl Checkpoint {
    /// The last slot whose effect it holds, and the epoch of that slot's entry.
    pub fn at(&self) -> (Slot, Epoch) {
        self.at
    }

    /// See [`CheckpointWriter::chunk`]. Only the latest chunks may be asked for again.
    ///
    /// # Errors
    /// The state cannot be read, or the checkpoint was given up; likewise below.
    pub fn chunk(&mut self, index: u64) -> Result<Option<(Bytes, bool)>, Fatal> {
        self.spill_if_due(index);
        match &mut self.content {
            Content::Viewed { view, .. } => view.with(|writer| writer.chunk(index)).map_err(lost)?,
            Content::Spilled(spilled) if index > spilled.last => Ok(None),
            Content::Spilled(Spilled { files, last }) => {
                let chunk =
                    files.read(index).ok_or_else(|| lost(format_args!("chunk {index} is not on disk")))?;
                planted!(SpillEndsEarly => return Ok(Some((chunk, true))));
                Ok(Some((chunk, index == *last)))
            }
        }
    }

    /// See [`Snapshot::digest`]. Only before the first chunk is read.
    ///
    /// # Errors
    /// As for [`chunk`](Checkpoint::chunk).
    pub fn digest(&self, mut goes_on: impl FnMut(u64) -> bool) -> Result<Option<u128>, Fatal> {
        let view = self.view()?;
        let digest = view.with(|writer| writer.digest(|bytes| !view.is_revoked() && goes_on(bytes)));
        match digest.map_err(lost)?? {
            None if view.is_revoked() => Err(lost(Revoked)),
            digest => Ok(digest),
        }
    }

    /// See [`CheckpointWriter::mirrored_digest`]. Only before the first chunk is read.
    ///
    /// # Errors
    /// As for [`chunk`](Checkpoint::chunk).
    pub fn mirrored_digest(&self) -> Result<u128, Fatal> {
        self.view()?.with(|writer| writer.mirrored_digest()).map_err(lost)?
    }

    /// The payload of the latest membership entry up to its slot.
    pub(crate) fn membership(&self) -> Option<Bytes> {
        self.membership.clone()
    }

    /// Whether it pins more than one part in `share` of its state.
    pub(crate) fn pins_over(&self, share: u64) -> bool {
        matches!(&self.content, Content::Viewed { view, .. } if view.pinned_bytes() > view.size_bytes() / share)
    }

    fn view(&self) -> Result<&View<Writer>, Fatal> {
        match &self.content {
            Content::Viewed { view, .. } => Ok(view),
            Content::Spilled(_) => Err(lost("only its chunks are left")),
        }
    }

    /// It tries once. The view stays if that fails.
    fn spill_if_due(&mut self, index: u64) {
        let is_due = self.pins_over(SPILL_SHARE);
        let Content::Viewed { view, site } = &mut self.content else { return };
        let Some(site) = site.take_if(|_| is_due && view.pinned_bytes() > NEGLIGIBLE_BYTES.get()) else {
            return;
        };
        match site.spill(view, index.saturating_sub(REPEATED_CHUNKS_MAX)) {
            Ok(spilled) => {
                reached!("a checkpoint for a slow reader is spilled to disk");
                self.content = Content::Spilled(spilled);
            }
            Err(error) => tracing::info!("a checkpoint that is being sent stays in memory: {}", error.reason),
        }
    }
}

impl SpillSite {
    fn spill(&self, view: &View<Writer>, first: u64) -> Result<Spilled, Fatal> {
        let directory = self.member_dir.join(DIRECTORY).join(rand::random::<u64>().to_string());
        let mut spilled = Spilled { files: Staged::files(directory, self.keys.as_ref()), last: first };
        loop {
            // A checkpoint can outlive its replica, and must not bring the directory back.
            if !has_spare_disk(view.size_bytes()) || !self.member_dir.exists() {
                return Err(lost("the disk has no room for it"));
            }
            let read = view.with(|writer| writer.chunk(spilled.last)).map_err(lost)??;
            let (chunk, is_last) = read.ok_or_else(|| lost("its chunks are not read in order"))?;
            spilled.files.put(spilled.last, chunk).map_err(|error| lost(with_sources(&error)))?;
            if is_last {
                return Ok(spilled);
            }
            spilled.last += 1;
        }
    }
}

/// Whether a replica of `state_bytes` may keep files that are optional. The next checkpoints, and the logs until then, come first.
pub(crate) fn has_spare_disk(state_bytes: u64) -> bool {
    let needed = 2 * state_bytes.max(budget::memory::footprint().keyspace_bytes);
    budget::disk::room().is_none_or(|room| room > needed)
}

fn lost(reason: impl fmt::Display) -> Fatal {
    Fatal { operation: KEEP, reason: reason.to_string() }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        if let Err(error) = self.files.clear() {
            tracing::warn!(
                "the files of a spilled checkpoint stay until the next start: {}",
                with_sources(&error)
            );
        }
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("at", &self.at).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use state_machine::{Applier, Header};

    use super::*;
    use crate::toy::Toy;

    const STATE_BYTES: u64 = 64 << 20;

    #[test]
    fn a_spilled_checkpoint_has_the_same_chunks_and_needs_no_view() {
        crate::planted::tests::plant_if_asked();
        let directory = tempfile::tempdir().unwrap();
        let views = Views::spilling(directory.path(), None);
        let applier =
            Applier::new(Toy::with((0..40).map(|number| vec![number].into()).collect()), Header::default());
        let writer = || applier.checkpoint().unwrap().with_chunk_bytes(1).boxed();
        views.churn.record(0, STATE_BYTES);
        let [mut slow, mut unread] = [(); 2].map(|()| views.open(ViewOwner::Transfer, writer()));
        let mut plain = writer();
        let mut assert_alike = |indexes: std::ops::Range<u64>| {
            indexes.for_each(|index| assert_eq!(slow.chunk(index).unwrap(), plain.chunk(index).unwrap()));
        };
        assert_alike(0..30);
        views.churn.record(STATE_BYTES / 8, STATE_BYTES);
        assert_alike(30..31);
        views.release_state();
        assert_alike(26..43);
        assert!(is_lost(&unread.chunk(0).unwrap_err()) && is_lost(&unread.digest(|_| true).unwrap_err()));

        drop(slow);
        assert_eq!(std::fs::read_dir(directory.path().join(DIRECTORY)).unwrap().count(), 0);
    }
}
