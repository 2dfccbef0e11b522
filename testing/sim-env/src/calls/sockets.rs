//! Setting up sockets, their addresses and their options.

use std::collections::VecDeque;
use std::ffi::{c_int, c_void};
use std::net::SocketAddrV4;
use std::time::Duration;

use libc::{SOL_SOCKET, sockaddr, sockaddr_in, socklen_t};

use super::descriptors::{blocking, create, on_object, open};
use super::{fail, replace, status};
use crate::Errno;
use crate::kernel::with;
use crate::net::{Kind, Net};

replace! {
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        match (domain, kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)) {
            (libc::AF_INET, libc::SOCK_STREAM) => create(Kind::Tcp, kind),
            (libc::AF_INET, libc::SOCK_DGRAM) => create(Kind::Udp(VecDeque::new()), kind),
            _ => fail(libc::EAFNOSUPPORT),
        }
    }

    fn socketpair(domain: c_int, kind: c_int, protocol: c_int, fds: *mut [c_int; 2]) -> c_int {
        status(with(|kernel| kernel.net.pair(kernel.ip())).map(|ids| *fds = ids.map(|id| open(id, kind))))
    }

    fn bind(fd: c_int, address: *const sockaddr, len: socklen_t) -> c_int {
        on_socket(fd, |net, id| net.bind(id, read_address(address).ok_or(libc::EAFNOSUPPORT)?))
    }

    fn listen(fd: c_int, backlog: c_int) -> c_int {
        on_socket(fd, Net::listen)
    }

    fn shutdown(fd: c_int, how: c_int) -> c_int {
        on_socket(fd, |net, id| net.shutdown(id, how))
    }

    fn accept4(fd: c_int, address: *mut sockaddr, len: *mut socklen_t, flags: c_int) -> c_int {
        let accepted = blocking(fd, 0, |options| options.read_timeout, |kernel, id| kernel.net.accept(id));
        accepted.map_or_else(fail, |id| {
            let fd = open(id, flags);
            getpeername(fd, address, len);
            fd
        })
    }

    fn connect(fd: c_int, address: *const sockaddr, len: socklen_t) -> c_int {
        if on_socket(fd, |net, id| net.connect(id, read_address(address).ok_or(libc::EAFNOSUPPORT)?)) != 0 {
            return -1;
        }
        let connected = blocking(fd, 0, |options| options.write_timeout, |kernel, id| match kernel.net.readiness(id, libc::POLLOUT) {
            0 => Err(libc::EAGAIN),
            _ => kernel.net.object(id)?.error.take().map_or(Ok(()), Err),
        });
        status(connected.map_err(|errno| if errno == libc::EAGAIN { libc::EINPROGRESS } else { errno }))
    }

    fn getsockname(fd: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        status(on_object(fd, |socket| write_address(socket.local, address, len)))
    }

    fn getpeername(fd: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        on_socket(fd, |net, id| net.object(id)?.remote.map(|remote| write_address(remote, address, len)).ok_or(libc::ENOTCONN))
    }

    /// Options that only affect speed are ignored.
    fn setsockopt(fd: c_int, level: c_int, name: c_int, value: *const c_void, len: socklen_t) -> c_int {
        let number = || *value.cast::<u32>();
        let nonzero = |time: Duration| (!time.is_zero()).then_some(time);
        let time = || {
            let time = *value.cast::<libc::timeval>();
            nonzero(Duration::new(time.tv_sec.cast_unsigned(), time.tv_usec as u32 * 1000))
        };
        status(on_object(fd, |socket| match (level, name) {
            (SOL_SOCKET, libc::SO_RCVTIMEO) => socket.options.read_timeout = time(),
            (SOL_SOCKET, libc::SO_SNDTIMEO) => socket.options.write_timeout = time(),
            (SOL_SOCKET, libc::SO_KEEPALIVE) => socket.options.has_keepalive = number() != 0,
            (SOL_SOCKET, libc::SO_LINGER) => socket.options.has_zero_linger = matches!(*value.cast(), libc::linger { l_onoff: 1, l_linger: 0 }),
            (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => socket.options.user_timeout = nonzero(Duration::from_millis(number().into())),
            _ => {}
        }))
    }

    fn getsockopt(fd: c_int, level: c_int, name: c_int, value: *mut c_int, len: *mut socklen_t) -> c_int {
        match (level, name) {
            (SOL_SOCKET, libc::SO_ERROR) => status(on_object(fd, |socket| *value = socket.error.take().unwrap_or(0))),
            (libc::IPPROTO_TCP, libc::TCP_NODELAY) => status(on_object(fd, |_| *value = 1)),
            _ => fail(libc::ENOPROTOOPT),
        }
    }
}

fn on_socket(fd: c_int, f: impl FnOnce(&mut Net, u64) -> Result<(), Errno>) -> c_int {
    status(with(|kernel| kernel.net.find(fd).and_then(|id| f(&mut kernel.net, id))))
}

pub(super) unsafe fn read_address(address: *const sockaddr) -> Option<SocketAddrV4> {
    let address = unsafe { address.cast::<sockaddr_in>().as_ref() }
        .filter(|it| c_int::from(it.sin_family) == libc::AF_INET)?;
    Some(SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port)))
}

pub(super) unsafe fn write_address(address: SocketAddrV4, to: *mut sockaddr, len: *mut socklen_t) {
    let address = sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    };
    if !to.is_null() {
        unsafe {
            to.cast::<u8>().copy_from((&raw const address).cast(), size_of_val(&address).min(*len as usize));
            *len = size_of_val(&address) as socklen_t;
        }
    }
}
