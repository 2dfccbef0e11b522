//! The functions of the C library that are replaced. They convert arguments, and block; the models are elsewhere.
//!
//! Safety: each has the signature of its original, and relies only on what the original requires of its callers. A variadic
//! function is defined with its longest list of integer arguments, which Linux passes in the same way on x86-64 and AArch64.

mod descriptors;
mod directories;
mod entropy;
pub(crate) mod files;
mod host;
mod metadata;
mod polling;
mod sockets;
mod threads;
mod transfer;

use std::ffi::c_void;
use std::sync::atomic::{AtomicPtr, Ordering};

pub(crate) use entropy::replace_entropy_source;
pub use host::disable_address_randomization;
pub(crate) use host::stay_on_this_processor;

use crate::Errno;

/// Defines functions whose body runs on simulated threads, and can call the original as `real`. Other threads call the original.
macro_rules! replace {
    ($($(#[$attribute:meta])* fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> $result:ty $body:block)+) => {$(
        $(#[$attribute])*
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            unsafe fn real($($argument: $type),*) -> $result {
                static ORIGINAL: $crate::calls::Original = $crate::calls::Original::new(concat!(stringify!($name), "\0"));
                type Function = unsafe extern "C" fn($($type),*) -> $result;
                unsafe { std::mem::transmute::<*mut std::ffi::c_void, Function>(ORIGINAL.address())($($argument),*) }
            }
            if !$crate::kernel::is_simulated() {
                return unsafe { real($($argument),*) };
            }
            unsafe { $body }
        }
    )+};
}
use replace;

/// A function of the C library. Finding it takes no lock of Rust's, since locks call the replaced functions.
struct Original {
    name: &'static str,
    address: AtomicPtr<c_void>,
}

impl Original {
    const fn new(name_with_nul: &'static str) -> Original {
        Original { name: name_with_nul, address: AtomicPtr::new(std::ptr::null_mut()) }
    }

    fn address(&self) -> *mut c_void {
        let mut address = self.address.load(Ordering::Relaxed);
        if address.is_null() {
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr().cast()) };
            assert!(!address.is_null(), "the C library has no {}", self.name);
            self.address.store(address, Ordering::Relaxed);
        }
        address
    }
}

/// Sets `errno`, and returns -1.
fn fail<T: From<i8>>(errno: Errno) -> T {
    unsafe { *libc::__errno_location() = errno };
    T::from(-1)
}

/// Returns 0, or fails.
fn status(result: Result<(), Errno>) -> i32 {
    result.map_or_else(fail, |()| 0)
}

/// An array from C, whose pointer may be null if it is empty.
unsafe fn slice<'a, T>(start: *const T, len: usize) -> &'a [T] {
    if len == 0 { &[] } else { unsafe { std::slice::from_raw_parts(start, len) } }
}

/// As [`slice`].
unsafe fn slice_mut<'a, T>(start: *mut T, len: usize) -> &'a mut [T] {
    if len == 0 { &mut [] } else { unsafe { std::slice::from_raw_parts_mut(start, len) } }
}
