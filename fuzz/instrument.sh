#!/bin/sh
# The rustc wrapper of `cargo xtask fuzz`: adds libFuzzer's counters to our crates, but not to their build scripts.
case "${CARGO_CRATE_NAME:-}" in
"" | build_script_*) exec "$@" ;;
esac
exec "$@" -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares
