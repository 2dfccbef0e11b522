//! The tree below the layers: fjall's, or the encrypted one.

use std::path::Path;

use bytes::Bytes;
use encryption::{Key, Keyring};
use storage::{EngineError, RowOrTombstone, RowsAndTombstones, Scan, Space, View};

use super::encrypted::{self, EncryptedTree, EncryptedView};
use super::failure::damaged;
use super::layer::Layer;
use super::lsm::Lsm;
use super::lsm_view::LsmView;
use super::pace::Pace;
use super::verify;
use crate::conversion::{ConversionError, DirectoryState};

/// About what a load writes besides its rows. Asking for too much could make it wait for room that only its checkpoint would free.
const LOAD_OVERHEAD_BYTES: u64 = 128 << 10;

/// Each method is described at [`Lsm`].
pub(super) enum Tree {
    Plain(Box<Lsm>),
    Encrypted(EncryptedTree),
}

/// A tree as it was. Each method is described at [`LsmView`].
#[derive(Clone)]
pub(super) enum TreeView {
    Plain(LsmView),
    Encrypted(EncryptedView),
}

/// Rewrites the tree in `path` unless it has the current one of `keys`, and returns the key that it has then. A damaged tree stays as it
/// is: most of it may still be readable, and its owner decides when it can be given up.
pub(super) fn bring_under_key(path: &Path, keys: Option<&Keyring>) -> Result<Option<Key>, EngineError> {
    let conversion = match DirectoryState::examine(path, keys)? {
        DirectoryState::Ready(key) => return Ok(key),
        DirectoryState::Outdated(conversion) => conversion,
    };
    Ok(conversion.run_for_key(|draft| {
        let old = Tree::open(path, conversion.from.as_ref())?;
        EncryptedTree::open(draft, &conversion.to)?.load_all_of(&old.view())
    })?)
}

impl From<ConversionError> for EngineError {
    fn from(error: ConversionError) -> EngineError {
        EngineError { operation: "open", reason: error.to_string() }
    }
}

impl From<Lsm> for Tree {
    fn from(lsm: Lsm) -> Tree {
        Tree::Plain(Box::new(lsm))
    }
}

impl Tree {
    /// Opens or creates a tree that is known to be encrypted with `key`, or not to be encrypted.
    pub(super) fn open(path: &Path, key: Option<&Key>) -> Result<Tree, EngineError> {
        match key {
            Some(key) => EncryptedTree::open(path, key).map(Tree::Encrypted),
            None if encrypted::is_in(path) => {
                Err(damaged(format!("{} is encrypted, but has no file encrypted-with-ID", path.display())))
            }
            None => Lsm::open(path).map(Tree::from),
        }
    }

    pub(super) fn view(&self) -> TreeView {
        match self {
            Tree::Plain(tree) => TreeView::Plain(tree.view()),
            Tree::Encrypted(tree) => TreeView::Encrypted(tree.view()),
        }
    }

    pub(super) fn pace(&self) -> &Pace {
        match self {
            Tree::Plain(tree) => &tree.pace,
            Tree::Encrypted(tree) => &tree.pace,
        }
    }

    /// A load that fails ends the engine, so this waits for room first if its directory does that.
    pub(super) fn load(&self, layer: &Layer) -> Result<(), EngineError> {
        let needed = layer.data_bytes() + LOAD_OVERHEAD_BYTES;
        if !self.has_room(needed) {
            crate::full::wait(self.path(), &mut || self.has_room(needed));
        }
        match self {
            Tree::Plain(tree) => tree.load(layer),
            Tree::Encrypted(tree) => tree.load(layer),
        }
    }

    pub(super) fn clear(&self) -> Result<(), EngineError> {
        match self {
            Tree::Plain(tree) => tree.clear(),
            Tree::Encrypted(tree) => tree.clear(),
        }
    }

    pub(super) fn merge(&self) -> Result<bool, EngineError> {
        match self {
            // It would fail, and again after each start. The encrypted tree falls back to a smaller merge.
            Tree::Plain(tree) if tree.due_merge_bytes().is_some_and(|bytes| !self.has_room(bytes)) => {
                Ok(false)
            }
            Tree::Plain(tree) => tree.merge(),
            Tree::Encrypted(tree) => tree.merge(),
        }
    }

    pub(super) fn merge_fully(&self) -> Result<(), EngineError> {
        match self {
            Tree::Plain(tree) => tree.merge_fully(),
            Tree::Encrypted(tree) => tree.merge_fully(),
        }
    }

    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        let file_system = rustix::fs::statvfs(self.path()).ok().filter(|found| found.f_blocks > 0)?;
        Some(file_system.f_bavail.saturating_mul(file_system.f_frsize))
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.free_disk_bytes().is_none_or(|free| free >= bytes)
    }

    fn path(&self) -> &Path {
        match self {
            Tree::Plain(tree) => tree.path(),
            Tree::Encrypted(tree) => tree.path(),
        }
    }

    /// Frees the cached blocks of an encrypted tree. A plain one has no cache of its own.
    pub(super) fn release_cache(&self) {
        if let Tree::Encrypted(tree) = self {
            tree.release_cache();
        }
    }

    pub(super) fn replaced_tables(&self) -> usize {
        match self {
            Tree::Plain(tree) => tree.replaced_tables(),
            Tree::Encrypted(tree) => tree.replaced_tables(),
        }
    }

    /// See [`StateEngine::scrub`](super::StateEngine::scrub).
    pub(super) fn scrub(&self, go_on: &mut dyn FnMut(u64) -> bool) {
        match self {
            Tree::Plain(tree) => scrub_tables(tree, go_on),
            Tree::Encrypted(tree) => tree.scrub(go_on),
        }
    }
}

/// One table at a time: a view would keep every table that merges replace meanwhile.
fn scrub_tables(tree: &Lsm, mut go_on: &mut dyn FnMut(u64) -> bool) {
    let ids = tree.view().table_ids();
    for id in ids {
        let Some(table) = tree.view().table(id) else { continue };
        let verified = verify::table(&table, &mut go_on);
        if !matches!(verified.map_err(|error| tree.view().noted(error)), Ok(true)) {
            return;
        }
    }
}

impl TreeView {
    /// Lends `visit` each key of an ascending scan, with whether it is living, until that returns `false`.
    pub(super) fn visit_keys(
        &self,
        scan: Scan,
        mut visit: impl FnMut(&[u8], bool) -> bool,
    ) -> Result<(), EngineError> {
        if let TreeView::Plain(view) = self {
            return view.visit_keys(scan, visit);
        }
        for row in self.scan_with_tombstones(scan) {
            let (key, value) = row?;
            if !visit(&key, value.is_some()) {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn waiting(&self) -> usize {
        match self {
            TreeView::Plain(view) => view.waiting(),
            TreeView::Encrypted(view) => view.run_count(),
        }
    }

    /// The room without which the loads are never merged.
    pub(super) fn merge_bytes(&self) -> u64 {
        match self {
            TreeView::Plain(view) => view.merge_bytes(),
            TreeView::Encrypted(_) => 0,
        }
    }

    pub(super) fn damage(&self) -> Option<&EngineError> {
        match self {
            TreeView::Plain(view) => view.damage(),
            TreeView::Encrypted(view) => view.damage(),
        }
    }

    pub(super) fn size_bytes(&self) -> u64 {
        match self {
            TreeView::Plain(view) => view.size_bytes(),
            TreeView::Encrypted(view) => view.size_bytes(),
        }
    }
}

impl View for TreeView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            TreeView::Plain(view) => view.get(space, key),
            TreeView::Encrypted(view) => view.get(space, key),
        }
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        match self {
            TreeView::Plain(view) => view.scan(scan),
            TreeView::Encrypted(view) => view.scan(scan),
        }
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        match self {
            TreeView::Plain(view) => view.scan_with_tombstones(scan),
            TreeView::Encrypted(view) => view.scan_with_tombstones(scan),
        }
    }
}

/// Leaves a tombstone out of a scan.
pub(super) fn living(row: RowOrTombstone) -> Option<Result<(Bytes, Bytes), EngineError>> {
    row.map(|(key, value)| Some((key, value?))).transpose()
}

#[cfg(test)]
impl Tree {
    pub(super) fn levels(&self) -> Vec<u64> {
        let Tree::Plain(tree) = self else { panic!("an encrypted tree has no levels") };
        tree.levels()
    }
}
