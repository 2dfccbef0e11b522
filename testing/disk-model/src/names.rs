//! Which file an inode number means, and what directories would look like without what is not synced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use types::Rng;

/// The inode number of the root directory.
pub const ROOT: u64 = 1;

/// The tree of names. Paths are those of the files below.
#[derive(Debug)]
pub struct Names {
    /// Where removed files wait until their removal is synced.
    trash: PathBuf,
    by_inode: BTreeMap<u64, PathBuf>,
    by_path: BTreeMap<PathBuf, u64>,
    next_inode: u64,
    next_trash: u64,
    /// What no sync of a directory has made durable, in order.
    unsynced: Vec<Change>,
}

/// One change of a directory that can be undone.
#[derive(Debug)]
enum Change {
    Created(PathBuf),
    CreatedDirectory(PathBuf),
    Removed { path: PathBuf, kept: PathBuf },
    Exchanged(PathBuf, PathBuf),
    Renamed { from: PathBuf, to: PathBuf, replaced: Option<PathBuf> },
}

impl Change {
    /// The directory entries that it changes.
    fn entries(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let (first, second) = match self {
            Change::Created(path) | Change::CreatedDirectory(path) | Change::Removed { path, .. } => {
                (path, None)
            }
            Change::Renamed { from, to, .. } | Change::Exchanged(from, to) => (from, Some(to)),
        };
        std::iter::once(first).chain(second)
    }

    /// What it has moved to the trash.
    fn into_kept(self) -> Option<PathBuf> {
        match self {
            Change::Removed { kept, .. } => Some(kept),
            Change::Renamed { replaced, .. } => replaced,
            _ => None,
        }
    }
}

impl Names {
    /// Tracks the tree below `root`. `trash` is an empty directory on the same file system.
    pub fn new(root: &Path, trash: &Path) -> Names {
        Names {
            trash: trash.to_owned(),
            by_inode: BTreeMap::from([(ROOT, root.to_owned())]),
            by_path: BTreeMap::from([(root.to_owned(), ROOT)]),
            next_inode: ROOT + 1,
            next_trash: 0,
            unsynced: Vec::new(),
        }
    }

    /// The file that an inode number means.
    pub fn path(&self, inode: u64) -> io::Result<PathBuf> {
        self.by_inode.get(&inode).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The inode number of a file, which it keeps for as long as it lives.
    pub fn inode(&mut self, path: &Path) -> u64 {
        if let Some(inode) = self.by_path.get(path) {
            return *inode;
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.bind(inode, path);
        inode
    }

    fn bind(&mut self, inode: u64, path: &Path) {
        self.by_inode.insert(inode, path.to_owned());
        self.by_path.insert(path.to_owned(), inode);
    }

    /// Records a file or link that the caller has created.
    pub fn created(&mut self, path: &Path) {
        self.unsynced.push(Change::Created(path.to_owned()));
    }

    /// `mkdir`.
    pub fn create_directory(&mut self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)?;
        self.unsynced.push(Change::CreatedDirectory(path.to_owned()));
        Ok(())
    }

    /// `unlink`.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        self.remove_entry(path)
    }

    /// `rmdir`.
    pub fn remove_directory(&mut self, path: &Path) -> io::Result<()> {
        if fs::read_dir(path)?.next().is_some() {
            return Err(Errno::NOTEMPTY.into());
        }
        self.remove_entry(path)
    }

    fn remove_entry(&mut self, path: &Path) -> io::Result<()> {
        let kept = self.put_aside(path)?;
        self.unsynced.push(Change::Removed { path: path.to_owned(), kept });
        Ok(())
    }

    /// `rename`.
    pub fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let replaces = if fs::symlink_metadata(from)?.is_dir() {
            fs::read_dir(to).is_ok_and(|mut entries| entries.next().is_none())
        } else {
            to.is_file()
        };
        let replaced = if replaces && from != to { Some(self.put_aside(to)?) } else { None };
        self.move_names(from, to)?;
        self.unsynced.push(Change::Renamed { from: from.to_owned(), to: to.to_owned(), replaced });
        Ok(())
    }

    /// `renameat2` with `RENAME_EXCHANGE`.
    pub fn exchange(&mut self, one: &Path, other: &Path) -> io::Result<()> {
        self.swap(one, other)?;
        self.unsynced.push(Change::Exchanged(one.to_owned(), other.to_owned()));
        Ok(())
    }

    /// Makes a directory's changes durable, with the earlier changes that they depend on: those of the same entries in other
    /// directories, and those that emptied a removed directory.
    pub fn sync(&mut self, directory: &Path) -> io::Result<()> {
        self.make_durable(Some(directory), BTreeSet::new())
    }

    /// Makes the changes in `directory` and those of `entries` durable, with the changes that they depend on.
    fn make_durable(&mut self, directory: Option<&Path>, mut entries: BTreeSet<PathBuf>) -> io::Result<()> {
        let mut removed = BTreeSet::<PathBuf>::new();
        for mut change in std::mem::take(&mut self.unsynced).into_iter().rev() {
            let is_synced = |parent: &Path| Some(parent) == directory || removed.contains(parent);
            if change.entries().any(|path| entries.contains(path) || path.parent().is_some_and(is_synced)) {
                entries.extend(change.entries().map(|path| path.clone()));
                removed.extend(change.into_kept());
            } else {
                self.unsynced.push(change);
            }
        }
        self.unsynced.reverse();
        removed.iter().try_for_each(|kept| self.destroy(kept))
    }

    /// Makes everything durable.
    pub fn settle(&mut self) -> io::Result<()> {
        std::mem::take(&mut self.unsynced)
            .into_iter()
            .filter_map(Change::into_kept)
            .try_for_each(|kept| self.destroy(&kept))
    }

    /// Undoes the last of what is not synced: all of it, or some.
    pub fn lose(&mut self, rng: &mut Rng) -> io::Result<()> {
        let kept = usize::try_from(rng.below(self.unsynced.len() as u64 + 1)).unwrap_or_default();
        let kept = if rng.below(3) == 0 { 0 } else { kept };
        while self.unsynced.len() > kept {
            if let Some(change) = self.unsynced.pop() {
                match self.undo(change) {
                    // The directory that it stood in is gone, durably.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    undone => undone?,
                }
            }
        }
        self.settle()
    }

    fn undo(&mut self, change: Change) -> io::Result<()> {
        match change {
            Change::Created(path) => self.put_aside(&path).and_then(|kept| self.destroy(&kept)),
            // What was synced inside it made it durable, and so the removal of an earlier directory with its name.
            Change::CreatedDirectory(path) => match fs::remove_dir(&path) {
                Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => Err(error),
                Err(_) => self.make_durable(None, BTreeSet::from([path])),
                Ok(()) => {
                    self.forget(&path);
                    Ok(())
                }
            },
            Change::Removed { path, kept } => self.move_names(&kept, &path),
            Change::Exchanged(one, other) => self.swap(&one, &other),
            Change::Renamed { from, to, replaced } => {
                self.move_names(&to, &from)?;
                replaced.map_or(Ok(()), |kept| self.move_names(&kept, &to))
            }
        }
    }

    fn swap(&mut self, one: &Path, other: &Path) -> io::Result<()> {
        fs::symlink_metadata(other)?;
        let kept = self.put_aside(one)?;
        self.move_names(other, one)?;
        self.move_names(&kept, other)
    }

    fn put_aside(&mut self, path: &Path) -> io::Result<PathBuf> {
        let kept = self.trash.join(self.next_trash.to_string());
        self.next_trash += 1;
        self.move_names(path, &kept)?;
        Ok(kept)
    }

    fn destroy(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).or_else(|_| fs::remove_dir(path))?;
        self.by_path.remove(path);
        Ok(())
    }

    fn forget(&mut self, path: &Path) {
        if let Some(inode) = self.by_path.remove(path) {
            self.by_inode.remove(&inode);
        }
    }

    fn move_names(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        // Unsynced changes inside a directory move with it.
        if to.is_dir() {
            for path in self.unsynced.iter_mut().flat_map(Change::entries).filter(|path| **path != from) {
                if let Ok(rest) = path.strip_prefix(from) {
                    *path = to.join(rest);
                }
            }
        }
        let moved: Vec<(PathBuf, u64)> = self
            .by_path
            .iter()
            .filter(|(path, _)| path.starts_with(from))
            .map(|(path, inode)| (path.clone(), *inode))
            .collect();
        for (path, inode) in moved {
            self.by_path.remove(&path);
            let rest = path.strip_prefix(from).unwrap_or(Path::new(""));
            let new = if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
            self.bind(inode, &new);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct World {
        directory: tempfile::TempDir,
        names: Names,
    }

    fn world() -> World {
        let directory = tempfile::tempdir().unwrap();
        let (root, trash) = (directory.path().join("root"), directory.path().join("trash"));
        fs::create_dir(&root).unwrap();
        fs::create_dir(&trash).unwrap();
        World { names: Names::new(&root, &trash), directory }
    }

    impl World {
        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join("root").join(name)
        }
        fn write(&mut self, name: &str, content: &str) {
            let path = self.path(name);
            fs::write(&path, content).unwrap();
            self.names.created(&path);
        }
        fn sync(&mut self) {
            self.names.sync(&self.directory.path().join("root")).unwrap();
        }
        /// Loses power with throws that keep nothing.
        fn lose_all(&mut self) {
            let seed = (0..).find(|seed| {
                let mut rng = Rng::new(*seed);
                rng.below(self.names.unsynced.len() as u64 + 1);
                rng.below(3) == 0
            });
            self.names.lose(&mut Rng::new(seed.unwrap())).unwrap();
        }
        fn read(&self, name: &str) -> Option<String> {
            fs::read_to_string(self.path(name)).ok()
        }
    }

    #[test]
    fn without_a_sync_of_the_directory_everything_is_as_before() {
        let mut world = world();
        world.write("a", "old a");
        world.write("b", "old b");
        world.write("c", "old c");
        world.sync();
        world.write("a.new", "new a");
        world.names.rename(&world.path("a.new"), &world.path("a")).unwrap();
        world.names.remove(&world.path("b")).unwrap();
        world.names.rename(&world.path("c"), &world.path("d")).unwrap();
        world.lose_all();
        assert_eq!(world.read("a").as_deref(), Some("old a"));
        assert_eq!(world.read("b").as_deref(), Some("old b"));
        assert_eq!(world.read("c").as_deref(), Some("old c"));
        assert_eq!((world.read("a.new"), world.read("d")), (None, None));
    }

    #[test]
    fn what_was_synced_stays() {
        let mut world = world();
        world.write("a", "1");
        world.names.rename(&world.path("a"), &world.path("b")).unwrap();
        world.sync();
        world.lose_all();
        assert_eq!(world.read("b").as_deref(), Some("1"));
        assert_eq!(fs::read_dir(world.directory.path().join("trash")).unwrap().count(), 0);
    }

    #[test]
    fn what_stood_in_a_directory_whose_removal_was_synced_stays_away() {
        let mut world = world();
        world.names.create_directory(&world.path("d")).unwrap();
        world.write("d/f", "1");
        world.names.remove(&world.path("d/f")).unwrap();
        world.names.remove_directory(&world.path("d")).unwrap();
        world.sync();
        world.lose_all();
        assert!(!world.path("d").exists());
    }

    #[test]
    fn a_removed_directory_stays_away_if_its_successor_was_synced() {
        let mut world = world();
        world.names.create_directory(&world.path("d")).unwrap();
        world.write("d/old", "1");
        world.names.settle().unwrap();
        world.names.remove(&world.path("d/old")).unwrap();
        world.names.remove_directory(&world.path("d")).unwrap();
        world.names.create_directory(&world.path("d")).unwrap();
        world.write("d/new", "2");
        world.names.sync(&world.path("d")).unwrap();
        world.lose_all();
        assert_eq!((world.read("d/old"), world.read("d/new").as_deref()), (None, Some("2")));
    }

    #[test]
    fn unsynced_entries_move_with_their_directory() {
        let mut world = world();
        for directory in ["a", "b"] {
            world.names.create_directory(&world.path(directory)).unwrap();
            world.write(&format!("{directory}/f"), directory);
        }
        world.names.sync(&world.path("a")).unwrap();
        world.names.exchange(&world.path("a"), &world.path("b")).unwrap();
        world.sync();
        world.lose_all();
        assert_eq!((world.read("a/f"), world.read("b/f").as_deref()), (None, Some("a")));
    }

    #[test]
    fn a_synced_rename_is_not_undone_by_an_earlier_removal_of_its_target() {
        let mut world = world();
        world.names.create_directory(&world.path("d")).unwrap();
        world.write("d/f", "old");
        world.write("f", "new");
        world.names.settle().unwrap();
        world.names.remove(&world.path("d/f")).unwrap();
        world.names.rename(&world.path("f"), &world.path("d/f")).unwrap();
        world.sync();
        world.lose_all();
        assert_eq!(world.read("d/f").as_deref(), Some("new"));
    }

    #[test]
    fn an_inode_follows_its_file() {
        let mut world = world();
        world.write("a", "1");
        let inode = world.names.inode(&world.path("a"));
        world.names.rename(&world.path("a"), &world.path("b")).unwrap();
        assert_eq!(world.names.path(inode).unwrap(), world.path("b"));
        assert_ne!(world.names.inode(&world.path("a")), inode);
        world.names.remove(&world.path("b")).unwrap();
        assert_eq!(fs::read_to_string(world.names.path(inode).unwrap()).unwrap(), "1");
    }
}
