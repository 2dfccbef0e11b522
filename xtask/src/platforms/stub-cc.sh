#!/bin/sh
# Stands in for Apple's C compiler during `cargo check`, which links nothing. It writes empty objects.
# Build scripts read what the preprocessor prints, so this machine's compiler does that step.
previous='' output='' source='' preprocesses=''
for word; do
    case $word in
        -E) preprocesses=yes ;;
        *.c) source=$word ;;
    esac
    if [ "$previous" = -o ]; then output=$word; fi
    previous=$word
done
if [ -n "$preprocesses" ]; then exec cc -E "$source" -o "${output:--}"; fi
[ -n "$output" ] && : >"$output"
