//! Waiting for several descriptors. A real descriptor never becomes ready.

use std::collections::BTreeMap;
use std::ffi::{c_int, c_uint};
use std::time::Duration;

use libc::{epoll_event, nfds_t, pollfd, sigset_t, timespec};

use super::descriptors::{create, is_real};
use super::threads::{deadline, duration};
use super::{fail, replace, slice_mut, status};
use crate::kernel::{block, with};
use crate::net::{Kind, Net};
use crate::scheduler::Wait;

replace! {
    fn eventfd(count: c_uint, flags: c_int) -> c_int {
        create(Kind::Counter(count.into()), flags)
    }

    fn epoll_create1(flags: c_int) -> c_int {
        create(Kind::Epoll(BTreeMap::new()), 0)
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int {
        if is_real(fd) {
            return 0;
        }
        let event = (operation != libc::EPOLL_CTL_DEL).then(|| *event);
        assert!(event.is_none_or(|it| it.events.cast_signed() & libc::EPOLLET != 0), "level-triggered epoll is not simulated");
        let wanted = event.map(|event| (event.events as i16, event.u64));
        status(with(|kernel| kernel.net.set_interest(kernel.net.find(epoll)?, fd, wanted)))
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, limit: c_int, timeout_ms: c_int) -> c_int {
        let Ok(id) = with(|kernel| kernel.net.find(epoll)) else { return fail(libc::EBADF) };
        await_any(&[Wait::Object(id)], milliseconds(timeout_ms), |net| {
            let taken = net.take_events(id, limit as usize).unwrap_or_default();
            for (index, (ready, token)) in taken.iter().enumerate() {
                events.add(index).write(epoll_event { events: ready.cast_unsigned().into(), u64: *token });
            }
            taken.len()
        })
    }

    fn poll(fds: *mut pollfd, count: nfds_t, timeout_ms: c_int) -> c_int {
        poll_all(slice_mut(fds, count as usize), milliseconds(timeout_ms))
    }

    fn ppoll(fds: *mut pollfd, count: nfds_t, timeout: *const timespec, signals: *const sigset_t) -> c_int {
        poll_all(slice_mut(fds, count as usize), timeout.as_ref().map(duration))
    }
}

fn poll_all(fds: &mut [pollfd], timeout: Option<Duration>) -> c_int {
    let waits: Vec<Wait> =
        with(|kernel| fds.iter().flat_map(|it| kernel.net.find(it.fd)).map(Wait::Object).collect());
    await_any(&waits, timeout, |net| {
        fds.iter_mut()
            .for_each(|it| it.revents = net.find(it.fd).map_or(0, |id| net.readiness(id, it.events)));
        fds.iter().filter(|it| it.revents != 0).count()
    })
}

/// Blocks until `count_ready` finds something. Even a timeout of zero ends the turn, so that a busy thread cannot starve the others.
fn await_any(
    waits: &[Wait],
    timeout: Option<Duration>,
    mut count_ready: impl FnMut(&mut Net) -> usize,
) -> c_int {
    let (until, mut has_time) = (timeout.map(deadline), true);
    loop {
        let count = with(|kernel| count_ready(&mut kernel.net));
        if count > 0 || !has_time {
            return count as c_int;
        }
        has_time = block(waits, until);
    }
}

fn milliseconds(timeout: c_int) -> Option<Duration> {
    u64::try_from(timeout).ok().map(Duration::from_millis)
}
