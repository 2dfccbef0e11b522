//! Changing and listing directories.

use std::ffi::{CStr, c_char, c_int, c_uint};
use std::io;
use std::path::{Path, PathBuf};
use std::ptr::null_mut;

use disk_model::Names;
use libc::{AT_FDCWD, DIR, dirent64};

use super::files::{as_path, checked, or_errno, status};
use super::replace;
use crate::disk::{self, host};
use crate::kernel;

replace! {
    fn mkdir(path: *const c_char, mode: c_uint) -> c_int {
        let name = CStr::from_ptr(path);
        let created = change(AT_FDCWD, name, || real(path, mode), |names, entry| {
            names.create_directory(entry)?;
            checked(libc::chmod(path, mode & 0o755)).map(drop)
        });
        status(created.and_then(|()| kernel::with(|kernel| kernel.disks.forget_inode(as_path(name)))))
    }

    fn rmdir(path: *const c_char) -> c_int {
        unlinkat(AT_FDCWD, path, libc::AT_REMOVEDIR)
    }

    fn unlink(path: *const c_char) -> c_int {
        unlinkat(AT_FDCWD, path, 0)
    }

    fn unlinkat(directory: c_int, path: *const c_char, flags: c_int) -> c_int {
        let remove = if flags & libc::AT_REMOVEDIR == 0 { Names::remove } else { Names::remove_directory };
        status(change(directory, CStr::from_ptr(path), || real(directory, path, flags), remove))
    }

    fn linkat(from_dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char, flags: c_int) -> c_int {
        let link = || real(from_dir, from, to_dir, to, flags);
        status(change(to_dir, CStr::from_ptr(to), link, |names, to| checked(link()).map(|_| names.created(to))))
    }

    fn rename(from: *const c_char, to: *const c_char) -> c_int {
        renameat2(AT_FDCWD, from, AT_FDCWD, to, 0)
    }

    fn renameat(from_dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char) -> c_int {
        renameat2(from_dir, from, to_dir, to, 0)
    }

    fn renameat2(from_dir: c_int, from: *const c_char, to_dir: c_int, to: *const c_char, flags: c_uint) -> c_int {
        status(change(to_dir, CStr::from_ptr(to), || real(from_dir, from, to_dir, to, flags), |names, to| {
            let from = resolve_parent(from_dir, CStr::from_ptr(from))?.join(file_name(CStr::from_ptr(from)));
            match flags {
                libc::RENAME_EXCHANGE => names.exchange(&from, to),
                libc::RENAME_NOREPLACE if to.exists() => Err(io::Error::from_raw_os_error(libc::EEXIST)),
                _ => names.rename(&from, to),
            }
        }))
    }

    fn opendir(path: *const c_char) -> *mut DIR {
        or_errno(host::check_visible(as_path(CStr::from_ptr(path))).map(|()| real(path)), null_mut())
    }

    // Lists by the hash of the name, as ext4 does: the same on every host, and no order that a program could rely on.
    fn readdir64(directory: *mut DIR) -> *mut dirent64 {
        let entry = kernel::with(|kernel| {
            let (entries, read) = kernel.disks.listings.entry(directory.addr()).or_insert_with(|| {
                let mut entries: Vec<_> = std::iter::from_fn(|| copy_entry(real(directory))).collect();
                entries.sort_by_cached_key(|entry| xxhash_rust::xxh3::xxh3_64(CStr::from_ptr(entry.d_name.as_ptr()).to_bytes()));
                (entries, 0)
            });
            *read += 1;
            entries.get_mut(*read - 1).map(std::ptr::from_mut)
        });
        or_errno(entry.ok_or(io::Error::from_raw_os_error(0)), null_mut())
    }

    fn closedir(directory: *mut DIR) -> c_int {
        kernel::with(|kernel| {
            kernel.disks.listings.remove(&directory.addr());
            kernel.disks.closed(libc::dirfd(directory));
        });
        real(directory)
    }
}

/// Changes a directory entry: through the undo log if it is on a disk, and else on the host.
fn change(
    directory: c_int,
    path: &CStr,
    on_host: impl FnOnce() -> c_int,
    on_disk: impl FnOnce(&mut Names, &Path) -> io::Result<()>,
) -> io::Result<()> {
    kernel::with(|kernel| {
        let parent = resolve_parent(directory, path)?;
        match kernel.disks.volume_at(&parent) {
            Some(volume) => on_disk(&mut volume.names, &parent.join(file_name(path))),
            None => checked(on_host()).map(drop),
        }
    })
}

/// The host's canonical path of the directory that holds `path`.
fn resolve_parent(directory: c_int, path: &CStr) -> io::Result<PathBuf> {
    let base = if directory == AT_FDCWD { ".".into() } else { disk::path_of(directory) };
    base.join(as_path(path).parent().unwrap_or(as_path(path))).canonicalize()
}

fn file_name(path: &CStr) -> &std::ffi::OsStr {
    as_path(path).iter().next_back().unwrap_or_default()
}

/// Copies the name and type of an entry, but not the host's inode number.
///
/// # Safety
/// `entry` is what `readdir64` returned. It may be shorter than a `dirent64`, so it is read by field.
unsafe fn copy_entry(entry: *const dirent64) -> Option<dirent64> {
    (!entry.is_null()).then(|| unsafe {
        let mut copy: dirent64 = std::mem::zeroed();
        (copy.d_ino, copy.d_type) = (1, (*entry).d_type);
        libc::strcpy(copy.d_name.as_mut_ptr(), (&raw const (*entry).d_name).cast());
        copy
    })
}
