//! Opening, writing, syncing and locking files.

use std::ffi::{CStr, OsStr, c_char, c_int, c_uint, c_void};
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd, IntoRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{fail, replace};
use crate::disk::{self, host};
use crate::kernel;

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        or_errno(open_file(libc::AT_FDCWD, CStr::from_ptr(path), flags, mode), -1)
    }

    fn openat64(directory: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        or_errno(open_file(directory, CStr::from_ptr(path), flags, mode), -1)
    }

    fn pread64(fd: c_int, buffer: *mut c_void, len: usize, offset: i64) -> isize {
        let read = real(fd, buffer, len, offset);
        if read > 0 {
            let bytes = std::slice::from_raw_parts_mut(buffer.cast(), read.cast_unsigned());
            kernel::with(|kernel| {
                if let Some(volume) = kernel.disks.volume_of(fd) {
                    volume.faults.corrupt_read(bytes, &mut kernel.rng);
                }
            });
        }
        read
    }

    fn pwrite64(fd: c_int, buffer: *const c_void, len: usize, offset: i64) -> isize {
        let written = write_at(fd, std::slice::from_raw_parts(buffer.cast(), len), offset.cast_unsigned());
        or_errno(written.map(|()| len.cast_signed()), -1)
    }

    fn ftruncate64(fd: c_int, len: i64) -> c_int {
        status(kernel::with(|kernel| kernel.disks.truncate(fd, len.cast_unsigned(), kernel.now)))
    }

    fn fsync(fd: c_int) -> c_int {
        status(disk::sync(fd))
    }

    fn fdatasync(fd: c_int) -> c_int {
        status(disk::sync(fd))
    }

    // The host's locks belong to open files, so they also work between simulated processes. Only the waiting is simulated.
    fn flock(fd: c_int, operation: c_int) -> c_int {
        loop {
            match checked(real(fd, operation | libc::LOCK_NB)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && operation & libc::LOCK_NB == 0 => {
                    std::thread::sleep(disk::RETRY_INTERVAL);
                }
                result => break or_errno(result, -1),
            }
        }
    }

    // Without these three, `io::copy` and `fs::copy` fall back to `read` and `write`.
    fn copy_file_range(from: c_int, from_at: *mut i64, to: c_int, to_at: *mut i64, len: usize, flags: c_uint) -> isize {
        fail(libc::ENOSYS)
    }

    fn splice(from: c_int, from_at: *mut i64, to: c_int, to_at: *mut i64, len: usize, flags: c_uint) -> isize {
        fail(libc::ENOSYS)
    }

    fn sendfile64(to: c_int, from: c_int, from_at: *mut i64, len: usize) -> isize {
        fail(libc::ENOSYS)
    }
}

fn open_file(directory: c_int, path: &CStr, flags: c_int, mode: c_uint) -> io::Result<RawFd> {
    disk::await_share(as_path(path));
    kernel::with(|kernel| {
        if let Some(file) = host::open_system_file(kernel, as_path(path))? {
            return Ok(file.into_raw_fd());
        }
        host::check_visible(as_path(path))?;
        // SAFETY: `path` is a C string.
        let is_new = flags & libc::O_CREAT != 0
            && unsafe { libc::faccessat(directory, path.as_ptr(), libc::F_OK, 0) } != 0;
        if is_new && kernel.disks.is_out_of_inodes(kernel.machine()) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        // Only some hosts have direct I/O on tmpfs, and a truncation must be recorded first.
        let host_flags = flags & !(libc::O_DIRECT | libc::O_TRUNC);
        // SAFETY: as above.
        let fd = checked(unsafe { libc::openat(directory, path.as_ptr(), host_flags, mode) })?;
        let process = kernel.process();
        kernel.disks.opened(fd, process, flags, is_new)?;
        if flags & libc::O_TRUNC != 0 && borrow(fd).metadata()?.is_file() {
            kernel.disks.truncate(fd, 0, kernel.now)?;
        }
        Ok(fd)
    })
}

fn write_at(fd: RawFd, bytes: &[u8], offset: u64) -> io::Result<()> {
    const ZEROS: &[u8] = &[0; 4096];
    let is_zeros = bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk));
    if is_zeros
        && kernel::with(|kernel| kernel.disks.append_zeros(fd, offset, bytes.len() as u64, kernel.now))?
    {
        return Ok(());
    }
    disk::before_write_at(fd, Some(offset), bytes.len())?;
    kernel::with(|_| borrow(fd).write_all_at(bytes, offset))
}

/// A descriptor of a simulated process, for the length of that process's call.
pub(crate) fn borrow(fd: RawFd) -> ManuallyDrop<File> {
    // SAFETY: the file is never dropped, and no other simulated thread runs that could close it.
    ManuallyDrop::new(unsafe { File::from_raw_fd(fd) })
}

/// Closes a descriptor whose owner will never run again.
pub(crate) fn close_real(fd: RawFd) {
    drop(ManuallyDrop::into_inner(borrow(fd)));
}

pub(super) fn as_path(path: &CStr) -> &Path {
    Path::new(OsStr::from_bytes(path.to_bytes()))
}

pub(super) fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// The value, or `failure` with `errno` set.
pub(super) fn or_errno<T>(result: io::Result<T>, failure: T) -> T {
    result.unwrap_or_else(|error| {
        fail::<c_int>(error.raw_os_error().unwrap_or(libc::EIO));
        failure
    })
}

pub(super) fn status(result: io::Result<()>) -> c_int {
    or_errno(result.map(|()| 0), -1)
}
