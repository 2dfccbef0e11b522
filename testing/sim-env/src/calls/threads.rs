//! Starting, joining, sleeping and futexes. Every lock, channel and condition variable of Rust waits on a futex.

use std::ffi::{c_char, c_int, c_long, c_void};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use libc::{clockid_t, pthread_attr_t, pthread_key_t, pthread_t, timespec};

use super::host::read_clock;
use super::{fail, replace};
use crate::kernel::{self, Thread, block, with};
use crate::scheduler::Wait;

/// A thread that spins with `sched_yield` lets this much time pass in each round.
const YIELD: Duration = Duration::from_micros(10);

/// How long `strcoll` takes for each byte of its first string.
const COMPARISON_PER_BYTE: Duration = Duration::from_micros(10);

type Routine = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    thread: &'static Thread,
    routine: Routine,
    argument: *mut c_void,
}

/// The destructor of a key runs after those of thread-locals, which can still take locks and wake other threads.
static EXIT_KEY: LazyLock<pthread_key_t> = LazyLock::new(|| {
    extern "C" fn exit(_: *mut c_void) {
        kernel::exit_thread(unsafe { libc::pthread_self() }, await_exit());
    }
    let mut key = 0;
    assert_eq!(unsafe { libc::pthread_key_create(&mut key, Some(exit)) }, 0);
    key
});

replace! {
    fn pthread_create(id: *mut pthread_t, attributes: *const pthread_attr_t, routine: Routine, argument: *mut c_void) -> c_int {
        with(|kernel| {
            let thread = kernel.add_thread();
            let start = Box::into_raw(Box::new(Start { thread, routine, argument }));
            assert_eq!(real(id, attributes, start_thread, start.cast()), 0, "the host cannot start another thread");
            kernel.pthreads.insert(*id, thread.id);
            kernel.scheduler.make_ready(thread.id);
        });
        0
    }

    fn pthread_join(id: pthread_t, result: *mut *mut c_void) -> c_int {
        if let Some(thread) = with(|kernel| kernel.pthreads.get(&id).copied()) {
            block(&[Wait::ThreadExit(thread)], None);
        }
        real(id, result)
    }

    fn sched_yield() -> c_int {
        sleep(YIELD)
    }

    /// Computation takes no simulated time, except for this. Only Lua calls it, so a script can be slow by comparing long strings.
    fn strcoll(a: *const c_char, b: *const c_char) -> c_int {
        sleep(COMPARISON_PER_BYTE * libc::strlen(a).max(1) as u32);
        real(a, b)
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        sleep(duration(&*time))
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec) -> c_int {
        let base = if flags & libc::TIMER_ABSTIME == 0 { Duration::ZERO } else { read_clock(clock) };
        sleep(duration(&*time).saturating_sub(base))
    }

    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        match number {
            libc::SYS_futex => futex(a, b as c_int, c as u32, d as *const timespec),
            libc::SYS_getrandom => libc::getrandom(a as *mut c_void, b, 0) as c_long,
            libc::SYS_eventfd2 => libc::eventfd(a as u32, b as c_int).into(),
            _ => real(number, a, b, c, d, e, f),
        }
    }
}

unsafe extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    unsafe {
        (*start.cast::<Start>()).thread.enter();
        libc::pthread_setspecific(*EXIT_KEY, start);
        let Start { routine, argument, .. } = *Box::from_raw(start.cast());
        routine(argument)
    }
}

/// Returns a function that waits until the calling thread is gone.
fn await_exit() -> Box<dyn FnOnce() + Send> {
    let thread = unsafe { libc::gettid() };
    Box::new(move || {
        while unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, 0) } == 0 {
            std::thread::sleep(YIELD);
        }
    })
}

unsafe fn futex(address: usize, operation: c_int, value: u32, timeout: *const timespec) -> c_long {
    let base = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAIT => Duration::ZERO,
        libc::FUTEX_WAIT_BITSET => read_clock(libc::CLOCK_MONOTONIC),
        libc::FUTEX_WAKE => {
            let woken = with(|kernel| kernel.scheduler.wake(Wait::Futex(address), value as usize));
            if woken > 0 {
                kernel::maybe_preempt();
            }
            return woken as c_long;
        }
        other => panic!("futex operation {other} is not simulated"),
    };
    if unsafe { AtomicU32::from_ptr(address as *mut u32) }.load(Ordering::SeqCst) != value {
        return fail(libc::EAGAIN);
    }
    let timeout = unsafe { timeout.as_ref() }.map(|timeout| duration(timeout).saturating_sub(base));
    if block(&[Wait::Futex(address)], timeout.map(deadline)) { 0 } else { fail(libc::ETIMEDOUT) }
}

fn sleep(time: Duration) -> c_int {
    block(&[], Some(deadline(time)));
    0
}

pub(super) fn deadline(timeout: Duration) -> Duration {
    with(|kernel| kernel.deadline(timeout))
}

pub(super) fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}
