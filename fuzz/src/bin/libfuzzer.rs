//! Runs libFuzzer on the target that `FUZZ_TARGET` names. `cargo xtask fuzz` builds it with instrumentation.

// libFuzzer has the `main`. The gate lints this file as a test program, which links without libFuzzer.
#![cfg_attr(not(test), no_main)]

use std::sync::LazyLock;

use fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET is set");
    TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| (TARGET.run)(data));
