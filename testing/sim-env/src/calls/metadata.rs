//! What a process learns about files, file systems and its limits. None of it depends on the host.

use std::ffi::{CStr, c_char, c_int, c_uint};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::null_mut;

use super::files::{as_path, checked, or_errno, status};
use super::replace;
use crate::clock::Clock;
use crate::control::OPEN_FILES_MAX;
use crate::disk::{self, host};
use crate::kernel;

const BLOCK_BYTES: u64 = 4096;
const DISK_BYTES: u64 = 64 << 30;
/// Unless a fault limits the room.
const FREE_BYTES: u64 = 48 << 30;
const INODES: u64 = 4 << 20;

replace! {
    // The standard library makes every `stat` through this call.
    fn statx(directory: c_int, path: *const c_char, flags: c_int, mask: c_uint, out: *mut libc::statx) -> c_int {
        // The standard library tests for this call with a null pointer.
        if !path.is_null() {
            disk::await_share(as_path(CStr::from_ptr(path)));
        }
        status(kernel::with(|kernel| {
            checked(real(directory, path, flags, mask, out))?;
            // Linux gives the number of open files as the size of this directory.
            if CStr::from_ptr(path) == c"/proc/self/fd" && let Some(count) = kernel.machines[kernel.machine()].open_files {
                (*out).stx_size = count;
                return Ok(());
            }
            host::check_visible(as_path(CStr::from_ptr(path)))?;
            let out = &mut *out;
            if u32::from(out.stx_mode) & libc::S_IFMT == libc::S_IFDIR {
                (out.stx_size, out.stx_nlink) = (BLOCK_BYTES, 1);
            }
            let inode = *kernel.disks.inode(out.stx_ino, out.stx_size);
            (out.stx_ino, out.stx_dev_major, out.stx_dev_minor) = (inode.number, 8, 0);
            out.stx_blksize = BLOCK_BYTES as u32;
            out.stx_blocks = inode.allocated.min(out.stx_size).next_multiple_of(BLOCK_BYTES) / 512;
            let modified = Clock::default().wall(inode.modified);
            for time in [&mut out.stx_atime, &mut out.stx_btime, &mut out.stx_ctime, &mut out.stx_mtime] {
                (time.tv_sec, time.tv_nsec) = (modified.as_secs().cast_signed(), modified.subsec_nanos());
            }
            Ok(())
        }))
    }

    fn statvfs64(path: *const c_char, out: *mut libc::statvfs64) -> c_int {
        status(free_blocks(CStr::from_ptr(path)).map(|free| {
            out.write_bytes(0, 1);
            let out = &mut *out;
            (out.f_bsize, out.f_frsize) = (BLOCK_BYTES, BLOCK_BYTES);
            let is_out = kernel::with(|kernel| kernel.disks.is_out_of_inodes(kernel.machine()));
            let inodes = if is_out { 0 } else { INODES };
            (out.f_files, out.f_ffree, out.f_favail) = (INODES, inodes, inodes);
            (out.f_blocks, out.f_bfree, out.f_bavail) = (DISK_BYTES / BLOCK_BYTES, free, free);
        }))
    }

    fn statfs64(path: *const c_char, out: *mut libc::statfs64) -> c_int {
        status(free_blocks(CStr::from_ptr(path)).map(|free| {
            out.write_bytes(0, 1);
            let out = &mut *out;
            (out.f_type, out.f_bsize) = (libc::EXT4_SUPER_MAGIC, BLOCK_BYTES.cast_signed());
            (out.f_blocks, out.f_bfree, out.f_bavail) = (DISK_BYTES / BLOCK_BYTES, free, free);
        }))
    }

    fn getrlimit64(resource: c_uint, out: *mut libc::rlimit64) -> c_int {
        let limit = if resource == libc::RLIMIT_NOFILE { OPEN_FILES_MAX } else { libc::RLIM64_INFINITY };
        out.write(libc::rlimit64 { rlim_cur: limit, rlim_max: limit });
        0
    }

    fn setrlimit64(resource: c_uint, limit: *const libc::rlimit64) -> c_int {
        0
    }

    fn getcwd(out: *mut c_char, capacity: usize) -> *mut c_char {
        or_errno(return_path(Path::new(host::WORKING_DIRECTORY), out, capacity), null_mut())
    }

    fn realpath(path: *const c_char, out: *mut c_char) -> *mut c_char {
        disk::await_share(as_path(CStr::from_ptr(path)));
        let path = kernel::with(|_| host::canonicalize(as_path(CStr::from_ptr(path))));
        or_errno(path.and_then(|path| return_path(&path, out, libc::PATH_MAX as usize)), null_mut())
    }
}

fn free_blocks(path: &CStr) -> io::Result<u64> {
    disk::await_share(as_path(path));
    kernel::with(|kernel| {
        let volume = kernel.disks.volume_at(&as_path(path).canonicalize()?);
        Ok(volume.and_then(|volume| volume.faults.room).unwrap_or(FREE_BYTES) / BLOCK_BYTES)
    })
}

/// Copies a path to `out`, or to memory from `malloc` if `out` is null.
///
/// # Safety
/// `out` is null or has `capacity` bytes.
unsafe fn return_path(path: &Path, out: *mut c_char, capacity: usize) -> io::Result<*mut c_char> {
    let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    if out.is_null() {
        Ok(unsafe { libc::strdup(path.as_ptr()) })
    } else if path.count_bytes() < capacity {
        Ok(unsafe { libc::strcpy(out, path.as_ptr()) })
    } else {
        Err(io::Error::from_raw_os_error(libc::ERANGE))
    }
}
