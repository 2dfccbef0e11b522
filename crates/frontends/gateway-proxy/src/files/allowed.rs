//! The directories of `--allow-paths`. A user who may write routes must not be able to read the rest of the gateway's machine.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub(crate) struct AllowedPaths(Vec<PathBuf>);

/// Where a symbolic link may lead, beside the root that it is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    Nowhere,
    /// Into an allowed directory that does not contain the root. The one that does may hold other sites.
    ToOtherDirectories,
    ToAllDirectories,
}

impl AllowedPaths {
    /// Whether a link in `root` may lead to `target`. Both paths must be real. An entry for a single file, such as one with passwords,
    /// does not count.
    pub(crate) fn may_link(&self, links: Links, root: &Path, target: &Path) -> bool {
        let is_open = |directory: &PathBuf| match links {
            Links::Nowhere => false,
            Links::ToOtherDirectories => !root.starts_with(directory),
            Links::ToAllDirectories => true,
        };
        let directories = self.0.iter().filter_map(|directory| directory.canonicalize().ok());
        directories.filter(is_open).any(|directory| target.starts_with(&directory) && directory.is_dir())
    }

    pub(crate) fn new(directories: &[PathBuf]) -> AllowedPaths {
        let spellings = |path: &PathBuf| [std::path::absolute(path).ok(), path.canonicalize().ok()];
        AllowedPaths(directories.iter().flat_map(spellings).flatten().collect())
    }

    /// Whether `path` is within them as it is written. This touches no file, so a refusal does not tell what exists.
    pub(crate) fn may_name(&self, path: &Path) -> bool {
        self.0.iter().any(|directory| path.starts_with(directory))
    }

    /// The real path, or `None` if that is outside (AllowedFilesOnly). The directories are resolved anew, because deployments move links.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        if !self.may_name(path) {
            return Ok(None);
        }
        let real = path.canonicalize()?;
        let contains =
            |directory: &PathBuf| directory.canonicalize().is_ok_and(|directory| real.starts_with(directory));
        Ok(self.0.iter().any(contains).then_some(real))
    }
}
