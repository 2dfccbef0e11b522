//! The directories whose engines are open in this process. An engine and its views remove tables by path, so a second engine must wait
//! until they are gone.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use types::sync::lock;

use super::BufferedView;
use super::row_cache::RowCache;

sim_hooks::process_local! {
    /// An engine and each of its views hold its row cache, and drop it after their tables.
    static OPEN: Mutex<Vec<(PathBuf, Weak<RowCache>)>> = Mutex::new(Vec::new());
}

pub(super) fn record(path: &Path, view: &BufferedView) {
    let mut open = lock(&OPEN);
    open.retain(|(_, cache)| cache.strong_count() > 0);
    open.push((path.to_owned(), Arc::downgrade(&view.cache)));
}

/// Whether an engine in or below `directory`, or a view of one, is left in this process.
pub fn is_in_use(directory: &Path) -> bool {
    let open = lock(&OPEN);
    open.iter().any(|(path, cache)| path.starts_with(directory) && cache.strong_count() > 0)
}

#[cfg(test)]
mod tests {
    use storage::Engine;

    use super::*;

    #[test]
    fn a_directory_is_in_use_until_the_last_view_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let engine = crate::StateEngine::open(&dir.path().join("state")).unwrap();
        engine.clear().unwrap();
        let view = engine.view();
        drop(engine);
        assert!(is_in_use(dir.path()));
        drop(view);
        assert!(!is_in_use(dir.path()));
    }
}
