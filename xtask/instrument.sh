#!/bin/sh
# The rustc wrapper of `cargo xtask coverage`: instruments the packages in $COVERAGE_PACKAGES, but not their build scripts.
case " $COVERAGE_PACKAGES " in
*" $CARGO_PKG_NAME "*) [ "${CARGO_CRATE_NAME%_*}" = build_script ] || set -- "$@" -Cinstrument-coverage ;;
esac
exec "$@"
