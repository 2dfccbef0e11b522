//! Reading and writing.

use std::ffi::{c_int, c_void};
use std::ptr::{null, null_mut};

use libc::{iovec, msghdr, sockaddr, socklen_t};

use super::descriptors::{blocking, is_real};
use super::sockets::{read_address, write_address};
use super::{fail, replace, slice};
use crate::disk;
use crate::kernel::{self, with};

replace! {
    fn read(fd: c_int, buffer: *mut c_void, len: usize) -> isize {
        if is_real(fd) { real(fd, buffer, len) } else { recv(fd, buffer, len, 0) }
    }

    fn readv(fd: c_int, buffers: *const iovec, count: c_int) -> isize {
        if is_real(fd) { real(fd, buffers, count) } else { receive(fd, slice(buffers, count as usize), 0, null_mut(), null_mut()) }
    }

    fn recv(fd: c_int, buffer: *mut c_void, len: usize, flags: c_int) -> isize {
        recvfrom(fd, buffer, len, flags, null_mut(), null_mut())
    }

    fn recvfrom(fd: c_int, buffer: *mut c_void, len: usize, flags: c_int, from: *mut sockaddr, from_len: *mut socklen_t) -> isize {
        receive(fd, &[iovec { iov_base: buffer, iov_len: len }], flags, from, from_len)
    }

    fn recvmsg(fd: c_int, message: *mut msghdr, flags: c_int) -> isize {
        let message = &mut *message;
        (message.msg_controllen, message.msg_flags) = (0, 0);
        receive(fd, slice(message.msg_iov, message.msg_iovlen), flags, message.msg_name.cast(), &mut message.msg_namelen)
    }

    fn write(fd: c_int, bytes: *const c_void, len: usize) -> isize {
        if !is_real(fd) {
            send(fd, bytes, len, 0)
        } else if capture(fd, slice(bytes.cast(), len)) {
            len.cast_signed()
        } else {
            disk::before_write(fd, len).map_or_else(fail, |()| real(fd, bytes, len))
        }
    }

    fn writev(fd: c_int, buffers: *const iovec, count: c_int) -> isize {
        let bytes = gather(slice(buffers, count as usize));
        write(fd, bytes.as_ptr().cast(), bytes.len())
    }

    fn send(fd: c_int, bytes: *const c_void, len: usize, flags: c_int) -> isize {
        sendto(fd, bytes, len, flags, null(), 0)
    }

    fn sendto(fd: c_int, bytes: *const c_void, len: usize, flags: c_int, to: *const sockaddr, to_len: socklen_t) -> isize {
        let (bytes, to) = (slice(bytes.cast(), len), read_address(to));
        let sent = blocking(fd, flags, |options| options.write_timeout, |kernel, id| {
            kernel.net.send(id, bytes, to).inspect(|count| kernel.record_sent(&bytes[..*count]))
        });
        kernel::maybe_preempt();
        sent.map_or_else(fail, usize::cast_signed)
    }

    fn sendmsg(fd: c_int, message: *const msghdr, flags: c_int) -> isize {
        let message = &*message;
        let bytes = gather(slice(message.msg_iov, message.msg_iovlen));
        sendto(fd, bytes.as_ptr().cast(), bytes.len(), flags, message.msg_name.cast(), message.msg_namelen)
    }
}

unsafe fn receive(
    fd: c_int,
    buffers: &[iovec],
    flags: c_int,
    from: *mut sockaddr,
    from_len: *mut socklen_t,
) -> isize {
    let (limit, is_peek) = (buffers.iter().map(|buffer| buffer.iov_len).sum(), flags & libc::MSG_PEEK != 0);
    let received = blocking(
        fd,
        flags,
        |options| options.read_timeout,
        |kernel, id| kernel.net.receive(id, limit, is_peek),
    );
    received.map_or_else(fail, |(bytes, sender)| {
        let mut rest = &bytes[..];
        for buffer in buffers {
            let count = buffer.iov_len.min(rest.len());
            unsafe { buffer.iov_base.cast::<u8>().copy_from(rest.as_ptr(), count) };
            rest = &rest[count..];
        }
        if let Some(sender) = sender {
            unsafe { write_address(sender, from, from_len) };
        }
        bytes.len().cast_signed()
    })
}

unsafe fn gather(buffers: &[iovec]) -> Vec<u8> {
    let mut bytes = Vec::new();
    buffers
        .iter()
        .for_each(|buffer| bytes.extend_from_slice(unsafe { slice(buffer.iov_base.cast(), buffer.iov_len) }));
    bytes
}

/// Keeps what a process other than the controller prints. Returns `false` for any other write.
fn capture(fd: c_int, bytes: &[u8]) -> bool {
    with(|kernel| {
        match (kernel.process(), fd) {
            (process @ 1.., libc::STDOUT_FILENO) => kernel.processes[process].stdout.extend(bytes),
            (process @ 1.., libc::STDERR_FILENO) => kernel.processes[process].stderr.extend(bytes),
            _ => return false,
        }
        true
    })
}
