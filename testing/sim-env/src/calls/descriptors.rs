//! Creating, duplicating, closing and waiting on a descriptor. Those of files are real; all others are simulated.

use std::ffi::{c_int, c_ulong};
use std::time::Duration;

use super::threads::deadline;
use super::{fail, replace, status};
use crate::Errno;
use crate::kernel::{Kernel, block, with};
use crate::net::{FIRST_DESCRIPTOR, Kind, Object, Options};
use crate::scheduler::Wait;

replace! {
    fn close(fd: c_int) -> c_int {
        if is_real(fd) {
            with(|kernel| kernel.disks.closed(fd));
            return real(fd);
        }
        status(with(|kernel| kernel.net.close(fd)))
    }

    fn fcntl(fd: c_int, command: c_int, argument: usize) -> c_int {
        let is_duplicate = matches!(command, libc::F_DUPFD | libc::F_DUPFD_CLOEXEC);
        if is_real(fd) {
            let result = real(fd, command, argument);
            if is_duplicate && result >= 0 {
                with(|kernel| kernel.disks.duplicated(fd, result));
            }
            return result;
        }
        let result = match command {
            _ if is_duplicate => with(|kernel| kernel.net.open(kernel.process(), kernel.net.find(fd)?)),
            libc::F_SETFL => return set_nonblocking(fd, argument as c_int & libc::O_NONBLOCK != 0),
            libc::F_GETFL => on_object(fd, |it| libc::O_RDWR | if it.options.is_nonblocking { libc::O_NONBLOCK } else { 0 }),
            _ => on_object(fd, |_| 0),
        };
        result.unwrap_or_else(fail)
    }

    fn ioctl(fd: c_int, request: c_ulong, argument: *mut c_int) -> c_int {
        match request {
            libc::FIONBIO if !is_real(fd) => set_nonblocking(fd, *argument != 0),
            _ => fail(libc::ENOTTY),
        }
    }
}

pub(super) fn is_real(fd: c_int) -> bool {
    fd < FIRST_DESCRIPTOR
}

pub(super) fn create(kind: Kind, flags: c_int) -> c_int {
    let id = with(|kernel| kernel.net.create(kernel.ip(), kind));
    open(id, flags)
}

/// Returns the first descriptor of an object.
pub(super) fn open(id: u64, flags: c_int) -> c_int {
    let opened = with(|kernel| {
        kernel.net.object(id)?.options.is_nonblocking = flags & libc::O_NONBLOCK != 0;
        kernel.net.open(kernel.process(), id)
    });
    opened.unwrap_or_else(fail)
}

pub(super) fn on_object<T>(fd: c_int, f: impl FnOnce(&mut Object) -> T) -> Result<T, Errno> {
    with(|kernel| kernel.net.object(kernel.net.find(fd)?).map(f))
}

/// Repeats `attempt` while it returns `EAGAIN`, unless the descriptor or `flags` forbid blocking, or the timeout has passed.
pub(super) fn blocking<T>(
    fd: c_int,
    flags: c_int,
    timeout: fn(Options) -> Option<Duration>,
    mut attempt: impl FnMut(&mut Kernel, u64) -> Result<T, Errno>,
) -> Result<T, Errno> {
    let (id, options) = (with(|kernel| kernel.net.find(fd))?, on_object(fd, |object| object.options)?);
    let (may_block, until) =
        (!options.is_nonblocking && flags & libc::MSG_DONTWAIT == 0, timeout(options).map(deadline));
    loop {
        match with(|kernel| attempt(kernel, id)) {
            Err(libc::EAGAIN) if may_block && block(&[Wait::Object(id)], until) => {}
            result => return result,
        }
    }
}

fn set_nonblocking(fd: c_int, is_on: bool) -> c_int {
    status(on_object(fd, |object| object.options.is_nonblocking = is_on))
}
