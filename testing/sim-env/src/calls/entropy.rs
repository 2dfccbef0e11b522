//! The randomness of AWS-LC, which TLS uses. Its own sources are CPU jitter and `RDRAND`, and neither passes through the C library.

use std::ffi::{c_int, c_void};

// Links the library.
use aws_lc_rs as _;

const SUCCESS: c_int = 1;

type Source = *mut c_void;
type Fill = extern "C" fn(Source, &mut [u8; 48]) -> c_int;

/// Has the layout of `entropy_source_methods` in AWS-LC's `crypto/fipsmodule/rand/entropy/internal.h`.
#[repr(C)]
struct Methods {
    initialize: extern "C" fn(Source) -> c_int,
    zeroize: extern "C" fn(Source),
    free: extern "C" fn(Source),
    seed: Fill,
    extra_entropy: Option<Fill>,
    prediction_resistance: Option<extern "C" fn()>,
    id: c_int,
}

unsafe extern "C" {
    /// The name has the version of `aws-lc-sys`. After an update, compare [`Methods`] with the header before changing it.
    #[link_name = "aws_lc_0_48_0_override_entropy_source_method_FOR_TESTING"]
    safe fn override_entropy_source(methods: &'static Methods);
}

/// Makes AWS-LC seed each thread's generator from `getrandom` alone.
pub(crate) fn replace_entropy_source() {
    override_entropy_source(&Methods {
        initialize,
        zeroize: ignore,
        free: ignore,
        seed,
        extra_entropy: None,
        prediction_resistance: None,
        id: 0,
    });
}

extern "C" fn initialize(_: Source) -> c_int {
    SUCCESS
}

extern "C" fn ignore(_: Source) {}

extern "C" fn seed(_: Source, bytes: &mut [u8; 48]) -> c_int {
    let filled = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    c_int::from(filled == bytes.len().cast_signed())
}
