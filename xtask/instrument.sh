#!/bin/sh
# The rustc wrapper of `cargo xtask coverage`: instruments the packages in $COVERAGE_PACKAGES, but not their build scripts.
case " $COVERAGE_PACKAGES " in
*" $CARGO_PKG_NAME "*) [ "$CARGO_CRATE_NAME" = build_script_build ] || set -- "$@" -Cinstrument-coverage ;;
esac
exec ${COVERAGE_NEXT_WRAPPER:+"$COVERAGE_NEXT_WRAPPER"} "$@"
