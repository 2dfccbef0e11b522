//! Local directories for what is fetched from a destination.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::TempDir;

use crate::{DestinationError, Result};

/// A temporary directory in `parent` that only this user can read.
///
/// # Errors
/// It cannot be created.
pub fn private_directory(parent: &Path) -> Result<TempDir> {
    let created = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
    created.map_err(|source| DestinationError::Scratch { path: parent.to_owned(), source })
}
